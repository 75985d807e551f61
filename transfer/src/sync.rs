//! `dfs sync`: checks a source and a target, and makes the target an exact copy.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};

use crate::endpoint::{self, Endpoint};
pub use crate::engine::{Deletion, Options};
use crate::engine::{Roots, Run};
use crate::exclude::Excludes;
use crate::observer::Observer;
use crate::overlap;
use crate::paths::{base_name, parent};
use crate::report::Report;
use crate::tree::{Cursor, Listing, check_whole, existing};

/// Fails if the run cannot begin. Later failures go to the observer and to [`Report::finish`].
pub async fn sync(
    source: &Endpoint,
    target: &Endpoint,
    options: Options,
    observer: Arc<dyn Observer>,
) -> Result<Report> {
    let roots = open(source, target, &options).await?;
    if options.deletion != Deletion::Never && !options.allows_empty_source {
        check_not_empty(source, &roots, &options.excludes).await?;
    }
    let both = [source, target];
    let report = Report::new(
        both.map(|it| it.location.to_string().into()),
        observer,
        true,
    );
    let owners = endpoint::owners(both.map(|it| (&it.system, &*it.path)), options.is_dry_run).await;
    Run::new(roots, options, owners, report.clone(), None)
        .execute()
        .await;
    Ok(report)
}

/// Checks the pair, and creates the target unless this is a dry run.
async fn open(source: &Endpoint, target: &Endpoint, options: &Options) -> Result<Roots> {
    let is_tree = source.fail(existing(source.is_directory()))?;
    source.fail(source.top.iter().try_for_each(check_whole))?;
    match target.is_directory() {
        Some(true) if !is_tree => bail!(
            "{} is a directory, but the source is not: add the name of the copy",
            target.location
        ),
        Some(false) if is_tree => {
            bail!("{} is not a directory, but the source is", target.location)
        }
        _ => ensure!(
            !overlap::exists(source, target, options).await?,
            "{} and {} overlap: neither may be, or contain, the other",
            source.location,
            target.location
        ),
    }
    let top = |path: &[u8]| if is_tree { path.to_vec() } else { parent(path) };
    let directory = source.fail(source.open_source(&top(&source.path)).await)?;
    let mut file = None;
    if !is_tree {
        let entry = directory
            .stat(&base_name(&source.path))
            .await
            .and_then(existing);
        file = Some((source.fail(entry)?, base_name(&target.path)));
    }
    let is_target_new = target.is_directory().is_none();
    if is_target_new && !options.is_dry_run {
        target.fail(target.make_directories(is_tree, options.umask).await)?;
    }
    let opened = target.fail(target.open_target(&top(&target.path)).await)?;
    Ok(Roots {
        source: directory,
        target: opened,
        is_target_new,
        entry: file,
    })
}

/// Whether a directory has a name that counts: a new disk has `lost+found`.
async fn has_names(listing: Listing, excludes: &Excludes) -> Result<bool> {
    let mut entries = Cursor::new(listing).await?;
    while let Some(entry) = entries.next().await? {
        if entry.name != b"lost+found" && !excludes.contains(&entry.name, entry.is_directory()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An empty source is often a disk that is not mounted, or a new one.
async fn check_not_empty(source: &Endpoint, roots: &Roots, excludes: &Excludes) -> Result<()> {
    let Some(target) = roots.target.as_ref().filter(|_| roots.entry.is_none()) else {
        return Ok(());
    };
    if !source.fail(has_names(roots.source.list(), excludes).await)?
        && has_names(target.list(), excludes)
            .await
            .context("list the target")?
    {
        bail!(
            "{} has nothing to copy, so everything in the target would be deleted: confirm that with --allow-empty",
            source.location
        );
    }
    Ok(())
}
