//! Collects the nodes' reports on encryption at rest, and sets the requirement (ADR 61).

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::encryption::{
    EncryptionKind, EncryptionReport, EncryptionStatusReply, EncryptionStatusRequest,
    NodeEncryption, RequireEncryptionRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use futures::future::join_all;
use prost::Message;

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::command::{CommandKind, RecordEncryption, RequireEncryption};
use crate::store::{DATANODES, ENCRYPTION_REPORTS};

/// The largest report of one datanode, and the size after which a page ends.
const BYTES_MAX: usize = 256 << 10;

const ANSWER_KEPT: std::time::Duration = std::time::Duration::from_secs(1);

impl NamenodeService {
    /// Stores a datanode's report if it has changed.
    pub(super) async fn record_encryption(
        &self,
        datanode: DatanodeId,
        mut report: EncryptionReport,
    ) -> Result<(), RpcError> {
        if report.encoded_len() > BYTES_MAX {
            let message = format!("the paths of the volumes exceed {BYTES_MAX} bytes");
            return Err(RpcError::new(ErrorCode::TooLarge, message));
        }
        let store = self.group.state().store();
        let stored = ENCRYPTION_REPORTS.get(&store.snapshot(), datanode);
        let stored = stored.map_err(internal)?.unwrap_or_default();
        // A disk that has failed or is not mounted still holds what was written to it.
        for directory in report.directories.iter_mut().filter(|it| it.kind.is_none()) {
            let earlier = stored
                .directories
                .iter()
                .find(|it| it.path == directory.path);
            directory.kind = earlier.and_then(|it| it.kind);
        }
        if report != stored {
            let datanode = datanode.0;
            let command = RecordEncryption { datanode, report };
            self.commit(CommandKind::RecordEncryption(command)).await?;
        }
        Ok(())
    }

    /// Whether the last report of any datanode falls short. Every gateway asks each second.
    pub(super) fn has_plain_volume(&self) -> Result<bool, RpcError> {
        let mut known = self
            .has_plain_volume
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some((_, answer)) = known.filter(|(at, _)| at.elapsed() < ANSWER_KEPT) {
            return Ok(answer);
        }
        let reports = ENCRYPTION_REPORTS.all(&self.group.state().store().snapshot());
        let answer = reports
            .map_err(internal)?
            .iter()
            .any(|(_, it)| it.objection().is_some());
        *known = Some((tokio::time::Instant::now(), answer));
        Ok(answer)
    }

    pub(super) async fn encryption_status(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let EncryptionStatusRequest { caller, start, .. } = request.decode()?;
        self.require_superuser(principal, caller, "list the encryption of nodes")
            .await?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let mut page = EncryptionStatusReply {
            is_required: self.founded_cluster()?.requires_encryption,
            ..EncryptionStatusReply::default()
        };
        if start == 0 {
            page.nodes = self.ask_namenodes().await;
        }
        let store = self.group.state().store();
        blocking(move || {
            let (snapshot, mut bytes) = (store.snapshot(), 0);
            let scanned = DATANODES.scan(&snapshot, DatanodeId(start), &mut |id, record| {
                if bytes > BYTES_MAX {
                    page.next = id.0;
                    return Ok(false);
                }
                let mut node = NodeEncryption::default();
                (node.id, node.address) = (id.0, record.address);
                node.report = ENCRYPTION_REPORTS.get(&snapshot, id)?.unwrap_or_default();
                bytes += node.encoded_len();
                page.nodes.push(node);
                Ok(true)
            });
            scanned.map_err(internal)?;
            Ok(Reply::new(&page))
        })
        .await
    }

    pub(super) async fn require_encryption(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RequireEncryptionRequest {
            caller,
            is_required,
            ..
        } = request.decode()?;
        self.require_superuser(principal, caller, "require encryption")
            .await?;
        self.group.require_leader()?;
        if is_required {
            for node in self.ask_namenodes().await {
                check_namenode(&node.address, &node.report)?;
            }
        }
        let command = RequireEncryption { is_required };
        self.commit(CommandKind::RequireEncryption(command)).await?;
        Ok(Reply::new(&()))
    }

    /// Asks every member. One that does not reply may have been moved since, so only a plain
    /// directory in its last reply still counts.
    async fn ask_namenodes(&self) -> Vec<NodeEncryption> {
        let members = self.group.members();
        let asked = members.into_iter().map(async |member| {
            let report = match member.id == self.group.id() {
                true => self.monitor.own_site().encryption,
                false => match self.group.greet(&member.address, "").await {
                    Ok(reply) if reply.namenode == member.id => reply.encryption,
                    _ => self
                        .monitor
                        .report(member.id)
                        .and_then(|it| it.encryption)
                        .map(outdated),
                },
            };
            let mut node = NodeEncryption::default();
            (node.is_namenode, node.id, node.address) = (true, member.id, member.address);
            node.report = report.unwrap_or_default();
            node
        });
        join_all(asked).await
    }
}

fn outdated(mut report: EncryptionReport) -> EncryptionReport {
    for directory in &mut report.directories {
        if directory.kind().is_sufficient() {
            directory.set_kind(EncryptionKind::Unknown);
        }
    }
    report
}

/// Fails unless the namenode meets the requirement.
pub(super) fn check_namenode(address: &str, report: &EncryptionReport) -> Result<(), RpcError> {
    report.objection().map_or(Ok(()), |objection| {
        let message = format!(
            "the namenode at {address} must be running on an encrypted disk, but {objection}"
        );
        Err(RpcError::new(ErrorCode::PreconditionFailed, message))
    })
}
