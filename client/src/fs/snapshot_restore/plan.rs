//! Compares a tree in a snapshot with the live one, and lists what has to change. It only reads.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind};
use futures::future::try_join_all;

use super::SnapshotRestoreAction::{self, Created, Deleted, Kept, Replaced, Updated};
use super::attributes::{hidden_properties, is_restored, is_same_version};
use super::{FILES_AT_ONCE, SnapshotRestoreLog, SnapshotRestoreOptions, is_directory, refusal};
use crate::error::{Error, Result, Subject};
use crate::fs::FileSystem;
use crate::fs::copy::StagedCopy;
use crate::path::{Place, join};

/// Masks of [`FileSystem::access`].
const READ: u32 = 4;
const WRITE_AND_SEARCH: u32 = 3;

/// A name in the live tree, which need not exist yet.
#[derive(Clone, Default)]
pub(super) struct Name {
    /// An index into [`Restore::directories`].
    pub parent: usize,
    pub name: Vec<u8>,
    pub path: Vec<u8>,
    /// What the restore would replace or delete there.
    pub existing: Option<Attributes>,
}

impl Name {
    pub fn action(&self) -> SnapshotRestoreAction {
        if self.existing.is_some() {
            Replaced
        } else {
            Created
        }
    }

    pub fn holds_directory(&self) -> bool {
        self.existing.as_ref().is_some_and(is_directory)
    }
}

#[derive(Default)]
pub(super) struct Directory {
    pub name: Name,
    /// `None` for a directory that only contains the target.
    pub source: Option<Attributes>,
    /// `None` until it is created.
    pub live: Option<Attributes>,
    pub restores_attributes: bool,
    /// It exists, with other attributes or settings than in the snapshot.
    pub is_outdated: bool,
    /// The restore creates it, or changes its entries.
    pub is_touched: bool,
    /// Nothing is created in it. The log says why.
    pub is_skipped: bool,
}

impl Directory {
    pub fn new(source: Attributes, mut name: Name) -> Self {
        let live = name.existing.take_if(|it| is_directory(it));
        Self {
            name,
            source: Some(source),
            is_touched: live.is_none(),
            live,
            restores_attributes: true,
            ..Self::default()
        }
    }

    pub fn is_missing(&self) -> bool {
        self.live.is_none() && !self.is_skipped
    }
}

/// An inode of the snapshot other than a directory.
pub(super) struct File {
    pub source: Attributes,
    /// The names that it is to get.
    pub names: Vec<Name>,
    /// A live inode that equals it, so that only links are missing.
    pub intact: Option<Attributes>,
    /// Why the staged copy lacks some properties.
    pub refusals: Vec<Error>,
    pub staged: Option<StagedCopy>,
}

/// What changes in one transaction: a file with all its names, or a database with its journals.
#[derive(Default)]
pub(super) struct Step {
    pub files: Vec<File>,
    /// Newer journals, which are deleted.
    pub journals: Vec<Name>,
}

impl Step {
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.files.iter().flat_map(|file| &file.names)
    }

    pub fn path(&self) -> &[u8] {
        self.names().next().map_or(&[], |name| &name.path)
    }

    pub fn record(&self, log: &mut SnapshotRestoreLog) {
        for name in self.names() {
            if name.holds_directory() {
                log.add(&name.path, Deleted);
                log.add(&name.path, Created);
            } else {
                log.add(&name.path, name.action());
            }
        }
        for file in &self.files {
            if let Some(name) = file.names.first() {
                log.add_failures(&name.path, file.refusals.clone());
            }
        }
        self.journals
            .iter()
            .for_each(|name| log.add(&name.path, Deleted));
    }
}

