//! What the cluster's own CA issues: certificates of machines, join tokens and its successor (ADR 70).

use std::time::Duration;

use anyhow::Context;
use cairn_daemon::Clock;
use cairn_daemon::authority::{Authority, AuthorityError, Description, describe};
use cairn_daemon::disk::RealDisk;
use cairn_protocol::config::MachineDirectory;
use cairn_protocol::join_token::{JoinToken, fingerprint};
use cairn_protocol::messages::scope::Scope;
use cairn_protocol::messages::security::{ClusterAuthority, Enrolment, MachineDescription};
use cairn_protocol::net::{Role, Roles};
use prost::Message;

use crate::config::NamenodeConfig;
use crate::consensus::state::State;

const NAME: &str = "Cairn cluster CA";
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 3600);

/// A machine that misses more changes of the CA than this must join again.
const SUCCESSION_MAX: usize = 4;
const HOSTS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 253;

/// A new CA, whose certificates of machines are valid for `lifetime`.
pub fn create(lifetime: Duration, clock: &Clock) -> Result<ClusterAuthority, AuthorityError> {
    let issued = Authority::create(NAME, AUTHORITY_LIFETIME, clock)?;
    Ok(ClusterAuthority {
        lineage: rand::random(),
        certificate: issued.certificate,
        key: issued.key,
        lifetime_ms: lifetime.as_millis() as u64,
        ..ClusterAuthority::default()
    })
}

/// The CA that replaces `old`, which stays trusted until its last certificate has expired.
pub(crate) fn successor(
    old: ClusterAuthority,
    clock: &Clock,
) -> Result<ClusterAuthority, AuthorityError> {
    let signer = Authority::load(&old.certificate, &old.key)?;
    let (issued, link) = signer.create_successor(NAME, AUTHORITY_LIFETIME, clock)?;
    let succession = [link]
        .into_iter()
        .chain(old.succession)
        .take(SUCCESSION_MAX);
    Ok(ClusterAuthority {
        lineage: old.lineage,
        generation: old.generation + 1,
        certificate: issued.certificate,
        key: issued.key,
        succession: succession.collect(),
        previous: old.certificate,
        previous_until_ms: now_ms(clock) + old.lifetime_ms,
        lifetime_ms: old.lifetime_ms,
    })
}

pub(crate) fn now_ms(clock: &Clock) -> u64 {
    clock.now_ns() / 1_000_000
}

/// The certificates of the CAs that are trusted now.
pub(crate) fn trusted(authority: &ClusterAuthority, clock: &Clock) -> String {
    match now_ms(clock) < authority.previous_until_ms {
        true => format!("{}{}", authority.certificate, authority.previous),
        false => authority.certificate.clone(),
    }
}

/// What signs join tokens. `recovered_as` is the id of a recovered cluster, and else empty, so that a
/// recovery does not bring back tokens that a change of the CA had ended.
pub(crate) fn join_secret(authority: &ClusterAuthority, recovered_as: &[u8]) -> Vec<u8> {
    [authority.key.as_bytes(), recovered_as].concat()
}

/// A token with which machines can join in these roles until `lifetime` has passed.
pub fn join_token(
    authority: &ClusterAuthority,
    recovered_as: &[u8],
    permitted: (Roles, &Scope),
    lifetime: Duration,
    clock: &Clock,
) -> Result<JoinToken, AuthorityError> {
    let own = fingerprint(&describe(authority.certificate.as_bytes())?.public_key);
    let expires_at_ms = now_ms(clock).saturating_add(lifetime.as_millis() as u64);
    Ok(JoinToken::mint(
        own,
        &join_secret(authority, recovered_as),
        permitted,
        expires_at_ms,
    ))
}

/// Certifies a machine's key. The caller adds what the reply says about the cluster.
pub fn enrol(
    authority: &ClusterAuthority,
    machine: &MachineDescription,
    public_key: &[u8],
    clock: &Clock,
) -> Result<Enrolment, AuthorityError> {
    let roles = Roles::from_bits(machine.roles)
        .iter()
        .map(|it| it.dns_name().to_owned());
    let names = machine.hosts.iter().cloned().chain(roles).collect();
    let lifetime = Duration::from_millis(authority.lifetime_ms);
    let own = Authority::load(&authority.certificate, &authority.key)?.certify(
        public_key,
        &machine.name,
        names,
        lifetime,
        clock,
    )?;
    // Either way the chain has the CA's key, in which a joining machine finds its fingerprint.
    let chain = match authority.succession.is_empty() {
        true => authority.certificate.clone(),
        false => authority.succession.concat(),
    };
    Ok(Enrolment {
        certificate: own + &chain,
        ca: trusted(authority, clock),
        generation: authority.generation,
        lifetime_ms: authority.lifetime_ms,
        ..Enrolment::default()
    })
}

/// The inverse of [`enrol`].
pub(crate) fn described_by(certificate: &Description) -> MachineDescription {
    let role = |name: &String| Role::ALL.into_iter().find(|it| it.dns_name() == name);
    let names = certificate.names.iter();
    MachineDescription {
        name: certificate.name.clone(),
        roles: Roles::from_iter(names.clone().filter_map(role))
            .bits()
            .into(),
        hosts: names.filter(|it| role(it).is_none()).cloned().collect(),
        scope: None,
    }
}

