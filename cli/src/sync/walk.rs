//! Compares a directory of the source with one of the target, by merging their sorted listings.
//!
//! Each subdirectory and each name that needs I/O is a task of its directory. A directory gets its
//! own metadata last, when nothing changes its time any more.

use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result};
use cairn_client::AttributeChange;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::OnceCell;
use tokio::task::{JoinError, JoinSet};

use super::base::{BaseCursor, BasePair};
use super::copy::{is_staging_name, staging_prefix};
use super::metadata::{Wanted, current_xattrs};
use super::report::{Change, in_source};
use super::tree::{Cursor, Directory, Entry, ITSELF, Target, below};
use super::{Run, delete, entry};
use crate::transfer::FILLING;
use crate::transfer::losses::Loss;

/// A pair of open directories.
pub(super) struct Visit {
    pub(super) run: Arc<Run>,
    pub(super) path: Vec<u8>,
    pub(super) source: Arc<dyn Directory>,
    /// `None` in a dry run if it does not exist.
    pub(super) target: Option<Arc<dyn Target>>,
    /// The target directory itself; `None` if the run must not change its metadata.
    own: Option<Entry>,
    /// Set by the first change in the target directory.
    modified: OnceCell<()>,
    /// The staged files of earlier runs that the listing has shown so far.
    pub(super) leftovers: Mutex<Vec<Entry>>,
}

/// One name of a directory.
pub(super) struct Item {
    pub(super) source: Entry,
    /// The name in the target.
    pub(super) name: Vec<u8>,
    pub(super) path: Vec<u8>,
    pub(super) existing: Option<Entry>,
    pub(super) base: Option<BasePair>,
}

pub(super) async fn from_roots(run: &Arc<Run>) {
    let result = async {
        let (source, target) = (run.roots.source.clone(), run.roots.target.clone());
        let Some((file, name)) = run.roots.file.clone() else {
            let visit = Visit::open(run, Vec::new(), source, target).await?;
            let top = visit.source_entry().await?;
            let listing = in_source(Cursor::new(visit.source.list()).await)?;
            let base = run.base.as_ref().map(|base| base.roots.clone());
            let is_new = visit.target.is_none();
            if is_new {
                run.report.change(Change::Create, b"");
            }
            return visit.compare(top, listing, base, is_new).await;
        };
        let visit = Visit::new(run, Vec::new(), source, target, None);
        let existing = match &visit.target {
            Some(target) => target.stat(&name).await?,
            None => None,
        };
        // The user may be allowed to write the directory, but not to list it.
        let _ = visit.find_leftovers_of(&name).await;
        run.report.examine();
        let item = Item {
            source: file,
            name,
            path: Vec::new(),
            existing,
            base: None,
        };
        entry::sync(&visit, item).await?;
        visit.discard_leftovers().await?;
        visit.sync().await
    };
    run.report.check(b"", result.await);
}

impl Visit {
    fn new(
        run: &Arc<Run>,
        path: Vec<u8>,
        source: Arc<dyn Directory>,
        target: Option<Arc<dyn Target>>,
        own: Option<Entry>,
    ) -> Arc<Self> {
        Arc::new(Self {
            run: run.clone(),
            path,
            source,
            target,
            own,
            modified: OnceCell::new(),
            leftovers: Mutex::default(),
        })
    }

    pub(super) async fn open(
        run: &Arc<Run>,
        path: Vec<u8>,
        source: Arc<dyn Directory>,
        target: Option<Arc<dyn Target>>,
    ) -> Result<Arc<Self>> {
        let own = match &target {
            Some(target) => Some(existing(target.stat(ITSELF).await?)?),
            None => None,
        };
        Ok(Self::new(run, path, source, target, own))
    }

    pub(super) async fn source_entry(&self) -> Result<Entry> {
        in_source(self.source.stat(ITSELF).await.and_then(existing))
    }

    /// The target, for a change of its names.
    pub(super) async fn writable(&self) -> Result<&dyn Target> {
        let target = existing(self.target.as_deref())?;
        let unlock = async || {
            if let Some(own) = &self.own {
                unlock(&self.run, target, own).await;
            }
        };
        self.modified.get_or_init(unlock).await;
        Ok(target)
    }

