//! Restores the selected trash entries, parents first, and reports what is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::trash::{Fate, TrashEntry};
use cairn_protocol::{ErrorCode, Failure};
use futures::future::join_all;

use super::FileSystem;
use super::history::{History, Record, depth};
use super::selection::{PathTest, Request, Selection, TrashFilter, deleted_with, select};
use crate::error::{Error, Result, Subject};
use crate::fs::snapshot_restore::sqlite::JOURNAL_SUFFIXES;
use crate::path::Place;
use crate::path::base_name;

/// Entries that are restored at the same time.
const RESTORES_IN_FLIGHT: usize = 128;

/// The options of [`FileSystem::restore_trash`].
#[derive(Clone, Default)]
pub struct TrashRestoreOptions {
    /// Which deletions to undo.
    pub filter: TrashFilter,
    /// The new name of the entry at the path.
    pub to: Option<Place>,
    /// Changes nothing. The report has what is missing or in the way, but no refusal for a
    /// permission or a quota.
    pub dry_run: bool,
    /// Restores only the paths that pass this test, and the directories above them.
    pub only: Option<Arc<PathTest>>,
}

/// What [`FileSystem::restore_trash`] did.
#[derive(Debug, Default)]
pub struct TrashRestoreReport {
    /// The former paths of the entries that were restored, parents first.
    pub restored: Vec<Vec<u8>>,
    /// How many entries of the same deletion an earlier restore brought back.
    pub already_restored: usize,
    /// How many entries below the path stay in the trash, as temporary files or other deletions.
    pub left: usize,
    /// If the path is a directory that still exists, the replaced versions below it, newest first.
    /// They stay in the trash, and `left` does not count them.
    pub replaced: Vec<TrashEntry>,
    /// What is missing, and why. The contents of a directory that failed are not tried, and neither
    /// is anything else once the cluster does not answer.
    pub errors: Vec<Error>,
}

impl FileSystem {
    /// Restores what [`TrashFilter`] selects at and below `path`, with the deleted directories above
    /// it. Nothing is overwritten. It is not atomic: what is not restored stays in the trash, and the
    /// same call continues the restore.
    ///
    /// # Errors
    /// `NotFound` if nothing is selected. Failures of single entries are in the report.
    pub async fn restore_trash(
        &self,
        path: impl AsRef<[u8]>,
        options: &TrashRestoreOptions,
    ) -> Result<TrashRestoreReport> {
        let place = Place::from(path.as_ref());
        let (location, subject) = place.resolve()?;
        let path = location.path.as_slice();
        let occupant = self.occupant(options.to.as_ref().unwrap_or(&place)).await?;
        let directory = occupant
            .as_ref()
            .filter(|it| it.kind() == InodeKind::Directory);
        // A restore under another name may continue an earlier one, of any age.
        let since_ns = options.filter.since_ns.filter(|_| options.to.is_none());
        // Looking the path up has made a mount flush its deletions there, but not in subdirectories.
        let mut history = self
            .trash_history_since(
                path,
                directory.is_some_and(|it| it.nlink > 2),
                since_ns.unwrap_or(0),
            )
            .await?;
        if let (Some(to), Some(directory)) = (&options.to, directory) {
            self.add_moved_contents(&mut history, path, to, directory.inode)
                .await?;
        }
        let request = Request {
            path,
            filter: options.filter,
            occupant: occupant.as_ref().map(|it| it.inode),
            is_directory: directory.is_some() && options.to.is_none(),
            is_moved: options.to.is_some(),
            only: options.only.as_deref(),
        };
        let is_skipped = |it: &mut Record| it.details.lacks_contents && !it.is_directory();
        let skipped = Vec::from_iter(history.records.extract_if(.., is_skipped));
        let mut selection = select(&history.records, request);
        if request.is_moved {
            selection
                .records
                .retain(|it| depth(&it.entry.path) >= depth(path));
            let first = selection.records.first();
            if first.map_or(selection.left_count > 0, |it| it.entry.path != path) {
                let message = "only what was deleted itself can be restored under another name";
                return Err(Error::invalid(&subject, message));
            }
        }
        if selection.records.is_empty() && selection.superseded.is_empty() {
            return Err(nothing_selected(&history, request, selection.left_count));
        }
        let mut restorer = Restorer {
            fs: self,
            path,
            options,
            receivers: BTreeMap::new(),
            files: files(&selection),
            selected: selection.records.iter().map(|it| it.inode()).collect(),
            report: TrashRestoreReport {
                left: selection.left_count,
                replaced: selection
                    .replaced
                    .iter()
                    .map(|it| it.entry.clone())
                    .collect(),
                errors: gaps(&selection, path, history.expired_ns),
                ..TrashRestoreReport::default()
            },
        };
        let skipped = skipped_parts(&skipped, &selection, request);
        restorer.report.errors.extend(skipped);
        let levels = selection
            .records
            .chunk_by(|a, b| depth(&a.entry.path) == depth(&b.entry.path));
        let batches = Vec::from_iter(levels.flat_map(|level| level.chunks(RESTORES_IN_FLIGHT)));
        for batch in batches {
            if !restorer.restore_batch(batch).await {
                break;
            }
        }
        if let Some(file) = selection.records.last()
            && file.entry.path == path
            && !file.is_directory()
            && restorer.report.errors.is_empty()
            && let Err(error) = restorer.restore_journals(file).await
        {
            restorer.report.errors.push(error);
        }
        Ok(restorer.report)
    }

