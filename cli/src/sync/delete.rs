//! Deletes the names that the source lacks, and directories that a file replaces.
//!
//! An excluded name is never deleted, and keeps the directories above it.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use anyhow::{Result, bail, ensure};
use cairn_client::{AttributeChange, InodeKind};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};

use super::report::{Change, in_source};
use super::tree::{Cursor, Entry, Target, below};
use super::walk::{Item, Visit, existing, on_new_stack, unlock};
use super::{Deletion, Run, entry};
use crate::session::complain;

const DIRECTORIES_AT_ONCE: usize = 8;
const NAMES_AT_ONCE: usize = 32;

/// The names that wait for the end of the run, by the path of their directory.
pub(super) type PendingDeletions = BTreeMap<Vec<u8>, Vec<Box<[u8]>>>;

/// Whether an entry is to be deleted now. If it is to be deleted later, this notes it.
pub(super) fn is_due(visit: &Visit, entry: &Entry) -> bool {
    let options = &visit.run.options;
    match options.deletion {
        Deletion::Never => false,
        Deletion::Last if !options.is_dry_run => {
            let mut pending = visit
                .run
                .pending
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            pending
                .entry(visit.path.clone())
                .or_default()
                .push(entry.name.as_slice().into());
            false
        }
        Deletion::Last | Deletion::AtOnce => true,
    }
}

/// Deletes what the source lacks. Returns whether all of it is gone.
pub(super) async fn extraneous(visit: &Visit, entry: &Entry) -> Result<bool> {
    let (run, path) = (&visit.run, below(&visit.path, &entry.name));
    if run.options.excludes.contains(&path, entry.is_directory()) {
        return Ok(false);
    }
    if !run.options.is_dry_run {
        visit.writable().await?;
    }
    let parent = existing(visit.target.clone())?;
    let is_gone = remove(run.clone(), parent, path.clone(), entry.clone()).await?;
    if is_gone {
        run.report.change(Change::Delete, &path);
    }
    Ok(is_gone)
}

/// Deletes a directory that a file replaces. False if that has to wait for the end of the run.
pub(super) async fn make_way(visit: &Visit, directory: &Entry) -> Result<bool> {
    let contents = existing(visit.target.as_deref())?
        .open(directory)
        .await?
        .list();
    if Cursor::new(contents).await?.name().is_some() && !is_due(visit, directory) {
        if visit.run.options.deletion == Deletion::Never {
            bail!(
                "the source has no directory here, and replacing one that is not empty needs --delete"
            );
        }
        return Ok(false);
    }
    replace_directory(visit, directory).await.map(|()| true)
}

async fn replace_directory(visit: &Visit, directory: &Entry) -> Result<()> {
    let is_gone = extraneous(visit, directory).await?;
    ensure!(
        is_gone,
        "the source has no directory here, but this one holds or has an excluded name"
    );
    Ok(())
}

/// Returns whether the entry is gone, or in a dry run would be.
fn remove(
    run: Arc<Run>,
    parent: Arc<dyn Target>,
    path: Vec<u8>,
    entry: Entry,
) -> BoxFuture<'static, Result<bool>> {
    async move {
        let options = &run.options;
        if entry.is_directory() {
            if options.excludes.is_empty()
                && (options.is_dry_run || parent.remove_tree(&entry).await?)
            {
                return Ok(true);
            }
            if !remove_contents(&run, &*parent, &path, &entry).await? {
                return Ok(false);
            }
        }
        if !options.is_dry_run {
            parent.remove(&entry).await?;
        }
        Ok(true)
    }
    .boxed()
}

async fn remove_contents(
    run: &Arc<Run>,
    parent: &dyn Target,
    path: &[u8],
    directory: &Entry,
) -> Result<bool> {
    let options = &run.options;
    let is_unlocked = !options.is_dry_run && unlock(run, parent, directory).await;
    let target = parent.open_target(directory).await?;
    let (mut entries, mut is_empty) = (Cursor::new(target.list()).await?, true);
    while let Some(entry) = entries.next().await? {
        let path = below(path, &entry.name);
        let is_gone = !options.excludes.contains(&path, entry.is_directory())
            && on_new_stack(remove(run.clone(), target.clone(), path.clone(), entry)).await?;
        // With exclusions the directory may stay, so each name is reported.
        if is_gone && !options.excludes.is_empty() {
            run.report.change(Change::Delete, &path);
        }
        is_empty &= is_gone;
    }
    if is_unlocked && !is_empty {
        let mode = Some(directory.attributes.mode);
        let change = AttributeChange {
            mode,
            ..AttributeChange::default()
        };
        parent.set_attributes(directory, change).await?;
    }
    Ok(is_empty)
}

/// Carries out the deletions that were left for the end, unless anything has failed.
pub(super) async fn pending(run: &Arc<Run>) {
    let pending = std::mem::take(&mut *run.pending.lock().unwrap_or_else(PoisonError::into_inner));
    if run.report.has_failed() && !pending.is_empty() {
        run.report
            .progress
            .suspend(|| complain("nothing was deleted, because of the errors above"));
        return;
    }
    let in_directory = async |(path, names): (Vec<u8>, _)| {
        run.report.check(&path, pending_in(run, &path, names).await);
    };
    stream::iter(pending)
        .for_each_concurrent(DIRECTORIES_AT_ONCE, in_directory)
        .await;
}

async fn pending_in(run: &Arc<Run>, path: &[u8], names: Vec<Box<[u8]>>) -> Result<()> {
    let (mut source, mut target) = (
        run.roots.source.clone(),
        existing(run.roots.target.clone())?,
    );
    for name in path
        .split(|&byte| byte == b'/')
        .filter(|name| !name.is_empty())
    {
        let opened = async { source.open(&existing(source.stat(name).await?)?).await };
        source = in_source(opened.await)?;
        target = target
            .open_target(&existing(target.stat(name).await?)?)
            .await?;
    }
    let visit = Visit::open(run, path.to_vec(), source, Some(target)).await?;
    let one = async |name: Box<[u8]>| {
        if !run.report.is_aborted() {
            run.report
                .check(&below(path, &name), pending_name(&visit, &name).await);
        }
    };
    stream::iter(names)
        .for_each_concurrent(NAMES_AT_ONCE, one)
        .await;
    visit.finish(visit.source_entry().await?, false).await
}

/// Looks at both sides again, because much time may have passed.
async fn pending_name(visit: &Arc<Visit>, name: &[u8]) -> Result<()> {
    let Some(entry) = existing(visit.target.as_deref())?.stat(name).await? else {
        return Ok(());
    };
    match in_source(visit.source.stat(name).await)? {
        None => extraneous(visit, &entry).await.map(drop),
        Some(source) if entry.is_directory() && !source.is_directory() => {
            // An unreadable source deletes nothing.
            if source.kind() == InodeKind::File {
                drop(in_source(visit.source.read(&source, 0).await)?);
            }
            replace_directory(visit, &entry).await?;
            let path = below(&visit.path, name);
            let item = Item {
                source,
                name: name.to_vec(),
                path,
                existing: None,
                base: None,
            };
            entry::sync(visit, item).await
        }
        Some(_) => Ok(()),
    }
}