/// Fails with the cause unless a certificate can say this. A host must not pass for a role, and a
/// client must not pass for a node's host.
pub fn check(machine: &MachineDescription) -> Result<(), String> {
    let roles = Roles::from_bits(machine.roles);
    let is_node = roles.contains(Role::Namenode) || roles.contains(Role::Datanode);
    if !roles.contains(Role::Machine) || is_node == machine.hosts.is_empty() {
        return Err("a node has hosts, and a client has none".to_owned());
    }
    if machine.hosts.len() > HOSTS_MAX {
        return Err(format!("a machine has at most {HOSTS_MAX} hosts"));
    }
    let is_valid = |name: &&String| {
        (1..=NAME_BYTES_MAX).contains(&name.len())
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b".-_:".contains(&it))
            && !name.to_ascii_lowercase().contains("role.cairn.internal")
    };
    match machine
        .hosts
        .iter()
        .chain([&machine.name])
        .find(|it| !is_valid(it))
    {
        Some(name) => Err(format!(
            "{name:.300?} is neither a host name nor an address"
        )),
        None => Ok(()),
    }
}

/// The CA that waits in a machine's directory until the namenodes can store it. Blocks.
pub fn read_new(machine: &MachineDirectory) -> anyhow::Result<Option<ClusterAuthority>> {
    let path = machine.new_authority();
    let read = match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("read {}", path.display()))?,
    };
    let decoded = ClusterAuthority::decode(read.as_slice());
    decoded
        .map(Some)
        .with_context(|| format!("read {}", path.display()))
}

/// The CA in the directory of a namenode that is not running, if the directory was recovered from a
/// backup. Blocks.
pub fn read_recovered(config: &NamenodeConfig) -> anyhow::Result<Option<ClusterAuthority>> {
    let state = State::open(
        std::sync::Arc::new(RealDisk),
        &config.directory,
        config.store_options(),
    )?;
    let store = state.store();
    let record = crate::store::security::get(&store.snapshot())?;
    Ok(record
        .filter(|_| store.is_recovering())
        .map(|it| it.authority))
}

#[cfg(test)]
mod tests {
    use cairn_daemon::authority::{generate_key, request, requested_key};
    use cairn_protocol::net::{self, Proof, Tls};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn node(host: &str) -> MachineDescription {
        MachineDescription {
            name: "node1".to_owned(),
            hosts: vec![host.to_owned()],
            roles: Roles::from_iter([Role::Machine, Role::Namenode])
                .bits()
                .into(),
            ..MachineDescription::default()
        }
    }

    fn certified(authority: &ClusterAuthority, clock: &Clock) -> Tls {
        let key = generate_key().unwrap();
        let public_key = requested_key(&request(&key).unwrap()).unwrap();
        let reply = enrol(authority, &node("127.0.0.1"), &public_key, clock).unwrap();
        let described = describe(reply.certificate.as_bytes()).unwrap();
        assert_eq!(
            (described_by(&described), described.public_key),
            (node("127.0.0.1"), public_key)
        );
        Tls::node(
            reply.ca.as_bytes(),
            reply.certificate.as_bytes(),
            key.as_bytes(),
        )
        .unwrap()
    }

    async fn accepts(dialling: &Tls, listening: &Tls) -> bool {
        let listener = net::listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let dialled = async {
            dialling
                .connect(&address, net::connect(&address).await.unwrap())
                .await
        };
        let accepted = async { listening.accept(listener.accept().await.unwrap().0).await };
        let (dialled, _) = tokio::join!(dialled, accepted);
        dialled.is_ok_and(|(_, proof): (_, Proof)| proof.certifies(Role::Namenode))
    }

    #[tokio::test]
    async fn a_machine_that_knows_an_earlier_authority_accepts_later_certificates() {
        let clock = Clock::system();
        let mut authority = create(HOUR, &clock).unwrap();
        let first = Tls::client(authority.certificate.as_bytes()).unwrap();
        let oldest = certified(&authority, &clock);
        for _ in 0..SUCCESSION_MAX {
            authority = successor(authority, &clock).unwrap();
            assert!(accepts(&first, &certified(&authority, &clock)).await);
        }
        assert!(!accepts(&certified(&authority, &clock), &oldest).await);
    }

    #[tokio::test]
    async fn a_join_token_accepts_only_a_valid_certificate_of_its_own_authority() {
        let clock = Clock::system();
        let yesterday = Clock::manual(clock.now_ns() - 24 * HOUR.as_nanos() as u64);
        let first = create(HOUR, &yesterday).unwrap();
        let second = successor(first.clone(), &yesterday).unwrap();
        let stranger = certified(&create(HOUR, &clock).unwrap(), &clock);
        for authority in [first, second] {
            let token = join_token(
                &authority,
                &[],
                (Roles::default(), &Default::default()),
                HOUR,
                &clock,
            )
            .unwrap();
            let joining = Tls::for_join(token.authority()).unwrap();
            let renewing = Tls::for_renewal(authority.certificate.as_bytes()).unwrap();
            let expired = certified(&authority, &yesterday);
            assert!(accepts(&joining, &certified(&authority, &clock)).await);
            assert!(!accepts(&joining, &expired).await);
            assert!(accepts(&renewing, &expired).await);
            assert!(!accepts(&joining, &stranger).await && !accepts(&renewing, &stranger).await);
        }
    }

    #[test]
    fn a_host_cannot_pass_for_a_role() {
        check(&node("node1.example.com")).unwrap();
        for host in [
            "operator.role.cairn.internal",
            "S3.Role.Cairn.Internal.",
            "*.example.com",
            "",
        ] {
            check(&node(host)).unwrap_err();
        }
        let client = MachineDescription {
            roles: Roles::from_iter([Role::Machine]).bits().into(),
            ..node("node1")
        };
        check(&client).unwrap_err();
    }
}
