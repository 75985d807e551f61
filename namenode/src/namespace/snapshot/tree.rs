//! Whether an inode of a view lies in the snapshot's tree. A view covers the whole namespace, but only the records of that tree are
//! safe from pruning, so nothing else may be read.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::snapshot::{DIRECTORY_SLOT, in_slot, slot};

use crate::namespace::{inode, links};
use crate::store::{self, Read, StoreError};

/// Answers for inodes of any snapshot, and remembers the directories that it has passed.
pub(in crate::namespace) struct Trees<'a, R> {
    /// A reader that shows snapshots.
    read: &'a R,
    directories: BTreeMap<InodeId, bool>,
    /// How many inodes it has read.
    pub lookups: usize,
}

impl<'a, R: Read> Trees<'a, R> {
    pub fn new(read: &'a R) -> Self {
        Self {
            read,
            directories: BTreeMap::new(),
            lookups: 0,
        }
    }

    /// `id` has the slot of a snapshot. This follows every name of the inode.
    pub fn contains(&mut self, id: InodeId) -> Result<bool, StoreError> {
        if let Some(&known) = self.directories.get(&id) {
            return Ok(known);
        }
        self.lookups += 1;
        let Some(record) = store::inode::get(self.read, id)?.filter(|it| it.nlink > 0) else {
            return Ok(false);
        };
        if inode::is_directory(&record) {
            return self.contains_directory(id);
        }
        if !links::is_linked(&record) {
            return self.contains_directory(InodeId(record.parent));
        }
        let (read, mut found) = (self.read, false);
        store::link::scan(read, id, &mut |directory, _| {
            found |= self.contains_directory(InodeId(in_slot(directory.0, slot(id.0))))?;
            Ok(true)
        })?;
        Ok(found)
    }

    fn contains_directory(&mut self, mut id: InodeId) -> Result<bool, StoreError> {
        let mut passed = Vec::new();
        let inside = loop {
            if slot(id.0) == DIRECTORY_SLOT {
                break true;
            }
            if let Some(&known) = self.directories.get(&id) {
                break known;
            }
            // This also ends the walk if damaged records form a cycle.
            self.directories.insert(id, false);
            passed.push(id);
            self.lookups += 1;
            match store::inode::get(self.read, id)? {
                Some(record) if record.nlink > 0 => id = InodeId(record.parent),
                _ => break false,
            }
        };
        self.directories
            .extend(passed.into_iter().map(|id| (id, inside)));
        Ok(inside)
    }

    /// Every directory at or above an inode that was found inside its snapshot.
    pub fn directories_inside(&self) -> impl Iterator<Item = InodeId> {
        let inside = self.directories.iter().filter(|(_, inside)| **inside);
        inside.map(|(id, _)| *id)
    }
}
