//! Compares a directory of the source with one of the target, by merging their sorted listings.
//!
//! Each subdirectory and each name that needs I/O is a task of its directory. A directory gets its
//! own metadata last, when nothing changes its time any more.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use cairn_client::InodeKind;
use cairn_protocol::trace;
use futures::FutureExt;
use tokio::sync::OnceCell;
use tokio::task::{JoinError, JoinSet};

use super::base::{BaseCursor, BasePair};
use super::directory::unlock;
use super::spelling::{FormerNames, Spellings};
use super::{Run, delete, entry, overwrite};
use crate::observer::Change;
use crate::paths::is_partial_name;
use crate::policy::Follow;
use crate::report::in_source;
use crate::staging::{is_staging_name, staging_prefix};
use crate::tree::{Cursor, Directory, Entry, FileId, ITSELF, Target, below, existing};

/// A pair of open directories.
pub(super) struct Visit {
    pub(super) run: Arc<Run>,
    pub(super) path: Vec<u8>,
    pub(super) source: Arc<dyn Directory>,
    /// `None` in a dry run if it does not exist.
    pub(super) target: Option<Arc<dyn Target>>,
    /// The target directory itself; `None` if the run must not change its metadata.
    pub(super) own: Option<Entry>,
    /// This run has made the target directory, or in a dry run would.
    pub(super) is_new: bool,
    /// The source directories down to this one.
    pub(super) ancestors: Vec<FileId>,
    pub(super) former_names: FormerNames,
    /// Set by the first change in the target directory.
    pub(super) modified: OnceCell<()>,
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
        let Some((file, name)) = run.roots.entry.clone() else {
            let visit = Visit::open(run, Vec::new(), source, target).await?;
            let top = visit.source_entry().await?;
            let listing = in_source(Cursor::new(visit.source.list()).await)?;
            let base = run.base.as_ref().map(|base| base.roots.clone());
            run.source_top.get_or_init(|| top.clone());
            if visit.is_new {
                run.report.change(Change::Create, b"");
            }
            return visit.compare(top, listing, base).await;
        };
        let visit = Arc::new(Visit::new(run, Vec::new(), source, target, None));
        let mut item = Item {
            source: file,
            name,
            path: Vec::new(),
            existing: None,
            base: None,
        };
        if let Some(target) = visit.target.as_ref().filter(|_| run.policy.is_exact()) {
            item.existing = target.stat(&item.name).await?;
            if let Some(existing) = &mut item.existing {
                existing.is_lost = target.is_lost(existing).await?;
            }
            // The user may be allowed to write the directory, but not to list it.
            let _ = visit.find_leftovers_of(&item.name).await;
        }
        let mut tasks = JoinSet::new();
        visit.start(item, &mut tasks).await?;
        join_all(&mut tasks).await;
        visit.discard_leftovers().await?;
        visit.sync().await
    };
    run.report.check(b"", result.await);
}

impl Visit {
    pub(super) fn new(
        run: &Arc<Run>,
        path: Vec<u8>,
        source: Arc<dyn Directory>,
        target: Option<Arc<dyn Target>>,
        own: Option<Entry>,
    ) -> Self {
        if let Some(own) = &own {
            run.target_top.get_or_init(|| own.clone());
        }
        Self {
            is_new: target.is_none(),
            ancestors: Vec::new(),
            former_names: FormerNames::default(),
            run: run.clone(),
            path,
            source,
            target,
            own,
            modified: OnceCell::new(),
            leftovers: Mutex::default(),
        }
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
        Ok(Arc::new(Self::new(run, path, source, target, own)))
    }

    pub(super) async fn source_entry(&self) -> Result<Entry> {
        in_source(self.source.stat(ITSELF).await.and_then(existing))
    }

    /// The target, for a change of its names.
    pub(super) async fn writable(&self) -> Result<&dyn Target> {
        let target = existing(self.target.as_deref())?;
        let unlock = async || {
            if let Some(own) = self.own.as_ref().filter(|_| self.run.policy.is_exact()) {
                unlock(&self.run, target, own).await;
            }
        };
        self.modified.get_or_init(unlock).await;
        Ok(target)
    }

