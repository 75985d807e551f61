//! Handles of inodes (ADR 16): taken from answers, and shown with each request that names an inode by number.
//!
//! A handle is kept as long as anybody has the [`Attributes`](cairn_protocol::messages::common::Attributes) that it came in, or a clone of
//! their `handle`: they share its bytes with this table. Of the others, those used last are kept. Without tokens the table stays empty.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::sync::Mutex;

use bytes::Bytes;
use cairn_protocol::inode_handle::{NamesInodes, TellsInodes};
use cairn_protocol::messages::common::Caller;

use crate::mutex::lock;

/// A handle that nobody holds or uses outlives at least this many new ones.
const GENERATION: usize = 32_768;

/// Those of one client. The lock is held for look-ups and sweeps.
#[derive(Debug, Default)]
pub(crate) struct InodeHandles(Mutex<Table>);

/// Stands for a token: a gateway asks with many.
type Bearer = u64;

#[derive(Debug, Default)]
struct Table {
    single: BTreeMap<(Bearer, u64), Kept>,
    /// Of reserved numbers, by the first, with their end. They stay: one is for thousands of files.
    ranges: BTreeMap<(Bearer, u64), (u64, Bytes)>,
    /// Handles that came since the last sweep.
    new: usize,
}

#[derive(Debug)]
struct Kept {
    handle: Bytes,
    /// Since the last sweep.
    used: bool,
}

fn bearer(caller: &Caller) -> Bearer {
    let mut hasher = DefaultHasher::new();
    hasher.write(&caller.token);
    hasher.finish()
}

/// The handle of the inodes from `first` up to, but not including, `end`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HandleRecord {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    end: u64,
    #[prost(bytes = "vec", tag = "3")]
    handle: Vec<u8>,
}

impl InodeHandles {
    /// Lists the handles of a client that has one token.
    pub(crate) fn export(&self) -> Vec<HandleRecord> {
        let table = lock(&self.0);
        let single = table
            .single
            .iter()
            .map(|(&(_, inode), kept)| (inode, inode.saturating_add(1), &kept.handle));
        let ranges = table
            .ranges
            .iter()
            .map(|(&(_, first), (end, handle))| (first, *end, handle));
        single
            .chain(ranges)
            .map(|(first, end, handle)| HandleRecord {
                first,
                end,
                handle: handle.to_vec(),
            })
            .collect()
    }

    pub(crate) fn import(&self, caller: &Caller, records: &[HandleRecord]) {
        let (mut table, bearer) = (lock(&self.0), bearer(caller));
        for record in records {
            table.keep(bearer, record.first..record.end, &record.handle);
            // No sweep yet, because the caller has had no chance to hold them.
            table.new = 0;
        }
    }

    pub(crate) fn get(&self, caller: &Caller, inode: u64) -> Option<Bytes> {
        lock(&self.0).find(bearer(caller), inode)
    }

    /// Keeps the handles of an answer to this caller.
    pub(crate) fn learn(&self, caller: &Caller, answer: &mut impl TellsInodes) {
        answer.visit_handles(&mut |inodes, handle| {
            if !handle.is_empty() {
                *handle = lock(&self.0).keep(bearer(caller), inodes, handle);
            }
        });
    }

    /// Those that are known of the inodes which a request names.
    pub(crate) fn of(&self, caller: &Caller, request: &impl NamesInodes) -> Vec<Bytes> {
        let mut table = lock(&self.0);
        if table.single.is_empty() && table.ranges.is_empty() {
            return Vec::new();
        }
        let (bearer, inodes) = (bearer(caller), request.named_inodes().into_iter());
        let mut found: Vec<Bytes> = inodes
            .filter_map(|inode| table.find(bearer, inode))
            .collect();
        found.dedup();
        found
    }
}

impl Table {
    fn keep(&mut self, bearer: Bearer, inodes: Range<u64>, handle: &[u8]) -> Bytes {
        // A copy, for a slice would keep the whole answer in memory.
        let (key, handle) = ((bearer, inodes.start), Bytes::copy_from_slice(handle));
        if inodes.end.saturating_sub(inodes.start) > 1 {
            self.ranges.insert(key, (inodes.end, handle.clone()));
            return handle;
        }
        if self.new >= GENERATION.max(self.single.len() / 4) {
            self.sweep();
        }
        let kept = self.single.entry(key).or_insert_with(|| {
            self.new += 1;
            Kept { handle, used: true }
        });
        kept.used = true;
        kept.handle.clone()
    }

    fn sweep(&mut self) {
        self.single.retain(|_, kept| {
            // Held counts as used: who lets go has a generation more.
            let is_held = !kept.handle.is_unique();
            std::mem::replace(&mut kept.used, is_held) || is_held
        });
        self.new = 0;
    }

    fn find(&mut self, bearer: Bearer, inode: u64) -> Option<Bytes> {
        let before = self.ranges.range((bearer, 0)..=(bearer, inode)).next_back();
        if let Some((_, (end, handle))) = before
            && inode < *end
        {
            return Some(handle.clone());
        }
        let kept = self.single.get_mut(&(bearer, inode))?;
        kept.used = true;
        Some(kept.handle.clone())
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::{Attributes, Caller, Location};
    use cairn_protocol::messages::operation::{InodeRange, OutcomeKind};

    use super::{GENERATION, InodeHandles, lock};

    fn learn(handles: &InodeHandles, inode: u64) -> Attributes {
        let handle = inode.to_string().into();
        let mut attributes = Attributes {
            inode,
            handle,
            ..Attributes::default()
        };
        handles.learn(&Caller::default(), &mut attributes);
        attributes
    }

    fn has(handles: &InodeHandles, token: &[u8], inode: u64) -> bool {
        let caller = Caller {
            token: token.to_vec(),
            ..Caller::default()
        };
        !handles
            .of(&caller, &Location::inode(inode.into()))
            .is_empty()
    }

    #[test]
    fn what_is_held_or_recent_stays_and_the_rest_goes() {
        let handles = InodeHandles::default();
        let _held = learn(&handles, 2);
        let (generation, end) = (GENERATION as u64, 5 * GENERATION as u64);
        for inode in 2..end {
            learn(&handles, inode);
        }
        assert!(has(&handles, b"", 2) && has(&handles, b"", end - generation));
        assert!(!has(&handles, b"", 3));
        assert!(lock(&handles.0).single.len() <= 2 * GENERATION + 1);
    }

    #[test]
    fn a_handle_is_shown_for_its_inodes_and_its_token_alone() {
        let handles = InodeHandles::default();
        learn(&handles, 2);
        let range = InodeRange {
            first: 10,
            end: 13,
            handle: "range".into(),
        };
        handles.learn(&Caller::default(), &mut OutcomeKind::Inodes(range));
        let shown: Vec<u64> = (0..20).filter(|&inode| has(&handles, b"", inode)).collect();
        assert_eq!(shown, [2, 10, 11, 12]);
        assert!(!(0..20).any(|inode| has(&handles, b"another", inode)));
    }
}
