//! The trash: lists, restores and purges deleted names. All of it needs feature level 5.

mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::PURGE_ENTRIES_MAX;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::messages::trash::{
    ListTrashRequest, PurgeTrash, RestoreTrash, SetTrashExempt, TrashEntry, TrashPage,
};
use cairn_protocol::{ErrorCode, Failure, Method};
use futures::future::join_all;

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;
pub use selection::TrashFilter;
use selection::{depth, is_directory};

/// Between two requests while a removed tree is being swept.
const SWEEP_POLL: Duration = Duration::from_millis(100);
/// Entries that are restored at the same time.
const RESTORES_IN_FLIGHT: usize = 128;

/// What [`FileSystem::restore_trash`] did.
#[derive(Debug, Default)]
pub struct RestoreReport {
    /// The former paths of the entries that were restored, parents first.
    pub restored: Vec<Vec<u8>>,
    /// Why entries stayed in the trash. The contents of a directory that failed are not tried.
    pub errors: Vec<Error>,
}

impl FileSystem {
    /// The same file system, whose `unlink`, `rmdir`, `remove_tree`, `rename` and `link_with` delete
    /// for good. It works at every feature level.
    pub fn skipping_trash(&self) -> Self {
        let mut fs = self.clone();
        fs.context.mutation_options().skips_trash = true;
        fs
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
        let (location, subject) = Place::from(path.as_ref()).resolve()?;
        if cursor == 0 {
            // Makes a mount that has one of the directories on the path flush its deletions. The
            // path need not exist.
            let _ = self.stat_link(path.as_ref()).await;
        }
        let request = ListTrashRequest {
            caller: self.asker(),
            path: location.path,
            cursor,
            complete,
        };
        let page = self.ask(Method::ListTrash, &request).await;
        page.map_err(|error| error.about(subject))
    }