/// One restore: what is left to do, and the log of the rest.
pub(super) struct Restore<'a> {
    pub fs: &'a FileSystem,
    /// The caller as the cluster sees it, which a token may decide.
    pub caller: Caller,
    pub options: SnapshotRestoreOptions,
    /// The target is the original path.
    pub is_in_place: bool,
    /// Parents come before their children. The first one exists.
    pub directories: Vec<Directory>,
    pub unlisted: Vec<usize>,
    /// Files that may differ, by their inode in the snapshot.
    candidates: BTreeMap<u64, File>,
    pub steps: Vec<Step>,
    /// What the snapshot does not have.
    pub extras: Vec<Name>,
    /// Set if the result would exceed a quota.
    pub over_quota: Option<Error>,
    pub log: SnapshotRestoreLog,
}

impl<'a> Restore<'a> {
    pub async fn plan(
        fs: &'a FileSystem,
        source: &[u8],
        target: &[u8],
        options: SnapshotRestoreOptions,
    ) -> Result<Self> {
        let mut restore = Self {
            fs,
            caller: fs.who_am_i().await?.0,
            options,
            is_in_place: false,
            directories: Vec::new(),
            unlisted: Vec::new(),
            candidates: BTreeMap::new(),
            steps: Vec::new(),
            extras: Vec::new(),
            over_quota: None,
            log: SnapshotRestoreLog::default(),
        };
        restore.plan_top(source, target).await?;
        restore
            .log
            .failures
            .extend(hidden_properties(fs, source).await);
        while let Some(index) = restore.unlisted.pop() {
            let listed = restore.plan_directory(index).await;
            let directory = &mut restore.directories[index];
            directory.is_skipped = restore.log.check(&directory.name.path, listed)?.is_none();
        }
        restore.plan_files().await?;
        restore.group_databases().await?;
        restore.check_directories().await?;
        restore.find_outdated_directories().await?;
        restore.over_quota = restore.predict_quota().await?;
        Ok(restore)
    }

    /// The log that carrying out the plan is expected to give.
    pub fn preview(mut self) -> SnapshotRestoreLog {
        self.log.failures.extend(self.over_quota);
        let deletes = self.options.delete && self.log.failures.is_empty();
        for directory in &self.directories {
            if directory.is_missing() {
                self.log.add(&directory.name.path, directory.name.action());
            } else if directory.is_outdated {
                self.log.add(&directory.name.path, Updated);
            }
        }
        for step in &self.steps {
            if deletes || !step.names().any(Name::holds_directory) {
                step.record(&mut self.log);
            }
        }
        for extra in &self.extras {
            self.log
                .add(&extra.path, if deletes { Deleted } else { Kept });
        }
        self.log
    }

    pub fn name(&self, parent: usize, name: Vec<u8>, existing: Option<Attributes>) -> Name {
        let path = join(&self.directories[parent].name.path, &name);
        Name {
            parent,
            name,
            path,
            existing,
        }
    }

    /// `None` while the name's directory does not exist.
    pub fn place(&self, name: &Name) -> Option<Place> {
        let parent = self.directories[name.parent].live.as_ref()?;
        Some(Place::entry(InodeId(parent.inode), &name.name[..]))
    }

    async fn plan_directory(&mut self, index: usize) -> Result<()> {
        let directory = &self.directories[index];
        let sources = self.entries(directory.source.as_ref()).await?;
        let mut live = self.entries(directory.live.as_ref()).await?;
        for (name, source) in sources {
            let existing = live.remove(&name);
            self.plan_entry(source, self.name(index, name, existing));
        }
        for (name, existing) in live {
            self.extras.push(self.name(index, name, Some(existing)));
        }
        Ok(())
    }

    async fn entries(
        &self,
        directory: Option<&Attributes>,
    ) -> Result<BTreeMap<Vec<u8>, Attributes>> {
        let Some(id) = directory.map(|it| InodeId(it.inode)) else {
            return Ok(BTreeMap::new());
        };
        let entries = self.fs.list_all(id).await?.into_iter();
        let entries: Option<_> = entries.map(|it| Some((it.name, it.attributes?))).collect();
        entries.ok_or_else(|| Error::refused(&Subject::Inode(id), ErrorCode::PermissionDenied))
    }

