//! Certifies machines: when they join, and whenever their agents ask again (ADR 70).

use cairn_daemon::authority::{describe, find_issuer, requested_key};
use cairn_protocol::ErrorCode;
use cairn_protocol::join_token::{JoinToken, machine_id};
use cairn_protocol::messages::security::{
    ClusterAuthority, Enrolment, JoinRequest, ListMachinesReply, ListMachinesRequest,
};
use cairn_protocol::net::{Openness, Role, Roles};
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::authority;
use crate::namespace::command::CommandKind;
use crate::store::security::{MACHINES, MachineRecord};

/// A certificate with its chain has a few KiB.
const REQUEST_BYTES_MAX: usize = 32 << 10;
const PAGE_MAX: usize = 100;

fn refused(cause: impl ToString) -> RpcError {
    RpcError::new(ErrorCode::Unauthenticated, cause.to_string())
}

fn check_request(peer: &Peer, request: &Request) -> Result<(), RpcError> {
    if !peer.proof.is_encrypted() {
        return Err(refused(
            "a machine joins over TLS, after `dfs setup` or `dfs admin secure`",
        ));
    }
    if request.header.len() + request.payload.len() > REQUEST_BYTES_MAX {
        return Err(RpcError::new(
            ErrorCode::TooLarge,
            "a machine's request has at most 32 KiB",
        ));
    }
    Ok(())
}

impl NamenodeService {
    pub(super) async fn join(&self, peer: &Peer, request: Request) -> Result<Reply, RpcError> {
        check_request(peer, &request)?;
        let request: JoinRequest = request.decode()?;
        let (from, description) = (&peer.address, request.machine.clone());
        let joined = self.try_join(request).await;
        match &joined {
            Ok(_) => {
                let roles =
                    Vec::from_iter(Roles::from_bits(description.roles).iter().map(Role::name));
                tracing::info!(target: "audit", from, machine = description.name, roles = roles.join(","), "machine joined");
            }
            Err(error) if error.code().is_retryable() => {}
            Err(error) => {
                tracing::warn!(target: "audit", from, cause = error.failure.message, "join refused")
            }
        }
        Ok(Reply::new(&joined?))
    }

    async fn try_join(&self, mut request: JoinRequest) -> Result<Enrolment, RpcError> {
        let (authority, is_stored) = self.authority()?;
        let token: JoinToken = request.token.parse()?;
        let secret = authority::join_secret(&authority, &self.recovered_as()?);
        let (permitted, scope) = token.verify(&secret, authority::now_ms(&self.clock))?;
        let roles = Roles::from_bits(request.machine.roles);
        if let Some(role) = roles.iter().find(|&it| !permitted.contains(it)) {
            return Err(refused(format!(
                "the join token does not permit the role `{}`",
                role.name()
            )));
        }
        let invalid = |cause: String| RpcError::new(ErrorCode::InvalidArgument, cause);
        authority::check(&request.machine).map_err(invalid)?;
        request.machine.scope = scope.normalised()?;
        if request.machine.scope.is_some() {
            request.machine.roles = Roles::from_iter(roles.iter().chain([Role::Scoped]))
                .bits()
                .into();
        }
        let machine = MachineRecord {
            description: request.machine,
            public_key: requested_key(&request.request).map_err(|it| invalid(it.to_string()))?,
            lineage: authority.lineage,
            is_removed: false,
        };
        if is_stored {
            self.group.require_leader()?;
            // Fails if another key has the same id.
            let has_joined = self
                .machine_with_key(&authority, &machine.public_key)?
                .is_some();
            self.commit(CommandKind::SetMachine(machine.clone()))
                .await?;
            if has_joined {
                let id = machine_id(&machine.public_key);
                self.revoke_matching(|_, token| {
                    let has_lost_rights = token.bearer.scope != machine.description.scope
                        || (token.bearer.uid == 0 && !roles.contains(Role::Superuser));
                    has_lost_rights && token.login.as_ref().is_some_and(|it| it.machine == id)
                })
                .await?;
            }
            return self.enrolment(&authority, &machine, true);
        }
        if self.openness() != Openness::Open {
            return Err(RpcError::new(
                ErrorCode::Unavailable,
                "the cluster is still being created",
            ));
        } else if !roles.contains(Role::Namenode) {
            let message =
                "the namenodes join first: run `sudo dfs join --namenode` on each of them";
            return Err(RpcError::new(ErrorCode::PreconditionFailed, message));
        }
        let enrolment = self.enrolment(&authority, &machine, false)?;
        Ok(Enrolment {
            new_authority: Some(authority),
            ..enrolment
        })
    }

