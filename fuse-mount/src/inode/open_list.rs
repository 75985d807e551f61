//! Lists the open files in a memory file that the holder keeps, for the successor after a crash.
//! A mount without a holder lists only its lockers, in a file of its own.
//!
//! The file consists of 16-byte slots in native byte order. One `pwrite` changes one slot.
//!
//! ```text
//! slot 0:  session: u64         | needed journal << 1 | has loss: u64
//! file:    inode: u64, 0 = free | generation << 1 | is open: u64
//! locker:  LOCKER + handle: u64 | inode << 3 | is inherited << 2 | is visible << 1 | is open: u64
//! program: PROGRAM + handle     | requester << 32 | opener << 8 | is lost << 4 | 8
//! orphan:  ORPHAN + session     | 2
//! ```
//!
//! An inode's generation counts the crashes at which it was open. Once that is not 0, its slot
//! stays, because the kernel must keep seeing the same generation. Version 0.3.0 takes lockers and
//! orphans for inodes that do not exist.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::num::NonZeroU32;
use std::os::unix::fs::FileExt;

use cairn_protocol::ids::InodeId;

use crate::link::contents;

const SLOT_BYTES: u64 = 16;

/// No inode number reaches these.
const LOCKER: u64 = 2 << 62;
const PROGRAM: u64 = 5 << 61;
const ORPHAN: u64 = 3 << 62;
const OPEN: u64 = 1;
const VISIBLE: u64 = 2;
const INHERITED: u64 = 4;
/// Keeps the state of a program's slot from being 0.
const PRESENT: u64 = 8;
const LOST: u64 = 16;

#[derive(Clone, Copy, Debug)]
struct Slot {
    index: u64,
    state: u64,
}

/// A file handle through which a program has requested a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Locker {
    pub(crate) handle: u64,
    pub(crate) inode: InodeId,
    /// The kernel has not released it.
    pub(crate) is_open: bool,
    /// The program is in the mount's PID namespace.
    pub(crate) is_visible: bool,
    /// The ids of the process that requested the lock, and of the one that opened the file if the
    /// lock belongs to the open file. `None` if version 0.5.0 has listed the handle.
    pub(crate) processes: Option<[u32; 2]>,
    /// A crashed process's session has ended while the handle was open.
    pub(crate) is_lost: bool,
}

/// What a successor must know beyond the open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CrashFlags {
    /// A loss is unreported. Version 0.3.0 also sets this while it has pending operations.
    pub(crate) has_loss: bool,
    /// The id of the journal, while acknowledged operations are only there.
    pub(crate) needed_journal: Option<NonZeroU32>,
}

/// Only the process that serves the mount writes to it.
#[derive(Debug)]
pub(crate) struct OpenList {
    file: File,
    session: u64,
    flags: CrashFlags,
    slots: BTreeMap<u64, Slot>,
    free: Vec<u64>,
    lists_files: bool,
}

