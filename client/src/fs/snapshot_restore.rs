//! Copies a file or tree out of a snapshot. The copies share their data with it, so none moves.
//!
//! Each file appears in one step, but the tree does not. Directories are addressed by inode, so a symbolic link that takes the place
//! of one cannot lead the restore elsewhere.

mod top;

use std::collections::BTreeMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::{IfExists, XattrMode};
use cairn_protocol::snapshot::live_inode;
use futures::stream::{self, StreamExt};

use super::FileSystem;
use super::copy::CopyOptions;
use crate::attribute_change::AttributeChange;
use crate::error::{Error, Result, Subject};
use crate::path::{Place, join};

/// Files of one directory that are restored at once.
const FILES_AT_ONCE: usize = 32;

const SET_IDS: u32 = 0o6000;

/// How a tree is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRestoreOptions {
    /// Also remove what the snapshot does not have, and directories that have taken the place of its files.
    pub delete: bool,
}

/// What a restore did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRestoreReport {
    /// Files and directories that were created or replaced.
    pub restored: u64,
    /// Files that had not changed since the snapshot.
    pub unchanged: u64,
    /// Files and trees that were removed.
    pub removed: u64,
    /// What the cluster refused. The restore went on with the rest.
    pub failures: Vec<Error>,
}

/// One inode of the snapshot, and where it goes.
struct Item {
    source: Attributes,
    target: Place,
    /// For errors.
    path: Vec<u8>,
    existing: Option<Attributes>,
    /// The target is a directory that the caller chose, and its attributes stay.
    keeps_attributes: bool,
}

enum Task {
    Enter(Box<Item>),
    /// Sets the attributes of a directory whose entries are done.
    Leave(Box<Item>, InodeId),
}

struct Restore<'a> {
    fs: &'a FileSystem,
    options: SnapshotRestoreOptions,
    tasks: Vec<Task>,
    /// The copies of files that have several names, by their inode in the snapshot.
    linked: BTreeMap<u64, Attributes>,
    report: SnapshotRestoreReport,
}

impl FileSystem {
    /// Makes `target` equal to `source`, a file or directory in a snapshot. Files that have changed are replaced, with their
    /// attributes; their owner is restored if the caller may set it. Not cancel-safe: part of the tree may be restored.
    ///
    /// If `target` is the original path, deleted parents are restored too. A directory that exists at any other target receives
    /// the contents and keeps its own attributes.
    ///
    /// # Errors
    /// `InvalidArgument` if `source` is not in a snapshot. `NotADirectory` if a parent of the original path is now a file or a
    /// symbolic link. `IsADirectory` or `NotADirectory` if another target exists and is of the wrong kind. Refusals of single
    /// files are in the report.
    pub async fn restore_snapshot(
        &self,
        source: impl AsRef<[u8]>,
        target: &[u8],
        options: SnapshotRestoreOptions,
    ) -> Result<SnapshotRestoreReport> {
        let mut restore = Restore {
            fs: self,
            options,
            tasks: Vec::new(),
            linked: BTreeMap::new(),
            report: SnapshotRestoreReport::default(),
        };
        let top = restore.top(source.as_ref(), target).await?;
        restore.tasks.push(Task::Enter(Box::new(top)));
        while let Some(task) = restore.tasks.pop() {
            let (path, done) = match task {
                Task::Enter(item) => (item.path.clone(), restore.enter(item).await),
                Task::Leave(item, copy) => (
                    item.path.clone(),
                    restore.copy_attributes(&item.source, copy).await,
                ),
            };
            restore.note(path, done)?;
        }
        Ok(restore.report)
    }
}

fn is_directory(attributes: &Attributes) -> bool {
    attributes.kind() == InodeKind::Directory
}

impl Item {
    fn is_unchanged(&self) -> bool {
        let same = |it: &Attributes| {
            (it.inode, it.version) == (live_inode(self.source.inode), self.source.version)
        };
        self.existing.as_ref().is_some_and(same)
    }
}

