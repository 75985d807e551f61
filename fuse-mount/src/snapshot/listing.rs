//! Lists the directories of a snapshot, with one page in memory for each open one.

use std::sync::atomic::Ordering;

use cairn_client::{Error, ErrorCode, Subject};
use futures::future::try_join_all;

use super::backup::{BackupFiles, MOVED};
use super::{Entry, Page, SnapshotFs, lock};
use crate::errno::Outcome;

/// Each moved inode costs a request.
const MOVED_PER_PAGE: usize = 64;

/// The page of a directory that a handle has read last.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    page: Page,
    /// The index of its first entry in the directory.
    first: usize,
    /// The name after which the next page begins; `None` after the last page.
    next: Option<Vec<u8>>,
}

/// A listing has no attributes for a client that is no longer the superuser's.
fn denied() -> Error {
    Error::Refused {
        subject: Subject::Cluster,
        failure: ErrorCode::PermissionDenied.into(),
    }
}

impl SnapshotFs {
    pub(crate) fn open_directory(&self) -> u64 {
        self.last_handle.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn close_directory(&self, handle: u64) {
        lock(&self.cursors).remove(&handle);
    }

    /// The page with the directory's entry at `index`, and that entry's index in the page.
    pub(crate) async fn list(
        &self,
        number: u64,
        handle: u64,
        index: usize,
    ) -> Outcome<(Page, usize)> {
        self.check_not_doomed()?;
        let known = lock(&self.cursors).get(&handle).cloned();
        let mut cursor = match known.filter(|it| it.first <= index) {
            Some(cursor) => cursor,
            None => self.fetch(number, 0, Vec::new()).await?,
        };
        while let end = cursor.first + cursor.page.len()
            && index >= end
            && let Some(after) = cursor.next.take()
        {
            cursor = self.fetch(number, end, after).await?;
        }
        let found = (cursor.page.clone(), index - cursor.first);
        lock(&self.cursors).insert(handle, cursor);
        Ok(found)
    }

    async fn fetch(&self, number: u64, first: usize, after: Vec<u8>) -> Outcome<Cursor> {
        if let Some(backup) = self.backup.as_ref().filter(|_| number == MOVED) {
            return self.fetch_moved(backup, first, &after).await;
        }
        let mut entries = match after.is_empty() {
            true => self.added_entries(number),
            false => Vec::new(),
        };
        let marked = self.check(
            number,
            self.client.list_marked(self.inode(number), after).await,
        )?;
        let listed = marked.listing.entries;
        let next = listed
            .last()
            .filter(|_| marked.listing.more)
            .map(|it| it.name.clone());
        for (entry, may_have_xattrs) in listed.into_iter().zip(marked.has_xattrs) {
            let attributes = self.check(number, entry.attributes.ok_or_else(denied))?;
            if !self.is_hidden(number, &entry.name, &attributes) {
                entries.push(Entry {
                    name: entry.name,
                    attributes,
                    may_have_xattrs,
                });
            }
        }
        Ok(Cursor {
            page: self.remember(entries),
            first,
            next,
        })
    }

    async fn fetch_moved(
        &self,
        backup: &BackupFiles,
        first: usize,
        after: &[u8],
    ) -> Outcome<Cursor> {
        let inodes = backup.moved_after(after).take(MOVED_PER_PAGE);
        let entries =
            try_join_all(inodes.map(|it| self.describe(it, it.to_string().into()))).await?;
        Ok(Cursor {
            next: entries.last().map(|it| it.name.clone()),
            page: self.remember(entries),
            first,
        })
    }
}
