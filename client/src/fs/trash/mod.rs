//! The trash: lists, restores and purges deleted names.

mod history;
mod restore;
mod selection;

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_protocol::Method;
use cairn_protocol::limits::PURGE_ENTRIES_MAX;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::messages::trash::{
    DeletionOrigin, ListTrashRequest, PurgeTrash, RestoreTrash, SetTrashExempt, TrashEntry,
    TrashPage,
};

use super::FileSystem;
use crate::error::Result;
use crate::path::Place;
use history::depth;
pub use restore::{TrashRestoreOptions, TrashRestoreReport};
pub use selection::TrashFilter;

/// Between two requests while a removed tree is being swept.
const SWEEP_POLL: Duration = Duration::from_millis(100);

impl FileSystem {
    /// The same file system, whose `unlink`, `rmdir`, `remove_tree`, `rename` and `link_with` delete
    /// for good.
    pub fn skipping_trash(&self) -> Self {
        let mut fs = self.clone();
        fs.context.mutation_options().skips_trash = true;
        fs
    }

    /// The same file system, whose deletions a restore from the trash undoes together, however far
    /// apart they are.
    pub fn as_one_deletion(&self) -> Self {
        self.deleting_from(DeletionOrigin {
            run_ns: self.past_cluster_time_ms() * 1_000_000,
            ..DeletionOrigin::plain()
        })
    }

    /// Turns the trash off (true) or on again for a directory and everything below it.
    pub async fn set_trash_exempt(&self, place: impl Into<Place>, exempt: bool) -> Result<()> {
        let (location, subject) = place.into().resolve()?;
        let set = OperationKind::SetTrashExempt(SetTrashExempt { location, exempt });
        self.context.change(&subject, set).await.map(drop)
    }

    /// One page of the caller's entries at and below an absolute path, from `cursor` (0 at first).
    /// [`ListTrashRequest::complete`] explains `complete`. Cancel-safe.
    pub async fn trash_page(
        &self,
        path: impl AsRef<[u8]>,
        cursor: u64,
        complete: bool,
    ) -> Result<TrashPage> {
        let request = ListTrashRequest {
            cursor,
            complete,
            ..ListTrashRequest::default()
        };
        self.request_trash(path.as_ref(), request).await
    }

    /// One page of the caller's entries at and below a path whose names contain `text` in any case,
    /// newest first. Cancel-safe.
    pub async fn search_trash(
        &self,
        path: impl AsRef<[u8]>,
        text: &str,
        cursor: u64,
    ) -> Result<TrashPage> {
        let request = ListTrashRequest {
            cursor,
            name: text.to_lowercase(),
            ..ListTrashRequest::default()
        };
        self.request_trash(path.as_ref(), request).await
    }

    async fn request_trash(&self, path: &[u8], request: ListTrashRequest) -> Result<TrashPage> {
        let (location, subject) = Place::from(path).resolve()?;
        if request.cursor == 0 {
            // Makes a mount that has one of the directories on the path flush its deletions. The
            // path need not exist.
            let _ = self.stat_link(path).await;
        }
        let request = ListTrashRequest {
            caller: self.asker(),
            path: location.path,
            ..request
        };
        let page = self.ask(Method::ListTrash, &request).await;
        page.map_err(|error| error.about(subject))
    }

    /// All pages of [`FileSystem::trash_page`] as one. Takes memory for every entry. Cancel-safe.
    pub async fn list_trash(&self, path: impl AsRef<[u8]>, complete: bool) -> Result<TrashPage> {
        self.list_trash_matching(path, complete, TrashFilter::default())
            .await
    }

    /// The entries of [`FileSystem::list_trash`] that match a filter. With an id or a time, the
    /// namenode scans only that part of the trash. Cancel-safe.
    pub async fn list_trash_matching(
        &self,
        path: impl AsRef<[u8]>,
        complete: bool,
        filter: TrashFilter,
    ) -> Result<TrashPage> {
        let (mut entries, mut cursor) = (Vec::new(), filter.id.unwrap_or(0));
        loop {
            let request = ListTrashRequest {
                cursor,
                complete,
                since_ns: filter.since_ns.unwrap_or(0),
                ..ListTrashRequest::default()
            };
            let mut page = self.request_trash(path.as_ref(), request).await?;
            entries.extend(page.entries.drain(..).filter(|it| filter.matches(it)));
            if filter.id.is_some() && page.next != filter.id {
                (page.next, page.is_waiting) = (None, false);
            }
            let Some(next) = page.next else {
                page.details.clear();
                return Ok(TrashPage { entries, ..page });
            };
            if page.is_waiting {
                tokio::time::sleep(SWEEP_POLL).await;
            }
            cursor = next;
        }
    }

    /// Restores one entry under a free name. A directory comes back empty.
    pub async fn restore_trash_entry(
        &self,
        entry: u64,
        place: impl Into<Place>,
    ) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let restore = OperationKind::RestoreTrash(RestoreTrash { entry, location });
        Ok(self.context.change(&subject, restore).await?.attributes)
    }

    /// Deletes the caller's entries at and below `path` that match the filter for good, each with
    /// everything below it. A directory that another user deleted stays while it holds entries of
    /// other users. Returns how many entries were purged.
    pub async fn purge_trash(&self, path: impl AsRef<[u8]>, filter: TrashFilter) -> Result<usize> {
        let (location, subject) = Place::from(path.as_ref()).resolve()?;
        let entries = self.list_trash(&location.path, true).await?.entries;
        let is_below = |entry: &&TrashEntry| depth(&entry.path) >= depth(&location.path);
        let mut selected: Vec<_> = entries
            .iter()
            .filter(is_below)
            .filter(|entry| filter.matches(entry))
            .collect();
        selected.sort_by_cached_key(|entry| std::cmp::Reverse(depth(&entry.path)));
        let ids: Vec<u64> = selected.iter().map(|entry| entry.id).collect();
        for entries in ids.chunks(PURGE_ENTRIES_MAX).map(<[u64]>::to_vec) {
            let purge = OperationKind::PurgeTrash(PurgeTrash { entries });
            self.core()
                .sessions
                .mutate_as(&subject, purge, self.caller())
                .await?;
        }
        let left = self.list_trash(&location.path, true).await?.entries;
        let left: BTreeSet<u64> = left.iter().map(|entry| entry.id).collect();
        Ok(ids.iter().filter(|id| !left.contains(id)).count())
    }
}