    /// All pages of [`FileSystem::trash_page`] as one. Takes memory for every entry. Cancel-safe.
    pub async fn list_trash(&self, path: impl AsRef<[u8]>, complete: bool) -> Result<TrashPage> {
        let (mut entries, mut cursor) = (Vec::new(), 0);
        loop {
            let mut page = self.trash_page(path.as_ref(), cursor, complete).await?;
            entries.append(&mut page.entries);
            let Some(next) = page.next else {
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

    /// Restores what [`TrashFilter`] selects at and below `path`, with the deleted directories above
    /// it. With `to`, the entry at `path` gets that name instead. Nothing is overwritten. It is not
    /// atomic: what is not restored stays in the trash.
    ///
    /// # Errors
    /// `NotFound` if nothing is selected. Failures of single entries are in the report.
    pub async fn restore_trash(
        &self,
        path: impl AsRef<[u8]>,
        filter: TrashFilter,
        to: Option<Place>,
    ) -> Result<RestoreReport> {
        let (location, subject) = Place::from(path.as_ref()).resolve()?;
        let path = location.path;
        let entries = self.list_trash(&path, true).await?.entries;
        let exists = to.is_none()
            && self
                .stat_link(&path)
                .await
                .is_ok_and(|it| it.kind() == InodeKind::Directory);
        let mut plan = selection::to_restore(&entries, &path, filter, exists);
        if to.is_some() {
            plan.retain(|entry| depth(&entry.path) >= depth(&path));
        }
        let Some(first) = plan.first() else {
            return Err(nothing_selected(&subject));
        };
        if to.is_some() && first.path != path {
            let message = "only what was deleted itself can be restored under another name";
            return Err(Error::invalid(&subject, message));
        }
        let mut restorer = Restorer {
            fs: self,
            moved: to.map(|to| (path, to)),
            directories: BTreeMap::new(),
            planned: plan.iter().map(|entry| entry.attributes.inode).collect(),
            report: RestoreReport::default(),
        };
        for level in plan.chunk_by(|a, b| depth(&a.path) == depth(&b.path)) {
            for batch in level.chunks(RESTORES_IN_FLIGHT) {
                restorer.restore_batch(batch).await?;
            }
        }
        Ok(restorer.report)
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

fn nothing_selected(subject: &Subject) -> Error {
    let message = "no such entry of yours is in the trash";
    Error::refused(subject, Failure::new(ErrorCode::NotFound, message))
}

/// One run of [`FileSystem::restore_trash`]. It addresses directories by inode, so that a rename or
/// a new symbolic link cannot divert it.
struct Restorer<'a> {
    fs: &'a FileSystem,
    /// The path whose entry gets another name, and that name.
    moved: Option<(Vec<u8>, Place)>,
    /// For each deleted directory, the directory that receives its contents.
    directories: BTreeMap<u64, Attributes>,
    /// The inodes of all entries to restore.
    planned: BTreeSet<u64>,
    report: RestoreReport,
}

impl Restorer<'_> {
    /// Fails only if the cluster does not answer.
    async fn restore_batch(&mut self, batch: &[&TrashEntry]) -> Result<()> {
        let results = join_all(batch.iter().map(|entry| self.restore(entry))).await;
        for (entry, result) in batch.iter().zip(results) {
            match result {
                Ok(Some(attributes)) => {
                    if attributes.inode == entry.attributes.inode {
                        self.report.restored.push(entry.path.clone());
                    }
                    if is_directory(entry) {
                        self.directories.insert(entry.attributes.inode, attributes);
                    }
                }
                Ok(None) => {}
                Err(error @ Error::Refused { .. }) => self.report.errors.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// `None` if the entry's directory has failed.
    async fn restore(&self, entry: &TrashEntry) -> Result<Option<Attributes>> {
        let moved = self.moved.as_ref().filter(|(path, _)| *path == entry.path);
        let former = Subject::Path(entry.path.clone());
        let name = entry
            .path
            .rsplit(|&byte| byte == b'/')
            .next()
            .unwrap_or_default();
        let place = match (moved, self.directories.get(&entry.directory)) {
            (Some((_, to)), _) => to.clone(),
            (None, Some(directory)) => Place::entry(InodeId(directory.inode), name),
            (None, None) if self.planned.contains(&entry.directory) => return Ok(None),
            (None, None) if entry.is_directory_deleted => {
                let message =
                    "another user has deleted its directory: restore it under another name";
                return Err(Error::refused(
                    &former,
                    Failure::new(ErrorCode::NotFound, message),
                ));
            }
            (None, None) => Place::entry(InodeId(entry.directory), name),
        };
        let error = match self.fs.restore_trash_entry(entry.id, &place).await {
            Ok(attributes) => return Ok(Some(attributes)),
            Err(error) => error,
        };
        if error.code() == ErrorCode::AlreadyExists
            && let Ok(existing) = self.fs.stat_link(&place).await
            && can_stand_in(&existing, &entry.attributes)
        {
            return Ok(Some(existing));
        }
        Err(if moved.is_some() {
            error
        } else {
            without_inode(error, former)
        })
    }
}

/// Whether the contents of a deleted directory may go into one that has its name now. They must not
/// become accessible to more users.
fn can_stand_in(existing: &Attributes, deleted: &Attributes) -> bool {
    existing.kind() == InodeKind::Directory
        && deleted.kind() == InodeKind::Directory
        && (existing.uid, existing.gid) == (deleted.uid, deleted.gid)
        && existing.mode & !deleted.mode & 0o077 == 0
        && !existing.has_acl
        && !deleted.has_acl
}

/// Names the entry by its path. The cluster knows only the directory's inode.
fn without_inode(error: Error, subject: Subject) -> Error {
    match error.about(subject) {
        Error::Refused { subject, failure } if failure.message.starts_with("inode ") => {
            Error::refused(&subject, failure.code)
        }
        other => other,
    }
}
