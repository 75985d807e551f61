//! Lists the open files in a memory file that the holder keeps, for the successor after a crash.
//!
//! The file consists of 16-byte slots in native byte order. One `pwrite` changes one slot.
//!
//! ```text
//! slot 0:  session: u64         | has unflushed changes: u64
//! others:  inode: u64, 0 = free | generation << 1 | is open: u64
//! ```
//!
//! An inode's generation counts the crashes at which it was open. Once that is not 0, its slot
//! stays, because the kernel must keep seeing the same generation.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use cairn_protocol::ids::InodeId;

use crate::link::contents;

const SLOT_BYTES: u64 = 16;

#[derive(Clone, Copy, Debug)]
struct Slot {
    index: u64,
    generation: u64,
    is_open: bool,
}

/// Only the process that serves the mount writes to it.
#[derive(Debug)]
pub(crate) struct Journal {
    file: File,
    session: u64,
    has_unflushed: bool,
    slots: HashMap<InodeId, Slot>,
    free: Vec<u64>,
}

impl Journal {
    pub(crate) fn read(file: File) -> io::Result<Self> {
        let words: Vec<_> = contents(&file)?
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u64::from_ne_bytes)
            .collect();
        let (mut slots, mut free) = (HashMap::new(), Vec::new());
        for (index, &[inode, state]) in (0..).zip(words.as_chunks().0).skip(1) {
            if inode == 0 {
                free.push(index);
            } else {
                slots.insert(
                    InodeId(inode),
                    Slot {
                        index,
                        generation: state >> 1,
                        is_open: state & 1 != 0,
                    },
                );
            }
        }
        Ok(Self {
            file,
            session: words.first().copied().unwrap_or(0),
            has_unflushed: words.get(1).is_some_and(|&it| it != 0),
            slots,
            free,
        })
    }

    pub(crate) fn session(&self) -> u64 {
        self.session
    }

    pub(crate) fn has_unflushed(&self) -> bool {
        self.has_unflushed
    }

    pub(crate) fn unflushed_flag(&self) -> io::Result<UnflushedFlag> {
        Ok(UnflushedFlag {
            file: self.file.try_clone()?,
            is_set: self.has_unflushed,
        })
    }

    pub(super) fn set_session(&mut self, session: u64) {
        if session != 0 && std::mem::replace(&mut self.session, session) != session {
            write_word(&self.file, 0, session);
        }
    }

    /// Closes the open files and gives each its next generation.
    pub(crate) fn note_crash(&mut self) {
        for (inode, slot) in self.slots.iter_mut().filter(|(_, slot)| slot.is_open) {
            (slot.generation, slot.is_open) = (slot.generation + 1, false);
            write(&self.file, slot.index, [inode.0, slot.generation << 1]);
        }
    }

    /// The generations that are not 0.
    pub(crate) fn generations(&self) -> BTreeMap<InodeId, u64> {
        let renewed = self.slots.iter().filter(|(_, slot)| slot.generation > 0);
        renewed
            .map(|(&inode, slot)| (inode, slot.generation))
            .collect()
    }

    pub(super) fn set_open(&mut self, inode: InodeId, is_open: bool) {
        let end = self.slots.len() as u64 + 1;
        let slot = self.slots.entry(inode).or_insert_with(|| Slot {
            index: self.free.pop().unwrap_or(end),
            generation: 0,
            is_open,
        });
        slot.is_open = is_open;
        let (index, state) = (slot.index, slot.generation << 1 | u64::from(is_open));
        if state == 0 {
            self.slots.remove(&inode);
            self.free.push(index);
        }
        write(
            &self.file,
            index,
            [if state == 0 { 0 } else { inode.0 }, state],
        );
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

/// Whether a crash would lose changes or errors that no open file stands for.
#[derive(Debug)]
pub(crate) struct UnflushedFlag {
    file: File,
    is_set: bool,
}

impl UnflushedFlag {
    pub(crate) fn set(&mut self, is_set: bool) {
        if std::mem::replace(&mut self.is_set, is_set) != is_set {
            write_word(&self.file, 8, is_set.into());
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
            let read = || Journal::read(file.try_clone().unwrap()).unwrap();
            let (mut journal, mut open, mut expected) = (read(), BTreeSet::new(), BTreeMap::new());
            journal.set_session(seed);
            for step in 0..300 {
                let random = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, step));
                let inode = InodeId(1 + (random >> 32) % 20);
                match random % 64 {
                    0 => {
                        journal = read();
                        journal.note_crash();
                        for inode in std::mem::take(&mut open) {
                            *expected.entry(inode).or_default() += 1;
                        }
                    }
                    1..4 => journal = read(),
                    _ => journal.set_open(inode, !open.remove(&inode) && open.insert(inode)),
                }
                assert_eq!(read().generations(), expected, "seed {seed}");
            }
            assert_eq!(read().session(), seed);
            assert!(file.metadata().unwrap().len() <= 21 * SLOT_BYTES);
        }
    }
}
