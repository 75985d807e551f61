//! Who of this mount's programs holds which of the eight bytes that SQLite locks for its transactions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cairn_protocol::messages::lock::{LockHolder, LockMode};

use super::owners::LockCall;

/// `UNIX_SHM_BASE` and the `SQLITE_SHM_NLOCK` bytes from there, in SQLite's `os_unix.c`.
pub(crate) const SLOTS: RangeInclusive<u64> = 120..=127;

/// Mode and process, by byte and owner.
#[derive(Debug, Default)]
pub(crate) struct Slots(BTreeMap<(u64, u64), (LockMode, u32)>);

/// True if a call is about nothing else.
pub(crate) fn is_within(call: &LockCall) -> bool {
    SLOTS.contains(&call.start) && SLOTS.contains(&call.end)
}

impl Slots {
    /// The first byte of another owner that forbids a lock.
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

    /// Gives the owner that mode on all slots in the range; false, and nothing changes, if others forbid it.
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

    /// Lets go of all that an owner holds.
    pub(crate) fn release(&mut self, gone: u64) {
        self.0.retain(|&(_, owner), _| owner != gone);
    }
}
