//! Hands leadership over, and only to a namenode that can take it.

use std::cmp::Reverse;

use cairn_protocol::ErrorCode;
use cairn_protocol::rpc::RpcError;
use tokio::time::timeout;

use super::{Group, MemberStatus, READ_TIMEOUT};
use crate::consensus::types::NodeId;

impl Group {
    /// Hands leadership to `to`, or else to the sound voter with the most complete log. Returns the new leader.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, RpcError> {
        let target = self.begin_transfer(to).await?;
        let mut leadership = self.leadership();
        let other = leadership.wait_for(|now| now.leader.is_some_and(|it| it != self.id));
        let leader = timeout(READ_TIMEOUT, other).await;
        match leader.ok().and_then(|now| now.ok()?.leader) {
            Some(leader) if to.is_none_or(|to| to == leader) => Ok(leader),
            _ => {
                let message = format!("namenode {target} did not take over");
                Err(RpcError::new(ErrorCode::Unavailable, message))
            }
        }
    }

    /// Hands leadership over, and stops serving as the leader at once. The Raft library reports the next term only after it
    /// has stored it, which a hung disk prevents, and datanodes and clients would stay with this namenode meanwhile.
    pub(super) async fn resign(&self) -> Result<(), RpcError> {
        let term = self.leadership.borrow().term;
        let successor = self.begin_transfer(None).await?;
        self.resignation.send_replace(Some((term, successor)));
        Ok(())
    }

    async fn begin_transfer(&self, to: Option<NodeId>) -> Result<NodeId, RpcError> {
        let target = self.successor(to).await?;
        let triggered = self.raft.trigger().transfer_leader(target).await;
        triggered.map_err(|error| RpcError::new(ErrorCode::Unavailable, error.to_string()))?;
        Ok(target)
    }

    async fn successor(&self, to: Option<NodeId>) -> Result<NodeId, RpcError> {
        let mut candidates = self.members();
        candidates.retain(|it| it.voter && it.id != self.id && to.is_none_or(|to| to == it.id));
        if candidates.is_empty() {
            let message = "no such voting namenode besides the leader";
            return Err(RpcError::new(ErrorCode::NotFound, message));
        }
        let reachable = self.reachable_members();
        candidates.sort_by_key(|it| Reverse((reachable.contains(&it.id), it.matched_index)));
        let mut reasons = Vec::new();
        for candidate in candidates {
            match self.check_sound(&candidate).await {
                Ok(()) => return Ok(candidate.id),
                Err(reason) => reasons.push(reason),
            }
        }
        let message = format!("no namenode can take over: {}", reasons.join("; "));
        Err(RpcError::new(ErrorCode::PreconditionFailed, message))
    }

    /// Asks a member now. The error says why the group cannot rely on it.
    pub async fn check_sound(&self, member: &MemberStatus) -> Result<(), String> {
        let fault = if member.id == self.id {
            self.health.fault().filter(|_| !self.health.is_fit())
        } else {
            match self.greet(&member.address, "").await {
                Ok(reply) if reply.namenode == member.id => reply.is_unfit.then_some(reply.fault),
                _ => Some("it does not respond".to_owned()),
            }
        };
        match fault.or_else(|| member.lagging.then(|| "it lags behind".to_owned())) {
            None => Ok(()),
            Some(fault) => Err(format!(
                "namenode {} at {}: {fault}",
                member.id, member.address
            )),
        }
    }
}
