//! Who belongs to the group: listed, added, moved, replaced and removed.
//!
//! Changes of membership are entries of the log like others. Followers refuse an entry with more members than
//! [`incoming::MEMBERS_MAX`], so the leader never makes one. It also refuses a change after which the sound voters would be no
//! majority, and it completes a change that an earlier leader began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::messages::admin::GreetRequest;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::{ErrorCode, Method};
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant as _, Precondition};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Group, MemberStatus};
use crate::consensus::incoming::MEMBERS_MAX;
use crate::consensus::types::{Member, NodeId, TypeConfig};

/// A member counts as reachable if it answered a heartbeat within this time.
const REACHABLE_WITHIN: Duration = Duration::from_secs(2);
/// How long a shutdown waits for the leader to hear of it.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the leader checks for a change that was left half done.
const COMPLETION_INTERVAL: Duration = Duration::from_secs(1);

impl Group {
    /// All members.
    pub fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().collect();
        let lag_mark = self.lag_mark.load(Ordering::Relaxed);
        let matched_index = |id| Some(metrics.replication.as_ref()?.get(id)?.as_ref()?.index);
        metrics
            .membership_config
            .membership()
            .nodes()
            .map(|(id, member)| MemberStatus {
                id: *id,
                address: member.address.clone(),
                disk_low: if *id == self.id {
                    self.room.is_low()
                } else {
                    self.room.is_low_at(*id)
                },
                voter: voters.contains(id),
                matched_index: matched_index(id),
                lagging: metrics.replication.is_some() && matched_index(id).unwrap_or(0) < lag_mark,
            })
            .collect()
    }

    /// Whether a member other than this one votes.
    pub fn has_other_voters(&self) -> bool {
        !super::other_voters(self.id, &self.raft).is_empty()
    }

    /// Members that answered the leader's heartbeats lately, and have not stopped since; empty on followers.
    pub fn reachable_members(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(heartbeat) = &metrics.heartbeat else {
            return BTreeSet::new();
        };
        let stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
        let recently = |id, acked: &openraft::type_config::alias::InstantOf<TypeConfig>| {
            let since_stop = stops.get(&id).map_or(Duration::MAX, Instant::elapsed);
            acked.elapsed() < REACHABLE_WITHIN.min(since_stop)
        };
        heartbeat
            .iter()
            .filter(|(id, acked)| acked.as_ref().is_some_and(|acked| recently(**id, acked)))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Tells the leader that this member has answered its last request.
    pub(crate) async fn announce_stop(&self) {
        let Some(leader) = self.leader_hint() else {
            return;
        };
        let request = GreetRequest {
            namenode: self.id,
            address: String::new(),
            is_stopping: true,
            datanode: String::new(),
        };
        let call = self.peers.call(
            &leader,
            Method::Greet.into(),
            &request,
            Bytes::new(),
            ANNOUNCEMENT_TIMEOUT,
        );
        // A leader that misses this notices the silence a little later.
        let _ = call.await;
    }

    /// The member counts as unreachable until it answers again.
    pub(crate) fn note_stop(&self, member: NodeId) {
        if self.members().iter().any(|it| it.id == member) {
            let mut stops = self.stops.lock().unwrap_or_else(PoisonError::into_inner);
            stops.insert(member, Instant::now());
        }
    }

    /// Adds a member: it catches up as a learner first, then votes; `replaces` leaves in the same step.
    pub async fn add_member(
        &self,
        id: NodeId,
        member: Member,
        replaces: Option<NodeId>,
    ) -> Result<(), RpcError> {
        let replaces_leader = replaces == Some(self.id);
        self.check_majority(Some(id), replaces).await?;
        if replaces_leader && self.has_other_voters() {
            return Err(self.step_aside().await);
        }
        info!(
            member = id,
            address = member.address,
            "namenode joins as a learner"
        );
        self.enlist(id, member.clone()).await?;
        // Listed already: only waits until it has caught up.
        self.raft
            .add_learner(id, member, true)
            .await
            .map_err(|error| membership_error(&error))?;
        let leaving = replaces.filter(|_| !replaces_leader);
        let _turn = self.changing.lock().await;
        self.check_majority(Some(id), leaving).await?;
        let mut changes = vec![ChangeMembers::AddVoterIds(BTreeSet::from([id]))];
        changes.extend(leaving.map(|old| ChangeMembers::RemoveVoters(BTreeSet::from([old]))));
        self.change(ChangeMembers::Batch(changes)).await?;
        if replaces_leader {
            // The only voter cannot hand over before its successor votes.
            return Err(self.step_aside().await);
        }
        if let Some(old) = replaces {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([old])))
                .await?;
        }
        Ok(())
    }

    /// Changes the address of a member. The caller has checked that it no longer runs at the old one.
    pub async fn move_member(&self, id: NodeId, member: Member) -> Result<(), RpcError> {
        info!(member = id, address = member.address, "namenode has moved");
        let _turn = self.changing.lock().await;
        self.addresses.set(id, &member.address);
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, member)])))
            .await
    }

    /// Fails unless the sound voters are a majority after the change. A joining namenode that is not listed yet counts as sound.
    async fn check_majority(
        &self,
        joining: Option<NodeId>,
        leaving: Option<NodeId>,
    ) -> Result<(), RpcError> {
        let mut voters = self.members();
        voters.retain(|it| (it.voter || Some(it.id) == joining) && Some(it.id) != leaving);
        let is_new = joining.is_some_and(|id| voters.iter().all(|it| it.id != id));
        let count = voters.len() + usize::from(is_new);
        for voter in voters.iter_mut().filter(|it| !it.voter) {
            // It is promoted only once it has caught up.
            voter.lagging = false;
        }
        let checks = join_all(voters.iter().map(|voter| self.check_sound(voter))).await;
        let faults: Vec<String> = checks.into_iter().filter_map(Result::err).collect();
        let sound = count - faults.len();
        if sound * 2 > count {
            return Ok(());
        }
        let message = format!(
            "this would stop the cluster: only {sound} of {count} namenodes would be healthy ({}); start, replace or remove those first",
            faults.join("; ")
        );
        Err(RpcError::new(ErrorCode::PreconditionFailed, message))
    }

    /// A change of several voters takes two log entries. Appends the second one if its proposer is gone. Cancel-safe.
    pub(super) async fn complete_changes(&self) -> ! {
        loop {
            tokio::time::sleep(COMPLETION_INTERVAL).await;
            let _turn = self.changing.lock().await;
            let listed = self
                .raft
                .metrics()
                .borrow_watched()
                .membership_config
                .clone();
            if listed.membership().get_joint_config().len() > 1 && self.require_leader().is_ok() {
                match self.leave_joint().await {
                    Ok(_) => info!("completed a change of membership"),
                    Err(error) => warn!(%error, "cannot complete a change of membership yet"),
                }
            }
        }
    }

    /// Puts a learner on the list of members, if it is not there and there is room. What was looked at must still hold when the entry
    /// is made: of two that join at once, one is told to ask again.
    async fn enlist(&self, id: NodeId, member: Member) -> Result<(), RpcError> {
        let listed = self
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        if listed.membership().get_node(&id).is_some() {
            return Ok(());
        }
        if listed.membership().nodes().count() >= MEMBERS_MAX {
            let message = format!(
                "a cluster has at most {MEMBERS_MAX} namenodes, learners and leaving ones included: remove one first"
            );
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *listed.log_id(),
        };
        let joins = ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        let joined = self.raft.change_membership_if(joins, true, [unchanged]);
        let joined = joined.await.map_err(|error| membership_error(&error));
        joined.map(|_| ())
    }

    /// Removes a member.
    pub async fn remove_member(&self, id: NodeId) -> Result<(), RpcError> {
        let _turn = self.changing.lock().await;
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.id == id) else {
            return Err(RpcError::new(ErrorCode::NotFound, format!("namenode {id}")));
        };
        let voters = members.iter().filter(|member| member.voter).count();
        if member.voter && voters == 1 {
            let message = format!("namenode {id} is the only one left: add another first");
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        if member.voter {
            self.check_majority(None, Some(id)).await?;
        }
        if id == self.id {
            return Err(self.step_aside().await);
        }
        if member.voter {
            self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id])))
                .await?;
        }
        if self.members().iter().any(|member| member.id == id) {
            self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])))
                .await?;
        }
        Ok(())
    }

    /// A leader cannot see its own removal through: whoever leads next does it. The answer for the caller, who asks again.
    async fn step_aside(&self) -> RpcError {
        match self.transfer(None).await {
            Ok(_) => RpcError::not_leader(self.leader_hint()),
            Err(error) => error,
        }
    }

    /// Completes a joint configuration, if there is one. Returns the condition that no change follows.
    async fn leave_joint(&self) -> Result<Precondition<TypeConfig>, RpcError> {
        let listed = self
            .raft
            .with_raft_state(|state| state.membership_state.effective().clone());
        let listed = listed.await.map_err(|error| membership_error(&error))?;
        let mut last_membership_log_id = *listed.log_id();
        if listed.get_joint_config().len() > 1 {
            let unchanged = ChangeMembers::AddVoterIds(BTreeSet::new());
            let reply = self.raft.change_membership(unchanged, false).await;
            last_membership_log_id = Some(reply.map_err(|error| membership_error(&error))?.log_id);
        }
        Ok(Precondition::LastMembershipLogId {
            last_membership_log_id,
        })
    }

    async fn change(&self, change: ChangeMembers<NodeId, Member>) -> Result<(), RpcError> {
        // The library would add a third set of voters to a joint configuration, which followers refuse.
        let is_uniform = self.leave_joint().await?;
        self.raft
            .change_membership_if(change, false, [is_uniform])
            .await
            .map(|_| ())
            .map_err(|error| membership_error(&error))
    }
}

fn membership_error(error: &dyn std::fmt::Display) -> RpcError {
    RpcError::new(
        ErrorCode::Unavailable,
        format!("membership change: {error}"),
    )
}

#[cfg(test)]
mod tests;
