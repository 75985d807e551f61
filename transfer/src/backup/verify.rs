//! Compares a restored tree with the snapshot of a job's last backup, by the checksums of all files.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{Attributes, Caller, FileSystem, InodeKind};
use cairn_protocol::messages::backup_job::{InodeSettings, MANIFEST_NAME};
use cairn_protocol::snapshot::live_inode;
use prost::Message;

use super::job;
use super::tally::{Found, Pages};
use crate::cluster::ClusterDirectory;
use crate::engine::buckets::{Side, Sides};
use crate::engine::{Deletion, Options, Roots, Run};
use crate::exclude::Excludes;
use crate::observer::Observer;
use crate::owners::Owners;
use crate::report::Report;
use crate::text::escape;

/// The settings that are not the defaults, by path.
async fn settings(fs: &FileSystem, top: &Attributes) -> Result<BTreeMap<Vec<u8>, InodeSettings>> {
    let (mut pages, mut all) = (Pages::new(fs, top.inode), BTreeMap::new());
    let mut next = Some(vec![Found::top(top.clone())]);
    while let Some(page) = next {
        let inodes = Vec::from_iter(page.iter().map(|it| it.attributes.inode));
        for (found, hidden) in page
            .into_iter()
            .zip(fs.internal().hidden_states(&inodes).await?)
        {
            let settings = InodeSettings::decode(&hidden.settings[..])?;
            if settings != InodeSettings::default() {
                all.insert(found.path, settings);
            }
        }
        next = pages.next().await?;
    }
    Ok(all)
}

/// The observer gets each path that differs. If there is none, the job records the time.
pub async fn verify(
    fs: &FileSystem,
    name: &str,
    path: &[u8],
    observer: Arc<dyn Observer>,
) -> Result<Report> {
    let record = job::load(fs, name).await?;
    let snapshot = record
        .last
        .as_ref()
        .with_context(|| format!("the job {name} has had no successful run"))?;
    let (original, restored, shown) = (
        job::open(fs, snapshot).await?,
        fs.stat(path).await?,
        escape(path),
    );
    ensure!(
        restored.kind() == InodeKind::Directory,
        "{shown}: Not a directory"
    );
    ensure!(
        live_inode(restored.inode) != live_inode(original.inode),
        "{shown} is the directory that was backed up: name a restored copy"
    );
    let (superuser, side) = (Caller::default(), |top| Side {
        fs: fs.clone(),
        top,
    });
    let sides = Sides {
        source: side(record.path.clone()),
        target: side(fs.real_path(path).await?),
        ignores_policies: true,
        backfills: false,
        default_block_size: fs.settings().chunk_size,
    };
    let tops = [original.clone(), restored.clone()];
    let roots = Roots {
        source: ClusterDirectory::new(fs, &superuser, original),
        target: Some(ClusterDirectory::new(fs, &superuser, restored)),
        is_target_new: false,
        entry: None,
    };
    let mut excludes = Excludes::default();
    excludes
        .add(format!("/{MANIFEST_NAME}").as_bytes(), true)
        .map_err(anyhow::Error::msg)?;
    let options = Options {
        deletion: Deletion::AtOnce,
        is_dry_run: true,
        compares_checksums: true,
        compares_backup: true,
        excludes,
        ..Options::default()
    };
    let report = Report::new(
        [snapshot.name.clone().into(), path.to_vec()],
        observer,
        true,
    );
    let owners = Arc::new(Owners::between(fs, fs, superuser, true));
    Run::new(roots, options, owners, report.clone(), Some((sides, None)))
        .execute()
        .await;
    ensure!(
        report.finish(),
        "{shown} could not be compared, because of the errors above"
    );
    ensure!(
        !report.has_changes(),
        "{shown} differs from the snapshot {} at the paths above",
        snapshot.name
    );
    let (wanted, found) = (settings(fs, &tops[0]).await?, settings(fs, &tops[1]).await?);
    let mut paths = wanted.keys().chain(found.keys());
    if let Some(path) = paths.find(|it| wanted.get(*it) != found.get(*it)) {
        bail!(
            "{shown} differs from the snapshot {} in the replication, block size, quota, storage policy or trash exemption of ./{}",
            snapshot.name,
            escape(path)
        );
    }
    let mut current = job::load(fs, name).await?;
    current.verified_ms = fs.status_summary().await?.time_ms;
    job::store(fs, &current).await?;
    Ok(report)
}