    /// What has a name now. If the cluster refuses to say, it will refuse the restore too.
    async fn occupant(&self, place: &Place) -> Result<Option<Attributes>> {
        match self.stat_link(place).await {
            Ok(attributes) => Ok(Some(attributes)),
            Err(error) if is_refusal(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// If an earlier restore gave the directory `inode` the name `to`, its entries are listed there.
    async fn add_moved_contents(
        &self,
        history: &mut History,
        path: &[u8],
        to: &Place,
        inode: u64,
    ) -> Result<()> {
        let to = to.resolve()?.0.path;
        let moved = history
            .records
            .iter()
            .rfind(|it| it.entry.path == path && it.inode() == inode);
        let Some(deleted_ns) = moved
            .filter(|_| to != path && to.starts_with(b"/"))
            .map(|it| it.entry.deleted_ns)
        else {
            return Ok(());
        };
        for mut record in self.trash_history(&to, false).await?.records {
            if record.entry.deleted_ns <= deleted_ns
                && let Some(below @ [b'/', ..]) = record.entry.path.strip_prefix(to.as_slice())
            {
                record.entry.path = [path, below].concat();
                history.records.push(record);
            }
        }
        Ok(())
    }
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Refused { .. })
}

fn missing(path: &[u8], cause: impl Into<String>) -> Error {
    Error::refused(
        &Subject::Path(path.to_vec()),
        Failure::new(ErrorCode::NotFound, cause),
    )
}

fn nothing_selected(history: &History, request: Request<'_>, left_count: usize) -> Error {
    let below = history.records.iter().filter(|it| {
        depth(&it.entry.path) >= depth(request.path)
            && request.only.is_none_or(|only| only(&it.entry.path))
    });
    let kept = below.clone().filter(|it| it.fate() == Fate::Kept);
    let cause = if left_count > 0 && request.filter.id.is_none() {
        "the trash has only what programs wrote and removed themselves here: restore that by its own path or ID"
    } else if kept.clone().any(|it| request.filter.matches(&it.entry)) {
        "the trash has only replaced versions here: restore one by its own path, under another name"
    } else if kept.count() > 0 {
        "entries are in the trash here, but none has that time, deleter or ID"
    } else if below.clone().any(|it| it.fate() == Fate::Restored) {
        "it is no longer in the trash, because it was restored"
    } else {
        "no such entry of yours is in the trash"
    };
    missing(request.path, cause)
}

/// What a deletion lacks, other than its own tombstones.
fn gaps(selection: &Selection<'_>, path: &[u8], expired_ns: u64) -> Vec<Error> {
    let mut errors = Vec::new();
    for Record { entry, .. } in &selection.superseded {
        let cause = "a later file had this name, so this one is restored only by its path and ID";
        let failure = Failure::new(
            ErrorCode::PreconditionFailed,
            format!("{cause} {}", entry.id),
        );
        errors.push(Error::refused(&Subject::Path(entry.path.clone()), failure));
    }
    let within = selection
        .records
        .iter()
        .filter(|it| depth(&it.entry.path) >= depth(path));
    for record in within.clone().filter(|it| it.details.lacks_contents) {
        errors.push(missing(
            &record.entry.path,
            "its contents were not kept, because the trash is off for it",
        ));
    }
    let mut parts = within.filter(|it| it.is_directory() || it.entry.path != path);
    if parts.any(|it| (1..=expired_ns).contains(&it.details.run_ns)) {
        errors.push(missing(
            path,
            "files may be missing: the trash's retention is over for the start of this deletion",
        ));
    }
    errors
}

/// Names the exempt directories in which the selected deletion also removed names.
fn skipped_parts(
    skipped: &[Record],
    selection: &Selection<'_>,
    request: Request<'_>,
) -> Vec<Error> {
    let run = |it: &Record| (it.entry.deleter, it.details.run_ns);
    let runs = BTreeSet::from_iter(selection.records.iter().copied().map(run));
    let is_filtered = request.filter != TrashFilter::default();
    let mut paths: BTreeMap<_, _> = skipped
        .iter()
        .filter(|it| runs.contains(&run(it)) || (is_filtered && request.filter.matches(&it.entry)))
        .filter(|it| request.only.is_none_or(|only| only(&it.entry.path)))
        .map(|it| (it.entry.directory, &it.entry.path))
        .collect();
    // `gaps` reports these.
    for record in selection
        .records
        .iter()
        .filter(|it| it.details.lacks_contents)
    {
        paths.remove(&record.inode());
    }
    let cause = "what was deleted here was not kept, because the trash is off";
    paths.values().map(|path| missing(path, cause)).collect()
}

fn files<'a>(selection: &Selection<'a>) -> BTreeMap<&'a [u8], u64> {
    let all = selection.records.iter().chain(&selection.superseded);
    all.filter(|it| !it.is_directory())
        .map(|it| (it.entry.path.as_slice(), it.inode()))
        .collect()
}

