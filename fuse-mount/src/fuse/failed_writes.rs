//! Recognises the truncation with which the kernel may follow a failed direct write.
//!
//! If such a write would have extended the file, the kernel truncates the file to its cached size
//! (`fuse_direct_IO` in Linux's `fs/fuse/file.c`), which would cut off what other clients have
//! written. That request equals the one for `ftruncate`. But the kernel holds the inode's lock from
//! the write until the truncation, so only the next resize through that handle can be one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use fuser::{FileHandle, RequestId};

use crate::record::FailedWriteRecord;

/// One request of a write. The kernel numbers those of one write by ascending offsets, and threads
/// receive them in any order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece {
    pub(super) request: RequestId,
    pub(super) handle: FileHandle,
    pub(super) offset: u64,
    /// Without `O_DIRECT`, only an asynchronous append can be followed by that truncation.
    pub(super) has_o_direct: bool,
}

/// The latest failed piece of each open file. The lock is held briefly.
#[derive(Debug, Default)]
pub(super) struct FailedWrites(Mutex<BTreeMap<InodeId, Piece>>);

impl FailedWrites {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, Piece>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the failures, for a successor.
    pub(super) fn export(&self) -> Vec<FailedWriteRecord> {
        let record = |(inode, piece): (&InodeId, &Piece)| FailedWriteRecord {
            inode: inode.0,
            request: piece.request.0,
            handle: piece.handle.0,
            offset: piece.offset,
            has_o_direct: piece.has_o_direct,
        };
        self.lock().iter().map(record).collect()
    }

    pub(super) fn import(&self, records: &[FailedWriteRecord]) {
        for it in records {
            let piece = Piece {
                request: RequestId(it.request),
                handle: FileHandle(it.handle),
                offset: it.offset,
                has_o_direct: it.has_o_direct,
            };
            self.note(InodeId(it.inode), piece);
        }
    }

    /// Forgets a failure if this piece shows that the failed write has returned.
    pub(super) fn begin(&self, inode: InodeId, piece: Piece) {
        let mut files = self.lock();
        if files
            .get(&inode)
            .is_some_and(|failed| failed.request < piece.request && piece.offset <= failed.offset)
        {
            files.remove(&inode);
        }
    }

    pub(super) fn note(&self, inode: InodeId, piece: Piece) {
        let mut files = self.lock();
        let latest = files.entry(inode).or_insert(piece);
        if latest.request < piece.request {
            *latest = piece;
        }
    }

    /// Returns the failed piece, once, if the kernel itself may send the next resize through this
    /// handle.
    pub(super) fn take(&self, inode: InodeId, handle: FileHandle) -> Option<Piece> {
        let mut files = self.lock();
        files.get(&inode).filter(|it| it.handle == handle)?;
        files.remove(&inode)
    }
}

#[cfg(test)]
mod tests {
    use super::{FailedWrites, FileHandle, InodeId, Piece, RequestId};

    const FILE: InodeId = InodeId(2);
    const HANDLE: FileHandle = FileHandle(6);

    fn piece(request: u64, offset: u64) -> Piece {
        Piece {
            request: RequestId(request),
            handle: HANDLE,
            offset,
            has_o_direct: true,
        }
    }

    #[test]
    fn a_failure_outlasts_the_other_pieces_of_its_write_but_not_a_retry() {
        let failed = FailedWrites::default();
        failed.note(FILE, piece(11, 100));
        failed.begin(FILE, piece(10, 0));
        failed.begin(FILE, piece(12, 200));
        assert!(failed.take(FILE, FileHandle(7)).is_none());
        assert!(failed.take(FILE, HANDLE).is_some() && failed.take(FILE, HANDLE).is_none());
        failed.note(FILE, piece(13, 100));
        failed.begin(FILE, piece(14, 100));
        assert!(failed.take(FILE, HANDLE).is_none());
    }

    #[test]
    fn a_successor_knows_the_failures_of_its_predecessor() {
        let (failed, successor) = (FailedWrites::default(), FailedWrites::default());
        failed.note(FILE, piece(11, 100));
        successor.import(&failed.export());
        successor.begin(FILE, piece(12, 200));
        assert!(
            successor
                .take(FILE, HANDLE)
                .is_some_and(|it| it.has_o_direct)
        );
    }

    #[test]
    fn the_late_failure_of_an_earlier_write_does_not_hide_a_later_one() {
        let failed = FailedWrites::default();
        failed.note(FILE, piece(11, 100));
        failed.note(FILE, piece(5, 900));
        failed.begin(FILE, piece(12, 200));
        assert!(failed.take(FILE, HANDLE).is_some());
    }
}