    pub fn plan_entry(&mut self, source: Attributes, name: Name) {
        if is_directory(&source) {
            self.unlisted.push(self.directories.len());
            self.directories.push(Directory::new(source, name));
        } else if source.nlink == 1
            && name
                .existing
                .as_ref()
                .is_some_and(|it| is_same_version(&source, it))
        {
            self.log.unchanged += 1;
        } else if name.holds_directory() && !self.options.delete {
            let message = "the snapshot has a file here; --delete replaces the directory";
            self.log
                .failures
                .push(refusal(&name.path, ErrorCode::IsADirectory, message));
        } else {
            let file = self.candidates.entry(source.inode);
            let file = file.or_insert(File {
                source,
                names: Vec::new(),
                intact: None,
                refusals: Vec::new(),
                staged: None,
            });
            file.names.push(name);
        }
    }

    async fn plan_files(&mut self) -> Result<()> {
        let (fs, caller) = (self.fs, &self.caller);
        let mut files: Vec<File> = take(&mut self.candidates).into_values().collect();
        for batch in files.chunks_mut(FILES_AT_ONCE) {
            try_join_all(batch.iter_mut().map(|file| find_intact(fs, caller, file))).await?;
        }
        let mut taken = BTreeSet::new();
        for mut file in files {
            // Two files of the snapshot must not end up as links to one.
            file.intact = file.intact.filter(|it| taken.insert(it.inode));
            if let Some(intact) = &file.intact {
                let count = file.names.len();
                file.names.retain(|name| {
                    name.existing
                        .as_ref()
                        .is_none_or(|it| it.inode != intact.inode)
                });
                self.log.unchanged += (count - file.names.len()) as u64;
            } else if file.source.kind() == InodeKind::File
                && ![0, file.source.uid].contains(&caller.uid)
            {
                let readable = fs.access(InodeId(file.source.inode), READ).await;
                if self.log.check(&file.names[0].path, readable)?.is_none() {
                    continue;
                }
            }
            if !file.names.is_empty() {
                self.steps.push(Step {
                    files: vec![file],
                    journals: Vec::new(),
                });
            }
        }
        Ok(())
    }

    /// Marks the directories whose entries change, and skips those that the caller may not write.
    async fn check_directories(&mut self) -> Result<()> {
        let touched: BTreeSet<usize> = {
            let missing = self.directories.iter().filter(|it| it.is_missing());
            let names = missing
                .map(|it| &it.name)
                .chain(self.steps.iter().flat_map(Step::names));
            let deleted = self.extras.iter().filter(|_| self.options.delete);
            names.chain(deleted).map(|name| name.parent).collect()
        };
        for index in 0..self.directories.len() {
            let is_parent_skipped =
                self.directories[self.directories[index].name.parent].is_skipped;
            let directory = &mut self.directories[index];
            match &directory.live {
                None => directory.is_skipped |= is_parent_skipped,
                Some(live) if touched.contains(&index) => {
                    let writable = self.fs.access(InodeId(live.inode), WRITE_AND_SEARCH).await;
                    directory.is_skipped =
                        self.log.check(&directory.name.path, writable)?.is_none();
                    directory.is_touched = true;
                }
                Some(_) => {}
            }
        }
        self.drop_skipped_names();
        Ok(())
    }

    pub fn drop_skipped_names(&mut self) {
        for step in &mut self.steps {
            for file in &mut step.files {
                file.names
                    .retain(|name| !self.directories[name.parent].is_skipped);
            }
            step.files.retain(|file| !file.names.is_empty());
        }
        self.steps.retain(|step| !step.files.is_empty());
    }
}

async fn find_intact(fs: &FileSystem, caller: &Caller, file: &mut File) -> Result<()> {
    for name in &file.names {
        if let Some(live) = &name.existing
            && is_restored(fs, caller, &file.source, live).await?
        {
            file.intact = Some(live.clone());
            break;
        }
    }
    Ok(())
}
