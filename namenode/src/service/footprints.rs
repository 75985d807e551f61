//! Remembers which inodes each mount has seen, so that a demotion need not wait for the others.
//!
//! A footprint starts from the mount's subscription, which has all inodes that it has used, and
//! grows with each reply. It outlives the subscription, but not the leader's term. A mount without
//! a footprint may have used any inode.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::inode_handle::TellsInodes;
use cairn_protocol::messages::caching::{GROUPS_MAX, InodeGroup, SubscribeRequest};

/// The groups of all footprints together, which take about 32 MiB.
const TOTAL_GROUPS_MAX: usize = 1 << 20;

/// The mask of each [`InodeGroup`], by its number.
type Masks = BTreeMap<u64, u64>;

/// No other lock is taken while this one is held.
#[derive(Default)]
pub(super) struct Footprints(Mutex<Table>);

#[derive(Default)]
struct Table {
    term: u64,
    by_session: BTreeMap<u64, Masks>,
    group_count: usize,
}

impl Table {
    /// Drops a footprint that grows too large.
    fn add(&mut self, session: u64, group: InodeGroup) {
        let Some(masks) = self.by_session.get_mut(&session) else {
            return;
        };
        let before = masks.len();
        *masks.entry(group.number).or_default() |= group.mask;
        self.group_count += masks.len() - before;
        if masks.len() > GROUPS_MAX || self.group_count > TOTAL_GROUPS_MAX {
            self.group_count -= masks.len();
            self.by_session.remove(&session);
        }
    }
}

impl Footprints {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a poll at the leader. `all` is the whole subscription.
    pub(super) fn note_poll(&self, term: u64, request: &SubscribeRequest, all: &Masks) {
        let (mut table, session) = (self.table(), request.without_session);
        if table.term != term {
            *table = Table {
                term,
                ..Table::default()
            };
        }
        if table.by_session.contains_key(&session) {
            request
                .add
                .iter()
                .for_each(|group| table.add(session, *group));
        } else if table.group_count + all.len() <= TOTAL_GROUPS_MAX {
            table.group_count += all.len();
            table.by_session.insert(session, all.clone());
        }
    }

    /// A mount subscribes to these inodes a moment later, and may write to them before that.
    pub(super) fn note_reply(&self, session: u64, reply: &mut impl TellsInodes) {
        let mut table = self.table();
        if table.by_session.contains_key(&session) {
            // Only reserved inodes come in longer ranges. The directories that get them are noted already.
            reply.visit_handles(&mut |inodes, _| {
                table.add(session, InodeGroup::of(inodes.start, 0))
            });
        }
    }

    /// The inodes that a session has seen, if they are known.
    pub(super) fn of(&self, term: u64, session: u64) -> Option<impl Iterator<Item = u64> + use<>> {
        let table = self.table();
        let masks = table
            .by_session
            .get(&session)
            .filter(|_| table.term == term)?
            .clone();
        Some(masks.into_iter().flat_map(|(number, mask)| {
            let bits = (0..64).filter(move |bit| mask & (1 << bit) != 0);
            bits.map(move |bit| (number << 6) | bit)
        }))
    }

    /// Drops the footprints of sessions that have ended.
    pub(super) fn sweep(&self, has_ended: impl Fn(u64) -> bool) {
        let sessions = Vec::from_iter(self.table().by_session.keys().copied());
        for session in sessions.into_iter().filter(|it| has_ended(*it)) {
            let mut table = self.table();
            table.group_count -= table.by_session.remove(&session).map_or(0, |it| it.len());
        }
    }
}
