//! Serves `Subscribe`: the change feed, restricted to the inodes that a client caches.

mod router;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::caching::{ChangedRange, SubscribeReply, SubscribeRequest};
use cairn_protocol::messages::common::{Attributes, Caller, Location};
use cairn_protocol::messages::feed::ChangesReply;
use cairn_protocol::messages::query::{QueryKind, QueryResult, Stat};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use prost::Message;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::router::Poll;
pub(super) use self::router::Router;
use super::NamenodeService;
use super::feed::{WAIT_MAX, fit};
use super::handles::Handles;
use super::principal::Principal;
use crate::namespace::{self, Interest};
use crate::store::SESSIONS;
use crate::store::{Change, What};

/// Most inodes whose attributes one reply carries.
const PUSHED_MAX: usize = 8;
/// The most ranges in one reply. Any further file counts as changed everywhere.
const RANGES_MAX: usize = 32;

/// The ranges of the files whose content these changes affect only in part.
fn changed_ranges<'a>(changes: impl Iterator<Item = &'a Change>) -> Vec<ChangedRange> {
    const WHOLE: (u64, u64) = (0, u64::MAX);
    let mut files = BTreeMap::new();
    for change in changes.filter(|it| matches!(it.what, What::Content | What::Gone)) {
        let (from, to) = change.range.unwrap_or(WHOLE);
        let range = files.entry(change.inode).or_insert((from, to));
        *range = (range.0.min(from), range.1.max(to));
    }
    let partial = files.into_iter().filter(|(_, range)| *range != WHOLE);
    Vec::from_iter(partial.take(RANGES_MAX).map(|(inode, (from, to))| {
        let mut range = ChangedRange::default();
        (range.inode, range.from, range.to) = (inode.0, from, to);
        range
    }))
}

impl NamenodeService {
    pub(super) fn router(&self) -> MutexGuard<'_, Router> {
        self.subscriptions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The router, after it has routed every applied entry.
    fn current_router(&self) -> MutexGuard<'_, Router> {
        let mut router = self.router();
        router.route(self.group.state().feed(), self.applied_index());
        router
    }

    /// Wakes the subscribers that each applied entry concerns, and drops abandoned subscriptions.
    pub(crate) async fn route_changes(
        self: Arc<Self>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut applied = self.group.state().watch_applied();
        let mut sweeps = tokio::time::interval(WAIT_MAX);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                _ = sweeps.tick() => self.sweep_subscribers(),
                Ok(()) = applied.changed() => drop(self.current_router()),
            }
        }
    }

    fn sweep_subscribers(&self) {
        self.router().expire(Instant::now());
        let store = self.group.state().store();
        self.footprints
            .sweep(|id| !matches!(SESSIONS.get(&store.snapshot(), id.into()), Ok(Some(_))));
    }

    pub(super) async fn subscribe(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: SubscribeRequest = request.decode()?;
        let (caller, handles) = self
            .caller_and_handles(principal, request.caller.clone())
            .await?;
        let _waiting = self.polls.admit()?;
        // A poll that waits at the leader shares a later round with other requests.
        let can_defer = request.wait_ms > 0
            && request.after_index <= self.applied_index()
            && self.group.require_leader().is_ok();
        let arrival = self.group.read_mark();
        if !can_defer {
            self.group.linearize().await?;
        }
        let feed = self.group.state().feed();
        let unknown = || Ok(Reply::new(&SubscribeReply::default()));
        let poll =
            self.current_router()
                .poll(feed, principal.owner(), &request, &request.batched)?;
        let Some(Poll { id, missed, woken }) = poll else {
            return unknown();
        };
        if request.without_session != 0
            && let Ok(term) = self.group.require_leader()
            && let Ok(true) = self.check_session(principal, request.without_session)
            && let Some(all) = self.router().masks(id)
        {
            self.footprints.note_poll(term, &request, all);
        }
        if request.wait_ms > 0
            && let Some(woken) = woken
        {
            let wait = Duration::from_millis(request.wait_ms.into()).min(WAIT_MAX);
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => {}
                _ = timeout(wait, woken) => {}
            }
        }
        if can_defer {
            self.group.linearize_since(arrival).await?;
        }
        let router = self.current_router();
        if !router.knows(id, request.after_index) {
            return unknown();
        }
        let page = missed.and_then(|missed| router.read(feed, id, missed));
        let changed = page.iter().flat_map(|page| router.changed_inodes(id, page));
        let changed = BTreeSet::from_iter(changed);
        drop(router);
        let ranges = changed_ranges(
            page.iter()
                .flat_map(|page| &page.sets)
                .flat_map(|it| &it.changes),
        );
        let mut changes = match page {
            Some(page) => fit(
                page.reached,
                self.look(&caller, &Interest::default(), &page)?,
            ),
            None => ChangesReply {
                lost: true,
                ..ChangesReply::default()
            },
        };
        // Missed changes that do not fit into this reply would never be sent.
        changes.lost |= changes.upto_index < request.after_index;
        if changes.lost {
            self.router().remove(id);
        }
        let mut pushed = SubscribeReply::default();
        if request.with_attributes && changes.encoded_len() < HEADER_BYTES_MAX / 2 {
            // Without a session, the subscriber's own delegations hide an inode too.
            let caller = Caller {
                session: 0,
                ..caller
            };
            let stat = |inode| self.stat_without_recall(&caller, &handles, inode);
            pushed
                .attributes
                .extend(changed.into_iter().take(PUSHED_MAX).filter_map(stat));
            // A range tells a size, so it needs the same permission.
            let is_visible = |inode| {
                pushed.attributes.iter().any(|it| it.inode == inode)
                    || stat(InodeId(inode)).is_some()
            };
            pushed.ranges = Vec::from_iter(ranges.into_iter().filter(|it| is_visible(it.inode)));
        }
        let reply = SubscribeReply {
            subscription: id,
            changes,
            ..pushed
        };
        Ok(Reply::new(&reply))
    }

    /// `None` if the inode is delegated, or if the caller could not stat it without a handle.
    fn stat_without_recall(
        &self,
        caller: &Caller,
        handles: &Handles,
        inode: InodeId,
    ) -> Option<Attributes> {
        let (location, follow) = (Location::inode(inode), false);
        let stat = QueryKind::Stat(Stat { location, follow });
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        namespace::check_reach(&snapshot, caller, &handles.unproved(&stat, &[])).ok()?;
        match namespace::query(&snapshot, caller, &stat) {
            Ok(QueryResult::Attributes(attributes)) => Some(Attributes {
                handle: bytes::Bytes::new(),
                ..attributes
            }),
            _ => None,
        }
    }
}
