//! Decides whether two trees share a directory. A path is not an identity, so each tree is reduced
//! to the file systems behind it and its paths within them.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use cairn_client::FileSystem;
use cairn_daemon::blocking;
use cairn_daemon::disk::resolve_existing;
use cairn_protocol::snapshot::is_read_only;

use crate::endpoint::{Endpoint, System};
use crate::engine::Options;
use crate::mounted::{View, views};
use crate::paths::local;
use crate::tree::ForeignSource;

/// A directory with all below it.
struct Region {
    /// The id of a cluster, the addresses of one whose id is unknown, or a device number.
    system: Vec<u8>,
    path: PathBuf,
    view: Option<View>,
}

pub(crate) async fn exists(
    source: &Endpoint,
    target: &Endpoint,
    options: &Options,
) -> Result<bool> {
    let known = source.cluster().or(target.cluster());
    let mut sources = regions(source, known, options).await?;
    if options.stays_on_file_system
        && let Some(own) = sources.first().map(|it| it.system.clone())
    {
        sources.retain(|it| it.system == own);
    }
    for region in regions(target, known, options).await? {
        let meets = |path: &Path| path.starts_with(&region.path) || region.path.starts_with(path);
        if sources
            .iter()
            .any(|it| it.system == region.system && meets(&it.path))
        {
            return Ok(true);
        }
        if let System::Foreign(foreign) = &source.system
            && meets(&local(&source.path))
            && !source.top.as_ref().is_some_and(|it| is_read_only(it.inode))
            && is_same_system(&**foreign, &region, known).await?
        {
            return Ok(true);
        }
    }
    let (System::Local, System::Local) = (&source.system, &target.system) else {
        return Ok(false);
    };
    // A disk that ignores case has several paths for one directory.
    let (a, b) = (local(&source.path), local(&target.path));
    Ok(blocking(move || contains(&a, &b) || contains(&b, &a)).await)
}

/// Compares inodes. Blocks.
fn contains(outer: &Path, inner: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    id(outer).is_some_and(|outer| {
        resolve_existing(inner)
            .ancestors()
            .any(|it| id(it) == Some(outer))
    })
}

/// Leaves out snapshots, which no change can reach, and excluded mounts.
async fn regions(
    tree: &Endpoint,
    known: Option<&FileSystem>,
    options: &Options,
) -> Result<Vec<Region>> {
    let is_snapshot = tree.top.as_ref().is_some_and(|it| is_read_only(it.inode));
    let mut regions = Vec::new();
    match &tree.system {
        System::Cluster(fs, _) if !is_snapshot => regions.push(Region {
            system: fs.cluster_id().to_vec(),
            path: local(&fs.real_prefix(&tree.path).await?),
            view: None,
        }),
        System::Cluster(..) | System::Foreign(_) => {}
        System::Local => {
            let is_skipped = |path: &Path| {
                let path = path.as_os_str().as_bytes();
                !path.is_empty() && options.excludes.contains(path, true)
            };
            for mut view in views(&local(&tree.path)).await {
                if view.below.ancestors().any(is_skipped)
                    || (is_snapshot && view.is_top() && view.is_cluster())
                {
                    continue;
                }
                let system = match view.identify(known).await {
                    Some(id) => id.to_vec(),
                    None if view.is_cluster() => view.mount.source.clone(),
                    None => view.mount.device.clone().into_bytes(),
                };
                regions.push(Region {
                    system,
                    path: view.path(),
                    view: Some(view),
                });
            }
        }
    }
    Ok(regions)
}

/// Hadoop's protocol has no call for a cluster's id, so this compares the number and the time of
/// the highest directory that both sides show.
async fn is_same_system(
    foreign: &dyn ForeignSource,
    region: &Region,
    cluster: Option<&FileSystem>,
) -> Result<bool> {
    let path = match &region.view {
        Some(view) if !view.is_cluster() => return Ok(false),
        Some(view) => view.mount.root.as_os_str().as_bytes(),
        None => b"/",
    };
    let own = async || match &region.view {
        Some(view) => {
            let it = view.stat_mount_point().await?;
            Some((
                it.ino(),
                (it.mtime() * 1000 + it.mtime_nsec() / 1_000_000).cast_unsigned(),
            ))
        }
        None => cluster?
            .stat(path)
            .await
            .ok()
            .map(|it| (it.inode, it.mtime_ns / 1_000_000)),
    };
    let (before, there, after) = (own().await, foreign.find(path).await?, own().await);
    Ok(there.is_some_and(|it| {
        (before..=after).contains(&Some((
            it.attributes.inode,
            it.attributes.mtime_ns / 1_000_000,
        )))
    }))
}
