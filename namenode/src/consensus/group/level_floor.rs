//! Raises a cluster to the lowest feature level at which this software serves (ADR 39).
//!
//! Members start, elect and replay at any level, so that Raft reconciles the ends of their logs
//! under the old rules. The raise is then an ordinary entry, which a later leader repeats if
//! necessary.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::level;
use cairn_protocol::rpc::RpcError;
use futures::future::join_all;
use tracing::{info, warn};

use super::{Group, MemberStatus};
use crate::consensus::proposer::Proposed;
use crate::namespace::command::{CommandKind, RaiseLevel};
use crate::store::Read;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Group {
    /// The members that do not confirm right now that they support a feature level, each with a
    /// sentence that says why.
    pub async fn members_below(&self, needed: u32) -> Vec<(MemberStatus, String)> {
        let check = |member: MemberStatus| async move {
            let reason = match self.greet(&member.address, "").await {
                Ok(reply) if reply.namenode != member.id => "does not respond",
                Ok(reply) if reply.level < needed => "runs older software",
                Ok(_) => return None,
                Err(_) => "does not respond",
            };
            let sentence = format!("namenode {} {reason}", member.address);
            Some((member, sentence))
        };
        let others = self.members().into_iter().filter(|it| it.id != self.id);
        let found = join_all(others.map(check)).await;
        found.into_iter().flatten().collect()
    }

    /// Proposes a command that makes this leader ready: the founding, or a raise of the level.
    pub async fn propose_unready(&self, command: CommandKind) -> Result<Proposed, RpcError> {
        if !self.leadership.borrow().is_established {
            return Err(RpcError::not_leader(self.leader_hint()));
        }
        self.proposer.propose(command.into()).await
    }

    pub(super) fn floor_obstacle(&self) -> Option<String> {
        self.lock_floor_obstacle().clone()
    }

    fn lock_floor_obstacle(&self) -> MutexGuard<'_, Option<String>> {
        let locked = self.floor_obstacle.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the level whenever this member leads a cluster below the floor. Cancel-safe.
    pub(super) async fn keep_floor(&self) -> ! {
        let mut leadership = self.leadership();
        loop {
            let waited = leadership.wait_for(|it| it.is_established && !it.ready);
            let is_due = waited.await.is_ok();
            let cluster = self.state.store().snapshot().cluster_record();
            if is_due && cluster.is_ok_and(|it| !it.cluster_id.is_empty()) {
                self.raise_to_floor().await;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// An older member stops at this entry, so a majority must be able to apply it.
    async fn raise_to_floor(&self) {
        let level = level::FLOOR;
        let mut missing = self.members_below(level).await;
        missing.retain(|(member, _)| member.voter);
        let voter_count = self.members().iter().filter(|it| it.voter).count();
        let obstacle = (missing.len() * 2 >= voter_count).then(|| {
            let reasons = Vec::from_iter(missing.into_iter().map(|it| it.1)).join("; ");
            format!(
                "the cluster serves once a majority of its namenodes supports feature level \
                 {level}: {reasons}"
            )
        });
        let before = std::mem::replace(&mut *self.lock_floor_obstacle(), obstacle.clone());
        match obstacle {
            Some(obstacle) if before.as_ref() != Some(&obstacle) => warn!("{obstacle}"),
            Some(_) => {}
            None => {
                info!(level, "raising the feature level");
                let raise = CommandKind::RaiseLevel(RaiseLevel { level });
                if self.propose_unready(raise).await.is_ok() {
                    info!(level, "feature level raised");
                }
            }
        }
    }
}
