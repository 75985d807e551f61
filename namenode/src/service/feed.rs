//! The change feed: each call waits for the next changes. Any member answers; see [`Feed`](crate::consensus::feed::Feed).

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::feed::{ChangeSet, ChangesReply, ChangesRequest};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use prost::Message;
use tokio::time::{Instant, sleep};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::consensus::feed::Page;
use crate::namespace::{Interest, Onlooker};

/// Longest wait.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// Inodes of one interest.
const INODES_MAX: usize = 1024;
/// Bytes around a set in an answer, at most; twice as many around all of them.
const SET_FRAMING: usize = 16;
/// After changes that the caller does not want to hear of, so that a busy cluster does not wake everybody for each entry.
const REST: Duration = Duration::from_millis(1);

impl NamenodeService {
    pub(super) async fn changes(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: ChangesRequest = request.decode()?;
        let caller = self
            .caller_with_scope(principal, request.caller.clone())
            .await?;
        if request.inodes.len() > INODES_MAX {
            let message = format!(
                "changes of {} inodes, at most {INODES_MAX} are allowed",
                request.inodes.len()
            );
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        let _waiting = self.polls.admit()?;
        // Whoever hears from us knows how the world was when it asked.
        self.group.linearize().await?;
        let mut after = request.after_index;
        if after == 0 {
            return Ok(reply(self.applied_index(), Vec::new()));
        }
        if after > self.applied_index() {
            // Nobody can have heard of what does not exist: this is another history.
            return Ok(lost(
                self.applied_index(),
                self.group.state().feed().floor(),
            ));
        }
        let interest = interest_of(&request);
        let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
        let deadline = Instant::now() + wait;
        // An empty reply renews the lease of shared delegations, so it must not end before a recall
        // that was committed when the request arrived.
        let reach_min = interest.recalls_of.map_or(0, |_| self.applied_index());
        let mut applied = self.group.state().watch_applied();
        loop {
            applied.borrow_and_update();
            let upto = self.applied_index();
            let Some(page) = self.group.state().feed().read(after, upto) else {
                return Ok(lost(upto, self.group.state().feed().floor()));
            };
            let found = self.look(&caller, &interest, &page)?;
            let seen_any = !page.sets.is_empty();
            after = page.reached;
            let is_due = self.stopping.is_cancelled() || Instant::now() >= deadline;
            if !found.is_empty() || (is_due && after >= reach_min) {
                return Ok(reply(after, found));
            }
            if after < upto {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => {}
                () = tokio::time::sleep_until(deadline) => {}
                // Its sender lives as long as the state.
                _ = applied.changed(), if !seen_any => {}
                () = sleep(REST), if seen_any => {}
            }
        }
    }

    pub(super) fn look(
        &self,
        caller: &Caller,
        interest: &Interest,
        page: &Page,
    ) -> Result<Vec<ChangeSet>, RpcError> {
        if page.sets.is_empty() {
            return Ok(Vec::new());
        }
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        let feed = self.group.state().feed();
        let left_later = |directory| feed.parent_left_after(directory, page.reached);
        let mut onlooker = Onlooker::new(&snapshot, caller, interest).knowing(&left_later);
        let sets = onlooker.see(page.sets.iter().map(AsRef::as_ref));
        sets.map_err(internal)
    }

    pub(super) fn applied_index(&self) -> u64 {
        let applied = self.group.state().applied_log_id();
        applied.map_or(0, |log_id| log_id.index)
    }
}

fn interest_of(request: &ChangesRequest) -> Interest {
    Interest {
        inodes: request.inodes.iter().copied().map(InodeId).collect(),
        below: (request.below != 0).then_some(InodeId(request.below)),
        without_session: SessionId(request.without_session),
        paths: request.paths,
        recalls_of: (request.recalls_of != 0).then_some(SessionId(request.recalls_of)),
    }
}

fn reply(upto_index: u64, sets: Vec<ChangeSet>) -> Reply {
    Reply::new(&fit(upto_index, sets))
}

/// As many of the changes up to an index as one answer can hold, whole entries. An entry that changed more than that is as if
/// it had been forgotten.
pub(super) fn fit(upto_index: u64, mut sets: Vec<ChangeSet>) -> ChangesReply {
    let (mut bytes, mut fitting) = (0, 0);
    for (at, set) in sets.iter().enumerate() {
        bytes += set.encoded_len() + SET_FRAMING;
        if bytes > HEADER_BYTES_MAX - 2 * SET_FRAMING {
            break;
        }
        if sets.get(at + 1).is_none_or(|next| next.index != set.index) {
            fitting = at + 1;
        }
    }
    let mut reply = ChangesReply {
        upto_index,
        ..ChangesReply::default()
    };
    if fitting < sets.len() {
        sets.truncate(fitting);
        match sets.last() {
            Some(last) => reply.upto_index = last.index,
            None => (reply.lost, reply.known_from) = (true, upto_index),
        }
    }
    ChangesReply { sets, ..reply }
}

fn lost(upto_index: u64, known_from: u64) -> Reply {
    Reply::new(&ChangesReply {
        upto_index,
        lost: true,
        sets: Vec::new(),
        known_from,
    })
}

#[cfg(test)]
mod tests {
    use cairn_protocol::limits::HEADER_BYTES_MAX;
    use cairn_protocol::messages::feed::{Change, ChangeSet, ChangesReply};

    use super::reply;

    fn set(index: u64, bytes: usize) -> ChangeSet {
        let change = Change {
            name: vec![b'x'; bytes].into(),
            ..Change::default()
        };
        ChangeSet {
            index,
            session: 1,
            changes: vec![change],
            recalled: Vec::new(),
        }
    }

    fn answer(upto_index: u64, sets: Vec<ChangeSet>) -> (u64, bool, Vec<u64>) {
        let reply = reply(upto_index, sets);
        assert!(reply.header.len() <= HEADER_BYTES_MAX);
        let reply: ChangesReply = reply.decode().unwrap();
        let indexes = reply.sets.iter().map(|set| set.index).collect();
        (reply.upto_index, reply.lost, indexes)
    }

    #[test]
    fn an_answer_holds_whole_entries_as_far_as_they_fit() {
        let half = HEADER_BYTES_MAX / 2 - 100;
        let sets = vec![set(3, half), set(4, half)];
        assert_eq!(answer(9, sets), (9, false, vec![3, 4]));
        let sets = vec![set(3, half), set(4, half), set(4, 200)];
        assert_eq!(answer(9, sets), (3, false, vec![3]));
        let sets = vec![set(3, half), set(3, half), set(3, 200), set(4, 1)];
        assert_eq!(answer(9, sets), (9, true, vec![]));
        assert_eq!(answer(9, Vec::new()), (9, false, vec![]));
    }
}
