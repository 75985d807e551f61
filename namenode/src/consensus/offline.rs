//! The Raft side of `dfs namenode recover`: changes a log and a state while no group runs on them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::TryStreamExt;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};

use super::log_store::LogStore;
use super::state::State;
use super::state_machine::{StateMachine, encode_applied};
use super::types::{LogId, Member, Membership, NodeId, StoredMembership, Vote};
use crate::store::Txn;

/// Applies the rest of a surviving namenode's log to a copy of its state.
///
/// That includes entries which the survivor does not know to be committed, because clients may have seen them acknowledged.
pub(crate) async fn replay(log: &mut LogStore, state: &Arc<State>) -> io::Result<()> {
    let next = state.applied_log_id().map_or(0, |it| it.index + 1);
    let purged = log.get_log_state().await?.last_purged_log_id;
    if purged.is_some_and(|purged| purged.index >= next) {
        let message = format!("the log no longer has entry {next}, which the state lacks");
        return Err(io::Error::other(message));
    }
    let mut reader = log.get_log_reader().await;
    let entries = reader.entries_stream(next..).await;
    let entries = std::pin::pin!(entries.map_ok(|entry| (entry, None)));
    StateMachine::new(state.clone()).apply(entries).await
}

/// Commits what `change` writes as the next entry of the state, with `voters` as the group.
/// The empty `log` of member `id` continues from there.
pub(crate) async fn restart_group(
    log: &mut LogStore,
    state: &State,
    id: NodeId,
    voters: &[(NodeId, String)],
    change: impl FnOnce(&mut Txn, u64) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let applied = state.applied_log_id();
    let term = applied.map_or(0, |it| it.leader_id.term) + 1;
    let log_id = LogId::new_term_index(term, applied.map_or(0, |it| it.index) + 1);
    let member = |address: &str| Member {
        address: address.to_owned(),
        ..Member::default()
    };
    let nodes = BTreeMap::from_iter(voters.iter().map(|(id, address)| (*id, member(address))));
    let members = Membership::new(vec![BTreeSet::from_iter(nodes.keys().copied())], nodes)?;
    let members = StoredMembership::new(Some(log_id), members);
    let store = state.store();
    {
        let mut txn = store.begin();
        change(&mut txn, log_id.index)?;
        txn.commit(encode_applied(log_id, &members)?)?;
    }
    store.flush()?;
    log.save_vote(&Vote::new(term, id)).await?;
    Ok(log.purge(log_id).await?)
}
