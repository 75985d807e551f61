//! Finds the shared state of an open inode. There is at most one: with two, bytes still in flight
//! from an earlier open could overwrite those of a later one.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;

use super::OpenFile;
use super::inode::OpenInode;
use crate::mutex::lock;
use crate::write::context::WriteContext;

/// States of inodes with an open file, or with bytes that are still to be written. Locked for
/// look-ups alone.
#[derive(Default)]
pub(crate) struct OpenFiles(Mutex<BTreeMap<InodeId, Weak<OpenInode>>>);

impl OpenFiles {
    /// Opens the regular file that has these attributes. Sends nothing.
    pub(crate) fn open(
        self: &Arc<Self>,
        context: &WriteContext,
        attributes: &Attributes,
    ) -> OpenFile {
        let make = || OpenInode::new(context, self.clone(), attributes);
        let file = OpenFile::new(self.find_or(InodeId(attributes.inode), make));
        file.observe(attributes);
        file
    }

    /// Opens an inode again if it still has state here.
    pub(crate) fn reopen(&self, inode: InodeId) -> Option<OpenFile> {
        self.find(inode).map(OpenFile::new)
    }

    pub(crate) fn is_dirty(&self, inode: InodeId) -> bool {
        self.find(inode)
            .is_some_and(|inner| lock(&inner.state).is_dirty())
    }

    /// Makes clean files return their chunks now instead of after a pause.
    pub(crate) fn end_streams(&self) {
        let files: Vec<_> = lock(&self.0).values().filter_map(Weak::upgrade).collect();
        for file in files.iter().filter(|file| lock(&file.state).running) {
            file.ends_stream.store(true, Ordering::Relaxed);
            file.wake.notify_one();
        }
    }

    fn find(&self, inode: InodeId) -> Option<Arc<OpenInode>> {
        lock(&self.0).get(&inode).and_then(Weak::upgrade)
    }

    fn find_or(&self, inode: InodeId, make: impl FnOnce() -> OpenInode) -> Arc<OpenInode> {
        let mut files = lock(&self.0);
        if let Some(known) = files.get(&inode).and_then(Weak::upgrade) {
            return known;
        }
        let created = Arc::new(make());
        files.insert(inode, Arc::downgrade(&created));
        created
    }

    /// Removes the entry of a dropped state, unless a new state has replaced it.
    pub(super) fn forget(&self, inode: InodeId) {
        let mut files = lock(&self.0);
        if files
            .get(&inode)
            .is_some_and(|known| known.strong_count() == 0)
        {
            files.remove(&inode);
        }
    }
}