    /// Needs no proof, because only the machine has the key of the new certificate. Needs no quorum
    /// either, because the namenodes may need new certificates to form one.
    pub(super) async fn renew_certificate(
        &self,
        peer: &Peer,
        request: Request,
    ) -> Result<Reply, RpcError> {
        check_request(peer, &request)?;
        let certificate: Vec<u8> = request.decode()?;
        let shown = describe(&certificate).map_err(refused)?;
        let (authority, is_stored) = self.authority()?;
        let leads = is_stored && self.group.require_majority().is_ok();
        let machine = match self.machine_with_key(&authority, &shown.public_key)? {
            Some(machine) if machine.is_removed => return Err(removed()),
            Some(machine) => machine,
            // It was certified before the CA was stored, or after the backup of a recovery.
            None => {
                // A removed namenode still has the key of the previous CA.
                let current = authority.certificate.as_bytes();
                let description = authority::described_by(&shown);
                // A certificate does not say which scope its machine has.
                let is_scoped = Roles::from_bits(description.roles).contains(Role::Scoped);
                if is_scoped || shown.is_authority || find_issuer(&certificate, current).is_none() {
                    return Err(refused(
                        "this cluster does not know the machine: run `sudo dfs join` again",
                    ));
                }
                let machine = MachineRecord {
                    description,
                    public_key: shown.public_key,
                    lineage: authority.lineage,
                    is_removed: false,
                };
                if leads {
                    self.commit(CommandKind::SetMachine(machine.clone()))
                        .await?;
                }
                machine
            }
        };
        Ok(Reply::new(&self.enrolment(&authority, &machine, leads)?))
    }

    fn enrolment(
        &self,
        authority: &ClusterAuthority,
        machine: &MachineRecord,
        is_recorded: bool,
    ) -> Result<Enrolment, RpcError> {
        let issued = authority::enrol(
            authority,
            &machine.description,
            &machine.public_key,
            &self.clock,
        );
        let members = self.group.members().into_iter();
        Ok(Enrolment {
            namenodes: members.map(|it| it.address).collect(),
            openness: self.agreed_openness()? as i32,
            is_recorded,
            ..issued.map_err(internal)?
        })
    }

    pub(super) fn machine(&self, id: u64) -> Result<Option<MachineRecord>, RpcError> {
        MACHINES
            .get(&self.group.state().store().snapshot(), id)
            .map_err(internal)
    }

    fn machine_with_key(
        &self,
        authority: &ClusterAuthority,
        public_key: &[u8],
    ) -> Result<Option<MachineRecord>, RpcError> {
        match self
            .machine(machine_id(public_key))?
            .filter(|it| it.lineage == authority.lineage)
        {
            Some(other) if other.public_key != public_key => {
                Err(refused("another machine has the id of this key"))
            }
            found => Ok(found),
        }
    }

    /// The id of the joined machine at the other end, if it is one. Fails if that was removed.
    pub(super) fn machine_of(&self, peer: &Peer) -> Result<Option<u64>, RpcError> {
        let Some(id) = peer
            .certificate
            .as_ref()
            .map(|it| it.machine())
            .filter(|_| self.is_joined())
        else {
            return Ok(None);
        };
        let recorded = match self.machine(id)? {
            Some(machine) if machine.is_removed => return Err(removed()),
            machine => Roles::from_bits(machine.map_or(0, |it| it.description.roles)),
        };
        let exceeds_record = Role::ALL
            .into_iter()
            .any(|it| peer.proof.certifies(it) && !recorded.contains(it));
        if exceeds_record && self.trusts_previous_authority()? {
            // A member that lags may not have the record yet.
            let message =
                "the CA is being replaced, and this certificate is not that of a joined machine";
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        Ok(peer.proof.certifies(Role::Machine).then_some(id))
    }

    pub(super) async fn list_machines(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let ListMachinesRequest { caller, start } = request.decode()?;
        self.require_superuser(principal, caller, "list the machines")
            .await?;
        self.group.linearize().await?;
        let (authority, _) = self.authority()?;
        let mut page = ListMachinesReply {
            generation: authority.generation,
            ..ListMachinesReply::default()
        };
        let store = self.group.state().store();
        let scanned = MACHINES.scan(&store.snapshot(), start, &mut |id, machine| {
            if page.machines.len() == PAGE_MAX {
                page.next = id;
            } else if !machine.is_removed && machine.lineage == authority.lineage {
                page.machines.insert(id, machine.description);
            }
            Ok(page.next == 0)
        });
        scanned.map_err(internal)?;
        Ok(Reply::new(&page))
    }

    pub(super) async fn remove_machine(&self, id: u64) -> Result<(), RpcError> {
        let missing = || RpcError::new(ErrorCode::NotFound, format!("machine {id:016x}"));
        let mut machine = self.machine(id)?.ok_or_else(missing)?;
        let has_host = |address: &str| {
            let host = cairn_protocol::config::address::split(address).map_or(address, |it| it.0);
            machine
                .description
                .hosts
                .iter()
                .any(|it| it == host.trim_matches(['[', ']']))
        };
        let is_namenode = Roles::from_bits(machine.description.roles).contains(Role::Namenode);
        let mut members = self.group.members().into_iter();
        if let Some(member) = members.find(|it| is_namenode && has_host(&it.address))
            && self
                .group
                .machine_at(&member.address)
                .await
                .is_none_or(|it| it == id)
        {
            let message = format!(
                "the machine is that of a namenode: first run `dfs namenode remove {}`",
                member.id
            );
            return Err(RpcError::new(ErrorCode::PreconditionFailed, message));
        }
        machine.is_removed = true;
        self.commit(CommandKind::SetMachine(machine)).await?;
        self.revoke_matching(|_, token| token.login.as_ref().is_some_and(|it| it.machine == id))
            .await
            .map(drop)
    }
}

fn removed() -> RpcError {
    let message = "this machine was removed from the cluster: `sudo dfs join` adds it again";
    RpcError::new(ErrorCode::PermissionDenied, message)
}
