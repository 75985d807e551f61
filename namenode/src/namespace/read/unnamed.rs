//! The files that have no name, but that clients keep open: deleted ones, and uploads.
//!
//! Files in the trash are left out, because they count there.

use std::collections::BTreeSet;

use cairn_protocol::ids::{InodeId, SessionId};

use crate::store::{CLAIMS, Read, StoreError, inode};

/// The files that one sum examines. Any others count as live.
const FILES_MAX: usize = 4096;

/// The bytes of all such files. Blocks.
pub(crate) fn total_bytes(read: &impl Read) -> Result<u64, StoreError> {
    let mut files = BTreeSet::new();
    CLAIMS.scan_all(read, &mut |file| {
        files.insert(file);
        files.len() < FILES_MAX
    })?;
    sum(read, files)
}

/// The bytes of those that one session keeps. Blocks.
pub(crate) fn bytes_of(read: &impl Read, session: SessionId) -> Result<u64, StoreError> {
    sum(read, CLAIMS.page(read, session, InodeId(0), FILES_MAX)?)
}

fn sum(read: &impl Read, files: impl IntoIterator<Item = InodeId>) -> Result<u64, StoreError> {
    files.into_iter().try_fold(0, |sum, file| {
        let record = inode::get(read, file)?.filter(|it| it.trash_entry == 0);
        Ok(sum + record.map_or(0, |it| it.allocated))
    })
}