/// The result for one entry.
enum Outcome {
    Restored,
    AlreadyRestored,
    /// This existing directory receives the entry's contents.
    StandIn(u64),
    /// The entry's directory has failed.
    Skipped,
}

/// One restore. It addresses directories by inode, so that a rename or a new symbolic link cannot
/// divert it.
struct Restorer<'a> {
    fs: &'a FileSystem,
    path: &'a [u8],
    options: &'a TrashRestoreOptions,
    /// For each deleted directory that is done, the directory that receives its contents.
    receivers: BTreeMap<u64, u64>,
    /// The inodes of all selected entries.
    selected: BTreeSet<u64>,
    /// The inodes of the deletion's files, by path.
    files: BTreeMap<&'a [u8], u64>,
    report: TrashRestoreReport,
}

impl Restorer<'_> {
    /// Returns false if the cluster does not answer.
    async fn restore_batch(&mut self, batch: &[&Record]) -> bool {
        let results = join_all(batch.iter().map(|record| self.restore(record))).await;
        let mut is_answered = true;
        for (record, result) in batch.iter().zip(results) {
            let mut receiver = record.inode();
            match result {
                Ok(Outcome::Restored) => self.report.restored.push(record.entry.path.clone()),
                Ok(Outcome::AlreadyRestored) => self.report.already_restored += 1,
                Ok(Outcome::StandIn(inode)) => receiver = inode,
                Ok(Outcome::Skipped) => continue,
                Err(error) => {
                    is_answered &= is_refusal(&error);
                    self.report.errors.push(error);
                    continue;
                }
            }
            if record.is_directory() {
                self.receivers.insert(record.inode(), receiver);
            }
        }
        is_answered
    }

    /// A database that is restored by name is incomplete without the journal that was deleted with it.
    async fn restore_journals(&mut self, file: &Record) -> Result<()> {
        for suffix in JOURNAL_SUFFIXES {
            let path = [self.path, suffix].concat();
            let history = match self.fs.trash_history(&path, false).await {
                Err(error) if error.code() == ErrorCode::NameTooLong => continue,
                history => history?,
            };
            let journal = deleted_with(file, &history.records).filter(|it| !it.is_directory());
            self.restore_batch(journal.as_slice()).await;
        }
        Ok(())
    }

    /// The new name of the entry at the path, or of its journal.
    fn new_name(&self, path: &[u8]) -> Result<Option<Place>> {
        let suffix = path
            .strip_prefix(self.path)
            .filter(|it| !it.starts_with(b"/"));
        Ok(match (&self.options.to, suffix) {
            (Some(to), Some([])) => Some(to.clone()),
            (Some(to), Some(suffix)) => {
                let (to, _) = to.resolve()?;
                let path = [&to.path, suffix].concat();
                Some(match path.starts_with(b"/") {
                    true => Place::from(path),
                    false => Place::entry(InodeId(to.inode), path),
                })
            }
            _ => None,
        })
    }

    async fn restore(&self, record: &Record) -> Result<Outcome> {
        let entry = &record.entry;
        let lacks = |cause| Err(missing(&entry.path, cause));
        match record.fate() {
            Fate::Kept => {}
            Fate::Restored => return Ok(Outcome::AlreadyRestored),
            Fate::Purged => {
                return lacks("it is no longer in the trash: a user deleted it for good");
            }
            Fate::Evicted => {
                return lacks(
                    "it is no longer in the trash: it was purged early for lack of space",
                );
            }
            Fate::Foreign => {
                return lacks(
                    "files of other users stay in the trash: their owners, their deleter or the superuser can restore them",
                );
            }
        }
        let to = self.new_name(&entry.path)?;
        let inside = |directory| Place::entry(InodeId(directory), base_name(&entry.path));
        let place = match (&to, self.receivers.get(&entry.directory)) {
            (Some(to), _) => to.clone(),
            (None, Some(&directory)) => inside(directory),
            (None, None) if self.selected.contains(&entry.directory) => {
                return Ok(Outcome::Skipped);
            }
            (None, None) if entry.is_directory_deleted => {
                return lacks(
                    "another user has deleted its directory: restore it under another name",
                );
            }
            (None, None) => inside(entry.directory),
        };
        if to.is_none() {
            self.check_companion(record).await?;
        }
        let Err(error) = self.link(entry.id, &place).await else {
            return Ok(Outcome::Restored);
        };
        if error.code() == ErrorCode::AlreadyExists
            && let Ok(existing) = self.fs.stat_link(&place).await
            && can_stand_in(&existing, &entry.attributes)
        {
            return Ok(Outcome::StandIn(existing.inode));
        }
        Err(match to {
            Some(_) => error,
            None => without_inode(error, Subject::Path(entry.path.clone())),
        })
    }

    /// Of `NAME` and `NAME-SUFFIX` that were deleted together, the second may be a journal or an index
    /// of the first. It must not appear beside another file of that name.
    async fn check_companion(&self, Record { entry, .. }: &Record) -> Result<()> {
        let path = entry.path.as_slice();
        let directory = *self
            .receivers
            .get(&entry.directory)
            .unwrap_or(&entry.directory);
        for end in path.len() - base_name(path).len() + 1..path.len() {
            if path[end].is_ascii_punctuation()
                && let Some(&inode) = self.files.get(&path[..end])
                && let Some(other) = self
                    .fs
                    .occupant(&Place::entry(InodeId(directory), base_name(&path[..end])))
                    .await?
                && other.inode != inode
            {
                let main = Subject::Path(path[..end].to_vec());
                let cause = format!(
                    "it may belong to the deleted {main}, and another file has that name: restore both under other names"
                );
                return Err(Error::refused(
                    &Subject::Path(path.to_vec()),
                    Failure::new(ErrorCode::PreconditionFailed, cause),
                ));
            }
        }
        Ok(())
    }

    async fn link(&self, entry: u64, place: &Place) -> Result<()> {
        if !self.options.dry_run {
            return self.fs.restore_trash_entry(entry, place).await.map(drop);
        }
        match self.fs.occupant(place).await? {
            Some(_) => Err(Error::refused(&place.subject(), ErrorCode::AlreadyExists)),
            None => Ok(()),
        }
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