    pub(super) fn default_group(&self) -> Option<u32> {
        self.target.as_ref()?.default_group()
    }

    /// Whether a copy may take the place of what has its name by then. A local disk may have
    /// another file under another spelling of a name that it has not listed.
    pub(super) fn replaces(&self, item: &Item) -> bool {
        let run = &self.run;
        item.existing.is_some()
            || run.policy.replaces()
            || (run.policy.is_exact() && !run.owners.has_local_target())
    }

    pub(super) async fn compare(
        self: &Arc<Self>,
        source: Entry,
        listing: Cursor,
        base: Option<BasePair>,
    ) -> Result<()> {
        let mut tasks = JoinSet::new();
        let merged = self.merge(listing, base, &mut tasks).await;
        join_all(&mut tasks).await;
        merged?;
        if self.run.report.is_aborted() {
            return Ok(());
        }
        self.discard_leftovers().await?;
        self.finish(source).await
    }

    async fn merge(
        self: &Arc<Self>,
        mut sources: Cursor,
        base: Option<BasePair>,
        tasks: &mut JoinSet<()>,
    ) -> Result<()> {
        let run = &self.run;
        let targets = async {
            match &self.target {
                Some(target) if !self.is_new && run.policy.is_exact() => {
                    // A snapshot shares its chunks with the live tree, and cannot mend it.
                    match run.base.as_ref().is_some_and(|it| it.is_rollback) {
                        true => Cursor::new(target.list()).await,
                        false => Cursor::new(target.list_checked().await?).await,
                    }
                }
                // A plain copy only needs to know whether the directory has other names.
                Some(target) if !self.is_new && run.policy.keeps_attributes => {
                    Ok(Cursor::new(target.list()).await.unwrap_or_else(|_| {
                        self.note_other_name();
                        Cursor::empty()
                    }))
                }
                _ => Ok(Cursor::empty()),
            }
        };
        let (mut targets, mut bases) =
            tokio::try_join!(targets, BaseCursor::new(run.base.as_ref(), base))?;
        let mut spellings = Spellings::new(self);
        while !run.report.is_aborted() {
            while let Some(joined) = tasks.try_join_next() {
                resume_panic(joined);
            }
            if targets
                .name()
                .is_some_and(|name| sources.name().is_none_or(|next| name < next))
            {
                let entry = existing(targets.next().await?)?;
                if run.policy.is_exact() {
                    self.extraneous(entry, tasks).await?;
                } else if !is_partial_name(&entry.name) {
                    self.note_other_name();
                    targets = Cursor::empty();
                }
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
            run.kept
                .fetch_add(item.existing.is_some().into(), Ordering::Relaxed);
            if spellings.repeats(&item.name) {
                join_all(tasks).await;
                if run
                    .report
                    .check(&item.path, spellings.check(self, &item.name).await)
                    .is_none()
                {
                    continue;
                }
            }
            let (path, exists) = (item.path.clone(), item.existing.is_some());
            match run.report.check(&path, self.select(item).await) {
                Some(Some(item)) => self.start(item, tasks).await?,
                _ if exists => self.note_other_name(),
                _ => {}
            }
        }
        Ok(())
    }

    /// Follows a link if the policy says so, and examines what a listing could not, which reports
    /// the cause. `None` if the name is excluded.
    async fn select(&self, mut item: Item) -> Result<Option<Item>> {
        let is_excluded = |it: &Item| {
            let options = &self.run.options;
            options
                .excludes
                .contains(&it.path, it.source.is_directory())
        };
        if is_excluded(&item) {
            return Ok(None);
        }
        if let Some(target) = &self.target
            && item
                .existing
                .as_ref()
                .is_some_and(|it| it.kind() == InodeKind::Unspecified)
        {
            item.existing = target.stat(&item.name).await?;
        }
        let found = match item.source.kind() {
            InodeKind::Symlink if self.run.policy.follow == Follow::Always => {
                self.source.follow(&item.name).await
            }
            InodeKind::Unspecified => self.source.stat(&item.name).await,
            _ => return Ok(Some(item)),
        };
        item.source = in_source(found.and_then(existing))?;
        Ok((!is_excluded(&item)).then_some(item))
    }

    async fn start(self: &Arc<Self>, mut item: Item, tasks: &mut JoinSet<()>) -> Result<()> {
        let (run, visit, path) = (self.run.clone(), self.clone(), item.path.clone());
        let exists = item.existing.is_some();
        run.report.examine();
        // A stream has no name.
        if run.options.records_sources && !item.source.name.is_empty() {
            run.report.record_source(&path, &item.source);
        }
        if item.source.is_directory() {
            if run.base.as_ref().is_some_and(|base| base.skips(&item)) {
                return Ok(());
            }
            let permit = run.limits.directories.clone().try_acquire_owned().ok();
            let is_parallel = permit.is_some();
            let task = async move {
                visit.record(&path, exists, visit.clone().subdirectory(item).await);
                drop(permit);
            };
            // Waiting for a permit could deadlock, because the directories above hold them.
            match is_parallel {
                true => spawn(tasks, task),
                false => on_new_stack(task).await,
            }
        } else if entry::needs_no_request(&run, &item) {
            visit.record(&path, exists, entry::sync(&visit, item).await);
        } else {
            let permit = run.limits.entries.clone().acquire_owned().await?;
            spawn(tasks, async move {
                let result = match run.policy.is_exact() {
                    true => Box::pin(entry::sync(&visit, item)).await,
                    false => overwrite::copy(&visit, &mut item).await,
                };
                visit.record(&path, exists, result);
                drop(permit);
            });
        }
        Ok(())
    }

    /// Reports a failure. If the name existed, what it had then stays in the target.
    fn record(&self, path: &[u8], exists: bool, result: Result<()>) {
        if self.run.report.check(path, result).is_none() && exists {
            self.note_other_name();
        }
    }

    async fn extraneous(self: &Arc<Self>, entry: Entry, tasks: &mut JoinSet<()>) -> Result<()> {
        if is_staging_name(&entry.name) && !entry.is_directory() {
            self.leftovers
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(entry);
            return Ok(());
        }
        if self.run.options.deletion == super::Deletion::Never
            || self.run.protects(&below(&self.path, &entry.name), &entry)
        {
            self.note_other_name();
        }
        if delete::is_due(self, &entry) {
            let (visit, permit) = (
                self.clone(),
                self.run.limits.entries.clone().acquire_owned().await?,
            );
            spawn(tasks, async move {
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

    pub(super) async fn sync(&self) -> Result<()> {
        match &self.target {
            Some(target) if self.modified.initialized() && self.run.policy.is_durable => {
                target.sync().await
            }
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

/// Runs a recursive step as a task, so that a deep tree cannot overflow the stack.
pub(super) async fn on_new_stack<T: Send + 'static>(
    step: impl Future<Output = T> + Send + 'static,
) -> T {
    let mut task = JoinSet::new();
    spawn(&mut task, step);
    match task.join_next().await.and_then(resume_panic) {
        Some(result) => result,
        // The runtime is shutting down.
        None => std::future::pending().await,
    }
}

/// The task stays in the caller's trace. Boxing compiles the task machinery once for each result.
fn spawn<T: Send + 'static>(
    tasks: &mut JoinSet<T>,
    task: impl Future<Output = T> + Send + 'static,
) {
    tasks.spawn(trace::within(trace::current(), task.boxed()));
}

async fn join_all(tasks: &mut JoinSet<()>) {
    while let Some(joined) = tasks.join_next().await {
        resume_panic(joined);
    }
}

fn resume_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        joined => joined.ok(),
    }
}
