//! What the leader does before and after it proposes a change of snapshots.

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::query::{QueryKind, QueryResult, Stat};
use cairn_protocol::messages::snapshot::{ChangeSnapshots, FlushedRequest, SnapshotAction};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::{self, mirrors};
use crate::store::{Read, mirror};

impl NamenodeService {
    /// Waits for what the change depends on. Apply reports whatever is wrong with the change itself.
    pub(super) async fn prepare_snapshots(
        &self,
        caller: &Caller,
        change: &ChangeSnapshots,
    ) -> Result<(), RpcError> {
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        if !cluster.links_ready {
            let message = "the upgrade is still indexing hard links, which snapshots need";
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        if !is_creation(change) {
            return Ok(());
        }
        let stat = QueryKind::Stat(Stat {
            location: change.location.clone(),
            follow: true,
        });
        let found = namespace::query(&store.snapshot(), caller, &stat);
        match found {
            // Only a caller who may take the snapshot makes all mounts flush.
            Ok(QueryResult::Attributes(it))
                if it.snapshottable && [0, it.uid].contains(&caller.uid) =>
            {
                // No mount can have changes for the target of a mirror.
                let mirror = mirror::get(&store.snapshot(), it.inode.into()).map_err(internal)?;
                if let Some(mirror) = mirror.filter(|it| it.state().is_copy()) {
                    let prefix = mirror.snapshot_prefix();
                    let ends_round = matches!(&change.action, Some(SnapshotAction::Create(name)) if name.starts_with(prefix.as_bytes()));
                    if ends_round {
                        blocking(move || {
                            mirrors::check_quotas(&store.snapshot(), it.inode.into())
                                .map_err(op_error)
                        })
                        .await?;
                    }
                    return Ok(());
                }
                self.quiesce(it.inode.into()).await
            }
            // A directory above it is delegated, and other mounts may hold directories below it.
            Err(namespace::OpError::Delegated(directory)) => self.quiesce(directory).await,
            _ => Ok(()),
        }
    }

    async fn quiesce(&self, directory: InodeId) -> Result<(), RpcError> {
        self.controllers.flush_mounts(directory).await?;
        self.controllers.sync_tails_below(directory).await
    }

    /// A snapshot is acknowledged only when its data is on disk. The client's retry comes here again.
    pub(super) async fn sync_snapshot(&self) -> Result<(), RpcError> {
        self.controllers
            .sync_all()
            .await
            .map_err(|error| match error.code() {
                ErrorCode::TimedOut => {
                    let message = "the snapshot is taken, but its data is not on all disks yet";
                    RpcError::new(ErrorCode::Unavailable, message)
                }
                _ => error,
            })
    }

    pub(super) fn flushed(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let confirmation: FlushedRequest = request.decode()?;
        self.group.require_leader()?;
        if self.check_session(principal, confirmation.session)? {
            self.controllers.note_flushed(confirmation);
        }
        Ok(Reply::new(&AdminReply {}))
    }
}

pub(super) fn is_creation(change: &ChangeSnapshots) -> bool {
    matches!(change.action, Some(SnapshotAction::Create(_)))
}
