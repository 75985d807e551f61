//! The deletions below a path, including those that were restored or purged since.

use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::trash::{Fate, ListTrashRequest, TrashDetails, TrashEntry};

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

    fn run_begin_ns(&self) -> u64 {
        match self.details.run_ns {
            0 => self.entry.deleted_ns,
            run_ns => run_ns,
        }
    }

    pub(super) fn lifetime_ns(&self) -> u64 {
        self.end_ns().saturating_sub(self.entry.attributes.btime_ns)
    }
}

/// A history starts this much earlier than asked, to include the runs that were under way.
const RUN_MARGIN_NS: u64 = 600 * 1_000_000_000;

#[derive(Default)]
pub(super) struct History {
    pub(super) records: Vec<Record>,
    /// The latest deletion whose entry has expired.
    pub(super) expired_ns: u64,
}

impl FileSystem {
    /// The records at and below a path, and those of the directories above it.
    pub(super) async fn trash_history(&self, path: &[u8], flushes_mounts: bool) -> Result<History> {
        self.read_history(path, flushes_mounts, 0).await
    }

    /// As much of the history as a restore of the deletions since `since_ns` depends on.
    pub(super) async fn trash_history_since(
        &self,
        path: &[u8],
        flushes_mounts: bool,
        since_ns: u64,
    ) -> Result<History> {
        let start_ns = since_ns.saturating_sub(RUN_MARGIN_NS);
        let history = self.read_history(path, flushes_mounts, start_ns).await?;
        // A run is judged as a whole, and older records explain why nothing matches.
        let recent = history
            .records
            .iter()
            .filter(|it| it.entry.deleted_ns >= since_ns);
        let begin_ns = recent.map(Record::run_begin_ns).min().unwrap_or(0);
        if begin_ns >= start_ns {
            return Ok(history);
        }
        self.read_history(path, false, begin_ns.saturating_sub(RUN_MARGIN_NS))
            .await
    }

    async fn read_history(
        &self,
        path: &[u8],
        flushes_mounts: bool,
        since_ns: u64,
    ) -> Result<History> {
        let (mut history, mut cursor) = (History::default(), 0);
        loop {
            let request = ListTrashRequest {
                cursor,
                since_ns,
                complete: true,
                with_tombstones: true,
                flushes_mounts: flushes_mounts && cursor == 0,
                ..ListTrashRequest::default()
            };
            let page = self.request_trash(path, request).await?;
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