    async fn compare(
        self: &Arc<Self>,
        source: Entry,
        listing: Cursor,
        base: Option<BasePair>,
        is_new: bool,
    ) -> Result<()> {
        let mut tasks = JoinSet::new();
        let merged = self.merge(listing, base, is_new, &mut tasks).await;
        while let Some(joined) = tasks.join_next().await {
            resume_panic(joined);
        }
        merged?;
        if self.run.report.is_aborted() {
            return Ok(());
        }
        self.discard_leftovers().await?;
        self.finish(source, is_new).await
    }

    async fn merge(
        self: &Arc<Self>,
        mut sources: Cursor,
        base: Option<BasePair>,
        is_new: bool,
        tasks: &mut JoinSet<()>,
    ) -> Result<()> {
        let run = &self.run;
        let targets = async {
            match &self.target {
                Some(target) if !is_new => Cursor::new(target.list()).await,
                _ => Ok(Cursor::empty()),
            }
        };
        let (mut targets, mut bases) =
            tokio::try_join!(targets, BaseCursor::new(run.base.as_ref(), base))?;
        while !run.report.is_aborted() {
            while let Some(joined) = tasks.try_join_next() {
                resume_panic(joined);
            }
            if targets
                .name()
                .is_some_and(|name| sources.name().is_none_or(|next| name < next))
            {
                self.extraneous(existing(targets.next().await?)?, tasks)
                    .await?;
                continue;
            }
            let Some(source) = in_source(sources.next().await)? else {
                break;
            };
            let item = Item {
                existing: targets.take(&source.name).await?,
                base: bases.take(&source.name).await?,
                path: below(&self.path, &source.name),
                name: source.name.clone(),
                source,
            };
            if !run
                .options
                .excludes
                .contains(&item.path, item.source.is_directory())
            {
                run.report.examine();
                self.start(item, tasks).await?;
            }
        }
        Ok(())
    }

    async fn start(self: &Arc<Self>, item: Item, tasks: &mut JoinSet<()>) -> Result<()> {
        let (run, visit, path) = (self.run.clone(), self.clone(), item.path.clone());
        if item.source.is_directory() {
            if run.base.as_ref().is_some_and(|base| base.skips(&item)) {
                return Ok(());
            }
            let permit = run.directories.clone().try_acquire_owned().ok();
            let is_parallel = permit.is_some();
            let task = async move {
                run.report.check(&path, visit.subdirectory(item).await);
                drop(permit);
            };
            // Waiting for a permit could deadlock, because the directories above hold them.
            match is_parallel {
                true => drop(tasks.spawn(task)),
                false => on_new_stack(task).await,
            }
        } else if entry::needs_no_request(&run, &item) {
            run.report.check(&path, entry::sync(&visit, item).await);
        } else {
            let permit = run.entries.clone().acquire_owned().await?;
            tasks.spawn(async move {
                run.report.check(&path, entry::sync(&visit, item).await);
                drop(permit);
            });
        }
        Ok(())
    }

    async fn extraneous(self: &Arc<Self>, entry: Entry, tasks: &mut JoinSet<()>) -> Result<()> {
        if is_staging_name(&entry.name) && !entry.is_directory() {
            self.leftovers
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(entry);
        } else if delete::is_due(self, &entry) {
            let (visit, permit) = (
                self.clone(),
                self.run.entries.clone().acquire_owned().await?,
            );
            tasks.spawn(async move {
                let path = below(&visit.path, &entry.name);
                visit
                    .run
                    .report
                    .check(&path, delete::extraneous(&visit, &entry).await);
                drop(permit);
            });
        }
        Ok(())
    }

