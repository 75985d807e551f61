//! Rewrites runs of small adjacent extents as large ones, so that the file reads faster.
//!
//! Each run is read, written anew with a sync, and committed only if the file still has the version
//! that it had at the start. One run is in memory at a time.

use std::ops::Range;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Location};
use cairn_protocol::messages::operation::{Commit, CommitPlace, OperationKind};

use super::FileSystem;
use crate::error::Result;
use crate::read::extents::PAGE_EXTENTS_MAX;
use crate::read::fragments::{RUN_BYTES_MAX, extents, runs};
use crate::read::reader::Reader;

impl FileSystem {
    /// Rewrites the fragmented ranges of a file, and returns whether it rewrote any. Content,
    /// holes, attributes and version stay as they are. Needs read and write permission.
    ///
    /// From feature level 16 the leader does this by itself, for any file that is read.
    ///
    /// It stops without an error if the file changes, or the copy would cost space. It fails with `NotSupported` below
    /// feature level 3, but only after it has copied one run: callers should check the level first.
    /// If the future is dropped, the current run is rewritten wholly or not at all.
    #[doc(hidden)]
    pub async fn defragment(&self, inode: InodeId) -> Result<bool> {
        let reader = self.open(inode).await?;
        let file = reader.attributes();
        let bytes_max = RUN_BYTES_MAX.min(self.core().config.in_flight_bytes_max as u64);
        let (mut offset, mut has_rewritten) = (0, false);
        while offset < file.size {
            let page = reader.fetch_page(offset, PAGE_EXTENTS_MAX).await?;
            if page.attributes.version != file.version {
                break;
            }
            for run in runs(extents(&page), bytes_max) {
                if !self.rewrite(&reader, &file, run).await? {
                    return Ok(has_rewritten);
                }
                has_rewritten = true;
            }
            offset = page.range.end;
        }
        Ok(has_rewritten)
    }

    /// Returns false if the file has changed, or the namenode does not know the copy to be synced.
    async fn rewrite(&self, reader: &Reader, file: &Attributes, run: Range<u64>) -> Result<bool> {
        let length = (run.end - run.start) as usize;
        // If these bytes are of a later version, the commit fails.
        let bytes = reader.read_at(run.start, length).await?;
        if bytes.len() != length {
            return Ok(false);
        }
        let commit = |extents| {
            OperationKind::Commit(Commit {
                location: Location::inode(reader.inode()),
                extents,
                place: CommitPlace::Rewrite as i32,
                if_version: file.version,
                ..Commit::default()
            })
        };
        let synced = (run.start, &bytes, true);
        let committed =
            self.context
                .append_and_commit(reader.subject(), file.replication, synced, commit);
        match committed.await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == ErrorCode::PreconditionFailed => Ok(false),
            Err(error) => Err(error),
        }
    }
}
