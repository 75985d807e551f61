//! Counts the opens of each inode. Keep-alives report these inodes, so that they do not expire.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use cairn_protocol::messages::expiry::OPEN_FILES_MAX;

use crate::mutex::lock;

#[derive(Clone, Debug, Default)]
pub(crate) struct FilePins(Arc<Mutex<BTreeMap<u64, usize>>>);

/// Its inode counts as open until it is dropped.
pub(crate) struct FilePin(FilePins, u64);

impl FilePins {
    pub(crate) fn pin(&self, inode: u64) -> FilePin {
        *lock(&self.0).entry(inode).or_default() += 1;
        FilePin(self.clone(), inode)
    }

    pub(super) fn inodes(&self) -> Vec<u64> {
        lock(&self.0).keys().take(OPEN_FILES_MAX).copied().collect()
    }
}

impl Drop for FilePin {
    fn drop(&mut self) {
        let Self(pins, inode) = self;
        let mut counts = lock(&pins.0);
        if let Some(count @ 2..) = counts.remove(inode) {
            counts.insert(*inode, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FilePins;

    #[test]
    fn a_file_is_reported_until_its_last_pin_is_dropped() {
        let pins = FilePins::default();
        let [first, second, _other] = [7, 7, 8].map(|inode| pins.pin(inode));
        drop(first);
        assert_eq!(pins.inodes(), [7, 8]);
        drop(second);
        assert_eq!(pins.inodes(), [8]);
    }
}
