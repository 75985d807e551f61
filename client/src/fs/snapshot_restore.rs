//! Copies a file or tree out of a snapshot. The copies share their data with it, so none moves.
//!
//! A restore first compares both trees without changing anything (`top`, `plan`, `sqlite`, `quota`), and then carries out that
//! plan (`apply`). Directories are addressed by inode, so a symbolic link that takes the place of one cannot lead it elsewhere.

mod apply;
mod attributes;
mod plan;
mod quota;
pub(super) mod sqlite;
mod top;

use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::{ErrorCode, Failure};

use self::plan::Restore;
use super::FileSystem;
use crate::error::{Error, Result, Subject};

/// Files that are compared or restored concurrently.
const FILES_AT_ONCE: usize = 32;

/// How a tree is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRestoreOptions {
    /// Also remove what the snapshot does not have, and directories that have taken the place of its files.
    pub delete: bool,
}

/// What a restore does with one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotRestoreAction {
    /// It was missing.
    Created,
    /// It differed from the snapshot.
    Replaced,
    /// An existing directory got its attributes or settings back.
    Updated,
    /// The snapshot does not have it, and it was deleted with all below it.
    Deleted,
    /// The snapshot does not have it, and it stays.
    Kept,
}

/// One path that differed from the snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotRestoreEntry {
    /// The path in the live tree.
    pub path: Vec<u8>,
    /// What happened to it.
    pub action: SnapshotRestoreAction,
}

/// What a restore did or would do, path by path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotRestoreLog {
    /// In order of paths.
    pub entries: Vec<SnapshotRestoreEntry>,
    /// Files that already equalled those of the snapshot.
    pub unchanged: u64,
    /// What is not restored. Any error but [`Error::Refused`] ended the restore early.
    pub failures: Vec<Error>,
}

impl SnapshotRestoreLog {
    /// How many entries have this action.
    pub fn count(&self, action: SnapshotRestoreAction) -> u64 {
        self.entries.iter().filter(|it| it.action == action).count() as u64
    }

    /// How many files and directories were created or replaced.
    pub fn restored(&self) -> u64 {
        self.count(SnapshotRestoreAction::Created) + self.count(SnapshotRestoreAction::Replaced)
    }

    fn add(&mut self, path: &[u8], action: SnapshotRestoreAction) {
        let path = path.to_vec();
        self.entries.push(SnapshotRestoreEntry { path, action });
    }

    fn add_failures(&mut self, path: &[u8], refusals: Vec<Error>) {
        let about = |error: Error| error.about(Subject::Path(path.to_vec()));
        self.failures.extend(refusals.into_iter().map(about));
    }

    /// Records a refusal, and passes any other error on.
    fn check<T>(&mut self, path: &[u8], result: Result<T>) -> Result<Option<T>> {
        match result.map_err(|error| error.about(Subject::Path(path.to_vec()))) {
            Err(refusal @ Error::Refused { .. }) => {
                self.failures.push(refusal);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn sorted(mut self) -> Self {
        self.entries.sort_by(|a, b| a.path.cmp(&b.path));
        self
    }
}

impl FileSystem {
    /// Makes `target` equal to `source`, a file or directory in a snapshot. Files that have changed are replaced, with their
    /// attributes; their owner is restored if the caller may set it. Not cancel-safe: part of the tree may be restored.
    ///
    /// If `target` is the original path, deleted parents are restored too. A directory that exists at any other target receives
    /// the contents and keeps its own attributes.
    ///
    /// With `delete`, nothing is deleted unless everything else can be restored.
    ///
    /// # Errors
    /// `InvalidArgument` if `source` is not in a snapshot. `NotADirectory` if a parent of the original path is now a file or a
    /// symbolic link. `IsADirectory` or `NotADirectory` if another target exists and is of the wrong kind. After an error nothing
    /// has changed. Later failures are in the log.
    pub async fn restore_snapshot(
        &self,
        source: impl AsRef<[u8]>,
        target: &[u8],
        options: SnapshotRestoreOptions,
    ) -> Result<SnapshotRestoreLog> {
        let mut restore = Box::pin(Restore::plan(self, source.as_ref(), target, options)).await?;
        let applied = Box::pin(restore.apply()).await;
        restore.log.failures.extend(applied.err());
        Ok(restore.log.sorted())
    }

    /// What [`FileSystem::restore_snapshot`] would do, and the failures that can be foreseen. Changes nothing. Cancel-safe.
    pub async fn preview_snapshot_restore(
        &self,
        source: impl AsRef<[u8]>,
        target: &[u8],
        options: SnapshotRestoreOptions,
    ) -> Result<SnapshotRestoreLog> {
        let restore = Box::pin(Restore::plan(self, source.as_ref(), target, options)).await?;
        Ok(restore.preview().sorted())
    }
}

fn is_directory(attributes: &Attributes) -> bool {
    attributes.kind() == InodeKind::Directory
}

fn refusal(path: &[u8], code: ErrorCode, message: &str) -> Error {
    Error::refused(&Subject::Path(path.to_vec()), Failure::new(code, message))
}

/// `None` if the name does not exist.
fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        other => other.map(Some),
    }
}
