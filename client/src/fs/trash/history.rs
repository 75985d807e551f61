//! The deletions below a path, including those that were restored or purged since.

use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::trash::{
    Fate, ListTrashReply, ListTrashRequest, TrashDetails, TrashEntry,
};

use super::{FileSystem, SWEEP_POLL};
use crate::error::Result;

/// One deleted or replaced name.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) entry: TrashEntry,
    pub(super) details: TrashDetails,
}

impl Record {
    pub(super) fn fate(&self) -> Fate {
        self.details.fate()
    }

    pub(super) fn inode(&self) -> u64 {
        self.entry.attributes.inode
    }

    pub(super) fn is_directory(&self) -> bool {
        self.entry.attributes.kind() == InodeKind::Directory
    }

    /// When the program deleted the name, on the clock that gave the inode its times.
    pub(super) fn end_ns(&self) -> u64 {
        self.entry.deleted_ns.saturating_sub(self.details.delay_ns)
    }

    pub(super) fn lifetime_ns(&self) -> u64 {
        self.end_ns().saturating_sub(self.entry.attributes.btime_ns)
    }
}

#[derive(Default)]
pub(super) struct History {
    pub(super) records: Vec<Record>,
    /// The latest deletion whose entry has expired.
    pub(super) expired_ns: u64,
}

impl FileSystem {
    /// The records at and below a path, and those of the directories above it.
    pub(super) async fn trash_history(&self, path: &[u8], flushes_mounts: bool) -> Result<History> {
        let (mut history, mut cursor) = (History::default(), 0);
        loop {
            let request = ListTrashRequest {
                cursor,
                complete: true,
                with_tombstones: true,
                flushes_mounts: flushes_mounts && cursor == 0,
                ..ListTrashRequest::default()
            };
            let mut page: ListTrashReply = self.request_trash(path, request).await?;
            page.details
                .resize(page.entries.len(), TrashDetails::default());
            let pairs = page.entries.into_iter().zip(page.details);
            history
                .records
                .extend(pairs.map(|(entry, details)| Record { entry, details }));
            history.expired_ns = page.expired_ns;
            let Some(next) = page.next else {
                return Ok(history);
            };
            if page.is_waiting {
                tokio::time::sleep(SWEEP_POLL).await;
            }
            cursor = next;
        }
    }
}

pub(super) fn depth(path: &[u8]) -> usize {
    path.split(|&byte| byte == b'/')
        .filter(|name| !name.is_empty())
        .count()
}

pub(super) fn name(path: &[u8]) -> &[u8] {
    path.rsplit(|&byte| byte == b'/').next().unwrap_or_default()
}