impl OpenList {
    pub(crate) fn read(file: File) -> io::Result<Self> {
        let words: Vec<_> = contents(&file)?
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u64::from_ne_bytes)
            .collect();
        let (mut slots, mut free) = (BTreeMap::new(), Vec::new());
        for (index, &[key, state]) in (0..).zip(words.as_chunks().0).skip(1) {
            if key == 0 {
                free.push(index);
            } else {
                slots.insert(key, Slot { index, state });
            }
        }
        let [session, flags] = [0, 1].map(|index| words.get(index).copied().unwrap_or(0));
        let flags = CrashFlags {
            has_loss: flags & 1 != 0,
            needed_journal: NonZeroU32::new((flags >> 1) as u32),
        };
        Ok(Self {
            file,
            session,
            flags,
            slots,
            free,
            lists_files: true,
        })
    }

    /// Saves the write at each open and close.
    pub(crate) fn of_lockers_only(mut self) -> Self {
        self.lists_files = false;
        self
    }

    pub(crate) fn flags(&self) -> CrashFlags {
        self.flags
    }

    pub(crate) fn flag_writer(&self) -> io::Result<FlagWriter> {
        Ok(FlagWriter {
            file: self.file.try_clone()?,
            flags: self.flags,
        })
    }

    pub(super) fn set_session(&mut self, session: u64) {
        if session != 0 && std::mem::replace(&mut self.session, session) != session {
            write_word(&self.file, 0, session);
        }
    }

    /// Closes the open files, gives each its next generation, and makes the session an orphan.
    pub(crate) fn note_crash(&mut self) {
        if self.session != 0 {
            self.update(ORPHAN + self.session, |_| 2);
        }
        for key in Vec::from_iter(self.slots.range(..PROGRAM).map(|it| *it.0)) {
            // Adding the open bit to itself carries into the generation.
            self.update(key, |state| {
                if key < LOCKER {
                    state + (state & OPEN)
                } else {
                    state | INHERITED
                }
            });
        }
    }

    /// The generations that are not 0.
    pub(crate) fn generations(&self) -> BTreeMap<InodeId, u64> {
        let files = self
            .slots
            .range(..LOCKER)
            .map(|(&inode, slot)| (InodeId(inode), slot.state >> 1));
        files.filter(|it| it.1 > 0).collect()
    }

    pub(super) fn set_open(&mut self, inode: InodeId, is_open: bool) {
        if self.lists_files {
            self.update(inode.0, |state| state & !OPEN | u64::from(is_open));
        }
    }

    pub(crate) fn add_locker(
        &mut self,
        handle: u64,
        inode: InodeId,
        [requester, opener]: [u32; 2],
    ) {
        let flags = if requester != 0 { OPEN | VISIBLE } else { OPEN };
        self.update(LOCKER + handle, |_| inode.0 << 3 | flags);
        let processes = u64::from(requester) << 32 | u64::from(opener) << 8;
        self.update(PROGRAM + handle, |_| processes | PRESENT);
    }

    /// Records that a handle's locks are to be released.
    pub(crate) fn release_locker(&mut self, handle: u64) {
        self.update(LOCKER + handle, |state| state & !OPEN);
    }

    pub(crate) fn remove_locker(&mut self, handle: u64) {
        self.update(LOCKER + handle, |_| 0);
        self.update(PROGRAM + handle, |_| 0);
    }

    /// Those from before a crash.
    pub(crate) fn inherited_lockers(&self) -> Vec<Locker> {
        self.lockers_with(INHERITED)
    }

    /// Those whose files are open.
    pub(crate) fn lockers(&self) -> Vec<Locker> {
        self.lockers_with(OPEN)
    }

    fn lockers_with(&self, flag: u64) -> Vec<Locker> {
        let slots = self
            .slots
            .range(LOCKER..PROGRAM)
            .filter(|it| it.1.state & flag != 0);
        slots
            .map(|(key, Slot { state, .. })| {
                let handle = key - LOCKER;
                let program = self.slots.get(&(PROGRAM + handle)).map(|it| it.state);
                Locker {
                    handle,
                    inode: InodeId(state >> 3),
                    is_open: state & OPEN != 0,
                    is_visible: state & VISIBLE != 0,
                    processes: program.map(|it| [(it >> 32) as u32, it as u32 >> 8]),
                    is_lost: program.is_some_and(|it| it & LOST != 0),
                }
            })
            .collect()
    }

    /// The sessions of crashed processes that may still exist.
    pub(crate) fn orphans(&self) -> Vec<u64> {
        self.slots.range(ORPHAN..).map(|it| it.0 - ORPHAN).collect()
    }

    /// Forgets a session that has ended. The inherited lockers that are still open have lost their
    /// locks, and stay until the kernel releases them. The others go with the last orphan.
    pub(crate) fn remove_orphan(&mut self, session: u64) {
        self.update(ORPHAN + session, |_| 0);
        for locker in self.inherited_lockers() {
            if locker.is_open && locker.processes.is_some() {
                self.update(PROGRAM + locker.handle, |state| state | LOST);
            } else if self.orphans().is_empty() {
                self.remove_locker(locker.handle);
            }
        }
    }

    /// Changes a slot. A missing one has the state 0.
    fn update(&mut self, key: u64, change: impl FnOnce(u64) -> u64) {
        let old = self.slots.get(&key).copied();
        let before = old.map_or(0, |it| it.state);
        let state = change(before);
        if state == before {
            return;
        }
        let index = old
            .map(|it| it.index)
            .or_else(|| self.free.pop())
            .unwrap_or(self.slots.len() as u64 + 1);
        if state == 0 {
            self.slots.remove(&key);
            self.free.push(index);
        } else {
            self.slots.insert(key, Slot { index, state });
        }
        write(&self.file, index, [if state == 0 { 0 } else { key }, state]);
    }
}

fn write(file: &File, index: u64, words: [u64; 2]) {
    if let Err(error) = file.write_all_at(
        words.map(u64::to_ne_bytes).as_flattened(),
        index * SLOT_BYTES,
    ) {
        tracing::error!(%error, "cannot update the list of open files");
    }
}

/// Keeps the [`CrashFlags`] up to date.
#[derive(Debug)]
pub(crate) struct FlagWriter {
    file: File,
    flags: CrashFlags,
}

impl FlagWriter {
    pub(crate) fn get(&self) -> CrashFlags {
        self.flags
    }

    pub(crate) fn set(&mut self, flags: CrashFlags) {
        if std::mem::replace(&mut self.flags, flags) != flags {
            write_word(
                &self.file,
                8,
                u64::from(flags.needed_journal.map_or(0, NonZeroU32::get)) << 1
                    | u64::from(flags.has_loss),
            );
        }
    }
}

fn write_word(file: &File, offset: u64, word: u64) {
    if let Err(error) = file.write_all_at(&word.to_ne_bytes(), offset) {
        tracing::error!(%error, "cannot update the state for the holder");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn generations_count_the_crashes_at_which_a_file_was_open() {
        for seed in 0..50u64 {
            let file = crate::link::store(&()).unwrap();
            let read = || OpenList::read(file.try_clone().unwrap()).unwrap();
            let (mut list, mut open, mut expected) = (read(), BTreeSet::new(), BTreeMap::new());
            list.set_session(seed);
            for step in 0..300 {
                let random = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step));
                let inode = InodeId(1 + (random >> 32) % 20);
                match random % 64 {
                    0 => {
                        list = read();
                        list.note_crash();
                        for inode in std::mem::take(&mut open) {
                            *expected.entry(inode).or_default() += 1;
                        }
                    }
                    1..4 => list = read(),
                    _ => list.set_open(inode, !open.remove(&inode) && open.insert(inode)),
                }
                assert_eq!(read().generations(), expected, "seed {seed}");
            }
            assert_eq!(read().session, seed);
            assert!(file.metadata().unwrap().len() <= 22 * SLOT_BYTES);
        }
    }
}