    fn subdirectory(self: Arc<Self>, item: Item) -> BoxFuture<'static, Result<()>> {
        async move {
            let run = &self.run;
            // The source is read first: an unreadable one replaces nothing.
            let source = in_source(self.source.open(&item.source).await)?;
            let listing = in_source(Cursor::new(source.list()).await)?;
            let base = match &run.base {
                Some(base) => base.counterpart(&item.source, item.base.clone()).await?,
                None => None,
            };
            let is_new = !item.existing.as_ref().is_some_and(Entry::is_directory);
            let mut own = match is_new {
                true => self.make_directory(&item).await?,
                false => item.existing,
            };
            let mut target = None;
            if let (Some(parent), Some(own)) = (&self.target, &mut own) {
                target = Some(parent.open_target(own).await?);
                own.name = ITSELF.to_vec();
            }
            let visit = Self::new(run, item.path, source, target, own);
            let source = Entry {
                name: ITSELF.to_vec(),
                ..item.source
            };
            visit.compare(source, listing, base, is_new).await
        }
        .boxed()
    }

    async fn make_directory(&self, item: &Item) -> Result<Option<Entry>> {
        let made = match self.run.options.is_dry_run {
            true => None,
            false => {
                let target = self.writable().await?;
                if let Some(existing) = &item.existing {
                    target.remove(existing).await?;
                }
                Some(target.make_directory(&item.name).await?)
            }
        };
        self.run.report.change(item.change(), &item.path);
        Ok(made)
    }

    /// For a run that copies one file. The listing ends after that file's staging names.
    async fn find_leftovers_of(&self, name: &[u8]) -> Result<()> {
        let mut entries = Cursor::new(existing(self.target.as_deref())?.list()).await?;
        let prefix = staging_prefix(name).into_bytes();
        while let Some(entry) = entries.next().await? {
            if entry.name.starts_with(&prefix) {
                let mut leftovers = self
                    .leftovers
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                leftovers.extend(
                    Some(entry).filter(|it| is_staging_name(&it.name) && !it.is_directory()),
                );
            } else if entry.name > prefix {
                break;
            }
        }
        Ok(())
    }

    /// Removes what earlier runs have staged, unless this run has failed to complete it again.
    async fn discard_leftovers(&self) -> Result<()> {
        let leftovers = std::mem::take(
            &mut *self
                .leftovers
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
        if self.run.options.is_dry_run || self.run.report.has_failed() {
            return Ok(());
        }
        for leftover in leftovers {
            self.writable().await?.discard(&leftover).await?;
        }
        Ok(())
    }

    /// Gives the target directory the metadata of `source`.
    pub(super) async fn finish(&self, source: Entry, is_new: bool) -> Result<()> {
        let (Some(target), Some(own)) = (self.target.as_deref(), &self.own) else {
            return Ok(());
        };
        let run = &self.run;
        let mut wanted = Wanted::read(&run.owners, &*self.source, source).await?;
        let current = current_xattrs(&run.owners, target, own).await?;
        let differs = match run.options.ignores_directory_times {
            true => wanted.differs_from(own, &current),
            false => !wanted.matches(own, &current),
        };
        if !run.options.is_dry_run && (differs || self.modified.initialized()) {
            wanted.apply(&run.owners, target, own, &current).await?;
        } else {
            wanted.losses.retain(Loss::is_failure);
        }
        if differs && !is_new {
            run.report.change(Change::Update, &self.path);
        }
        run.report.lose(&self.path, wanted.losses);
        self.sync().await
    }

    async fn sync(&self) -> Result<()> {
        match &self.target {
            Some(target) if self.modified.initialized() => target.sync().await,
            _ => Ok(()),
        }
    }
}

impl Item {
    /// What a new copy means for this name.
    pub(super) fn change(&self) -> Change {
        match self.existing {
            Some(_) => Change::Replace,
            None => Change::Create,
        }
    }
}

/// Lets the owner change the names in a read-only directory. Returns whether its mode has changed.
pub(super) async fn unlock(run: &Run, target: &dyn Target, directory: &Entry) -> bool {
    let mode = directory.attributes.mode;
    let change = AttributeChange {
        mode: Some(mode | FILLING),
        ..AttributeChange::default()
    };
    // A user other than the owner may be able to write all the same.
    !run.owners.is_root()
        && mode & FILLING != FILLING
        && target.set_attributes(directory, change).await.is_ok()
}

pub(super) fn existing<T>(found: Option<T>) -> Result<T> {
    found.context("No such file or directory")
}

/// Runs a recursive step as a task, so that a deep tree cannot overflow the stack.
pub(super) async fn on_new_stack<T: Send + 'static>(
    step: impl Future<Output = T> + Send + 'static,
) -> T {
    let mut task = JoinSet::new();
    task.spawn(step);
    match task.join_next().await.and_then(resume_panic) {
        Some(result) => result,
        // The runtime is shutting down.
        None => std::future::pending().await,
    }
}

fn resume_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        joined => joined.ok(),
    }
}
