//! Tracks which local programs hold the *slots*: the eight bytes that SQLite locks for
//! transactions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cairn_protocol::messages::lock::{LockHolder, LockMode};

use super::owners::LockCall;
use crate::record::LockRecord;

/// `UNIX_SHM_BASE` and the `SQLITE_SHM_NLOCK` bytes from there, in SQLite's `os_unix.c`.
pub(crate) const SLOTS: RangeInclusive<u64> = 120..=127;

/// The mode and process id of each lock, by byte and owner.
#[derive(Debug, Default)]
pub(crate) struct Slots(BTreeMap<(u64, u64), (LockMode, u32)>);

/// Whether a call's range lies entirely within the slots.
pub(crate) fn is_within(call: &LockCall) -> bool {
    SLOTS.contains(&call.start) && SLOTS.contains(&call.end)
}

impl Slots {
    pub(super) fn export(&self) -> Vec<LockRecord> {
        self.0
            .iter()
            .map(|(&(byte, owner), &(mode, pid))| LockRecord {
                owner,
                is_write: mode == LockMode::Write,
                start: byte,
                end: byte,
                pid,
                ..LockRecord::default()
            })
            .collect()
    }

    pub(super) fn import(from: &[LockRecord]) -> Self {
        let calls = from.iter().map(LockCall::import);
        Self(
            calls
                .map(|it| ((it.start, it.owner), (it.mode, it.pid)))
                .collect(),
        )
    }

    /// Returns the first slot lock of another owner that conflicts with this one.
    pub(crate) fn conflict(&self, call: &LockCall) -> Option<LockHolder> {
        let forbids = |mode| match call.mode {
            LockMode::Unlocked => false,
            LockMode::Read => mode == LockMode::Write,
            LockMode::Write => true,
        };
        let mut held = self.0.iter();
        let (&(byte, owner), &(mode, pid)) = held.find(|&(&(byte, owner), &(mode, _))| {
            (call.start..=call.end).contains(&byte) && owner != call.owner && forbids(mode)
        })?;
        Some(LockHolder {
            owner,
            pid,
            mode: mode as i32,
            start: byte,
            end: byte,
            ..LockHolder::default()
        })
    }

    /// Gives the owner this mode on all slots in the range. On a conflict, changes nothing and
    /// returns false.
    pub(crate) fn set(&mut self, call: &LockCall) -> bool {
        if self.conflict(call).is_some() {
            return false;
        }
        for byte in SLOTS.filter(|byte| (call.start..=call.end).contains(byte)) {
            match call.mode {
                LockMode::Unlocked => self.0.remove(&(byte, call.owner)),
                mode => self.0.insert((byte, call.owner), (mode, call.pid)),
            };
        }
        true
    }

    /// Releases all slots of an owner.
    pub(crate) fn release(&mut self, gone: u64) {
        self.0.retain(|&(_, owner), _| owner != gone);
    }
}