impl Restore<'_> {
    /// Records a refusal. Any other error ends the restore.
    fn note(&mut self, path: Vec<u8>, done: Result<()>) -> Result<()> {
        match done.map_err(|error| error.about(Subject::Path(path))) {
            Err(refusal @ Error::Refused { .. }) => self.report.failures.push(refusal),
            other => other?,
        }
        Ok(())
    }

    async fn enter(&mut self, item: Box<Item>) -> Result<()> {
        if is_directory(&item.source) {
            return self.enter_directory(item).await;
        }
        if item.is_unchanged() {
            self.report.unchanged += 1;
            return Ok(());
        }
        if self.options.delete && item.existing.as_ref().is_some_and(is_directory) {
            self.fs.remove_tree(&item.target).await?;
            self.report.removed += 1;
        }
        if let Some(first) = self.linked.get(&item.source.inode) {
            self.fs
                .link_with(InodeId(first.inode), &item.target, IfExists::Replace)
                .await?;
        } else {
            let copy = self.copy(&item).await?;
            if item.source.nlink > 1 {
                self.linked.insert(item.source.inode, copy);
            }
        }
        self.report.restored += 1;
        Ok(())
    }

    async fn enter_directory(&mut self, mut item: Box<Item>) -> Result<()> {
        let sources = self.entries(&item.source).await?;
        let directory = match item.existing.take() {
            Some(directory) if is_directory(&directory) => directory,
            other => {
                if other.is_some() {
                    self.fs.unlink(&item.target).await?;
                }
                let made = self.fs.mkdir(&item.target, 0o700).await?;
                self.report.restored += 1;
                made
            }
        };
        let (id, path) = (InodeId(directory.inode), item.path.clone());
        let mut existing = self.entries(&directory).await?;
        // Its attributes hold the handle that the entries below need.
        item.existing = Some(directory);
        if !item.keeps_attributes {
            self.tasks.push(Task::Leave(item, id));
        }
        let mut files = Vec::new();
        for (name, source) in sources {
            let entry = Item {
                existing: existing.remove(&name),
                path: join(&path, &name),
                target: Place::entry(id, name),
                source,
                keeps_attributes: false,
            };
            let is_plain = entry.source.kind() == InodeKind::File && entry.source.nlink == 1;
            if is_plain
                && !entry.is_unchanged()
                && !entry.existing.as_ref().is_some_and(is_directory)
            {
                files.push(entry);
            } else {
                self.tasks.push(Task::Enter(Box::new(entry)));
            }
        }
        let this = &*self;
        let copies =
            stream::iter(files).map(|file| async move { (this.copy(&file).await, file.path) });
        for (copied, path) in copies
            .buffer_unordered(FILES_AT_ONCE)
            .collect::<Vec<_>>()
            .await
        {
            self.report.restored += u64::from(copied.is_ok());
            self.note(path, copied.map(drop))?;
        }
        if self.options.delete {
            for name in existing.into_keys() {
                let removed = self.fs.remove_tree(Place::entry(id, &name[..])).await;
                self.report.removed += u64::from(removed.is_ok());
                self.note(join(&path, &name), removed.map(drop))?;
            }
        }
        Ok(())
    }

    async fn entries(&self, directory: &Attributes) -> Result<BTreeMap<Vec<u8>, Attributes>> {
        let id = InodeId(directory.inode);
        let entries = self.fs.list_all(id).await?.into_iter();
        let entries: Option<_> = entries.map(|it| Some((it.name, it.attributes?))).collect();
        entries.ok_or_else(|| Error::refused(&Subject::Inode(id), ErrorCode::PermissionDenied))
    }

    /// Copies anything but a directory.
    async fn copy(&self, item: &Item) -> Result<Attributes> {
        let (fs, source, target) = (self.fs, &item.source, &item.target);
        if source.kind() == InodeKind::File {
            let options = CopyOptions {
                mode: Some(0o600),
                replication: source.replication,
                replace: true,
            };
            let staged = fs.stage_copy(source, target, options).await?;
            self.copy_attributes(source, staged.inode()).await?;
            return staged.link().await;
        }
        match fs.unlink(target).await {
            Err(error) if error.code() != ErrorCode::NotFound => return Err(error),
            _ => {}
        }
        let copy = match source.kind() {
            InodeKind::Symlink => fs.symlink(source.symlink_target.clone(), target).await?,
            kind => fs.make_node(target, kind, 0o600, source.rdev).await?,
        };
        self.copy_attributes(source, InodeId(copy.inode)).await?;
        Ok(copy)
    }

    /// Sets only what differs, so that an unchanged directory of another user is no failure.
    async fn copy_attributes(&self, source: &Attributes, copy: InodeId) -> Result<()> {
        let (fs, from) = (self.fs, InodeId(source.inode));
        let mut found = fs.stat_link(copy).await?;
        if (found.inode, found.version) == (live_inode(source.inode), source.version) {
            return Ok(());
        }
        let mut surplus = fs.list_xattrs(copy, false).await?;
        for name in fs.list_xattrs(from, false).await? {
            let value = fs.get_xattr(from, &name[..], false).await?;
            let is_there =
                surplus.contains(&name) && fs.get_xattr(copy, &name[..], false).await? == value;
            surplus.retain(|it| *it != name);
            if !is_there {
                fs.set_xattr(copy, name, value, XattrMode::default(), false)
                    .await?;
            }
        }
        for name in surplus {
            fs.remove_xattr(copy, name, false).await?;
        }
        let is_refusal = |error: &Error| {
            matches!(
                error.code(),
                ErrorCode::NotPermitted | ErrorCode::PermissionDenied
            )
        };
        // Separately: a user may often set the group but not the owner.
        let (uid, gid) = (
            Some(source.uid).filter(|it| *it != found.uid),
            Some(source.gid).filter(|it| *it != found.gid),
        );
        for (uid, gid) in [(None, gid), (uid, None)]
            .into_iter()
            .filter(|ids| *ids != (None, None))
        {
            match fs
                .set_attributes(
                    copy,
                    AttributeChange {
                        uid,
                        gid,
                        ..AttributeChange::default()
                    },
                )
                .await
            {
                Err(error) if is_refusal(&error) => {}
                changed => found = changed?,
            }
        }
        let mut mode = source.mode;
        if (found.uid, found.gid) != (source.uid, source.gid) && !is_directory(source) {
            mode &= !SET_IDS;
        }
        let change = AttributeChange {
            mode: Some(mode).filter(|_| source.kind() != InodeKind::Symlink),
            atime_ns: Some(source.atime_ns),
            mtime_ns: Some(source.mtime_ns),
            ..AttributeChange::default()
        };
        match fs.set_attributes(copy, change).await {
            // Only the times of another user's directory differ.
            Err(error) if is_refusal(&error) && mode == found.mode => Ok(()),
            changed => changed.map(drop),
        }
    }
}
