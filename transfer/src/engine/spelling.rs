//! Keeps two names of the source from becoming one file on a local disk that ignores case.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use anyhow::{Result, bail, ensure};

use super::walk::{Item, Visit};
use crate::observer::Change;
use crate::report::in_source;
use crate::tree::{Cursor, below, existing};

const COLLISION: &str = "the target takes this name for one that it has: it may ignore case";

/// A hash of a name without its case.
fn folded(name: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(name).to_uppercase().to_lowercase();
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

/// The names that only the target has, by their folded form.
pub(super) type FormerNames = tokio::sync::Mutex<Option<BTreeMap<u64, Vec<u8>>>>;

/// For a name that the target's listing lacks. If the target finds it all the same, under a
/// spelling that the source no longer has, that entry gets the new spelling.
pub(super) async fn adopt(visit: &Visit, item: &mut Item) -> Result<()> {
    let run = &visit.run;
    let may_have_alias = item.existing.is_none() && !visit.is_new && run.owners.has_local_target();
    let Some(target) = visit.target.as_deref().filter(|_| may_have_alias) else {
        return Ok(());
    };
    if target.stat(&item.name).await?.is_none() {
        return Ok(());
    }
    let mut names = visit.former_names.lock().await;
    let names = match &mut *names {
        Some(names) => names,
        none => none.insert(Box::pin(former_names(visit)).await?),
    };
    let Some(former) = names.remove(&folded(&item.name)) else {
        bail!(COLLISION);
    };
    if !run.options.is_dry_run {
        visit.writable().await?.respell(&former, &item.name).await?;
    }
    run.report.change(Change::Update, &item.path);
    item.existing = target.stat(&item.name).await?;
    Ok(())
}

async fn former_names(visit: &Visit) -> Result<BTreeMap<u64, Vec<u8>>> {
    let mut sources = in_source(Cursor::new(visit.source.list()).await)?;
    let mut targets = Cursor::new(existing(visit.target.as_deref())?.list()).await?;
    let mut names = BTreeMap::new();
    while let Some(entry) = targets.next().await? {
        let is_protected = visit.run.protects(&below(&visit.path, &entry.name), &entry);
        if in_source(sources.take(&entry.name).await)?.is_none() && !is_protected {
            names.insert(folded(&entry.name), entry.name);
        }
    }
    Ok(names)
}

/// The folded names of one source directory, for a run that does not list the target.
pub(super) struct Spellings(Option<BTreeSet<u64>>);

impl Spellings {
    pub(super) fn new(visit: &Visit) -> Self {
        let run = &visit.run;
        Self((run.owners.has_local_target() && !run.policy.is_exact()).then(BTreeSet::new))
    }

    /// Whether an earlier name may differ from this one only in case.
    pub(super) fn repeats(&mut self, name: &[u8]) -> bool {
        self.0
            .as_mut()
            .is_some_and(|seen| !seen.insert(folded(name)))
    }

    /// Fails if the target has one file for both. The earlier one's copy must have ended.
    pub(super) async fn check(&mut self, visit: &Visit, name: &[u8]) -> Result<()> {
        let target = existing(visit.target.as_deref())?;
        if target.stat(name).await?.is_none() {
            return Ok(());
        }
        let (mut entries, mut count, key) = (Cursor::new(target.list()).await?, 0, folded(name));
        while let Some(entry) = entries.next().await? {
            count += u32::from(folded(&entry.name) == key);
        }
        ensure!(count > 1, COLLISION);
        // This directory distinguishes case.
        self.0.take_if(|_| name.is_ascii());
        Ok(())
    }
}
