//! `put`, `get` and `cp`: copies named files and trees, each with a run of the engine.
//!
//! A cluster is addressed by path here, so that its audit log names the files.

mod remove;
mod stream;

use std::sync::Arc;

use anyhow::{Result, anyhow};
use cairn_client::{Attributes, Caller, FileSystem, InodeKind};
use cairn_daemon::blocking;
use futures::StreamExt;
use tokio::sync::Mutex;

use self::stream::Stream;
use crate::cluster::ClusterDirectory;
use crate::endpoint::{self, System};
use crate::engine::{Limits, Options, Roots, Run};
use crate::local::LocalDirectory;
use crate::observer::Observer;
use crate::owners::Owners;
use crate::paths::{ends_in_dots, local, through_links};
use crate::policy::{Follow, Overwrite, Policy, XattrScope};
use crate::report::{Report, Verbatim, in_source};
use crate::tree::{Directory, Entry, Target, check_whole, existing};

const PAIRS_AT_ONCE: usize = 64;

/// Where sources and targets are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// From this machine to the cluster. A pipe or a device that is named is read to its end.
    Put,
    /// The same, and if all is on disk, the sources that have not changed are removed.
    Move,
    /// From standard input to the cluster. The source's path is only for messages.
    Input,
    /// From the cluster to this machine.
    Get,
    /// Within the cluster. Copies share the data of their sources.
    Within,
}

/// The path of a source, and that of its copy. An existing directory is merged with the source.
pub type Pair = [Vec<u8>; 2];

/// Copies each pair. Returns whether all is copied; the observer gets each failure.
pub async fn copy(
    (fs, caller): (&FileSystem, Caller),
    route: Route,
    pairs: &[Pair],
    mut policy: Policy,
    observer: Arc<dyn Observer>,
) -> bool {
    let Some([from, to]) = pairs.first() else {
        return true;
    };
    let cluster = System::Cluster(fs.clone(), caller);
    let [source, target] = match route {
        Route::Put | Route::Move | Route::Input => [System::Local, cluster],
        Route::Get => [cluster, System::Local],
        Route::Within => [cluster.clone(), cluster],
    };
    policy.is_durable |= route == Route::Move;
    let batch = Batch {
        owners: endpoint::owners([(&source, from), (&target, to)], false).await,
        options: Arc::new(Options {
            compares_checksums: true,
            shares_data: route == Route::Within,
            records_sources: route == Route::Move,
            ..Options::default()
        }),
        limits: Limits::new(&policy, None),
        report: Report::new(Pair::default(), observer, false),
        parent: Mutex::default(),
        source,
        target,
        route,
        policy,
    };
    let at_once = if policy.overwrite == Overwrite::Ask {
        1
    } else {
        PAIRS_AT_ONCE
    };
    futures::stream::iter(pairs)
        .for_each_concurrent(at_once, |pair| batch.copy(pair))
        .await;
    if !batch.report.finish() {
        return false;
    }
    let stored = batch.report.take_sources();
    if stored.is_empty() {
        return true;
    }
    let named = pairs.iter().map(|[source, _]| local(source)).collect();
    let left = blocking(move || remove::remove_stored(named, stored)).await;
    left.iter()
        .for_each(|text| batch.report.observer().warn(text));
    left.is_empty()
}

/// A directory with its path.
type Parent = (Vec<u8>, Arc<dyn Target>);

/// What the runs of one command share.
struct Batch {
    source: System,
    target: System,
    route: Route,
    policy: Policy,
    options: Arc<Options>,
    owners: Arc<Owners>,
    limits: Arc<Limits>,
    report: Report,
    /// The directory of the last file's copy. Held while it is opened.
    parent: Mutex<Option<Parent>>,
}

impl Batch {
    async fn copy(&self, pair: &Pair) {
        let report = self.report.about(pair.clone());
        if !report.is_aborted()
            && let Some(run) = report.check(b"", self.prepare(pair, &report).await)
        {
            run.execute().await;
        }
    }

    async fn prepare(&self, [from, to]: &Pair, report: &Report) -> Result<Arc<Run>> {
        let (mut policy, mut limits) = (self.policy, self.limits.clone());
        let (source, entry) = in_source(self.open_source(from).await)?;
        if entry.name.is_empty() {
            // A stream has no attributes to keep, and its writer may wait for another stream.
            (policy.keeps_attributes, policy.xattrs) = (false, XattrScope::None);
            limits = Limits::new(&policy, None);
        }
        let (target, name) = match (entry.kind(), &self.target) {
            (InodeKind::Directory, system) => (self.start_of(system, to)?, to.clone()),
            (InodeKind::File, System::Cluster(fs, _)) if policy.replaces() => {
                self.open_parent(
                    &through_links(fs, to)
                        .await
                        .map_err(|text| anyhow!(Verbatim(text)))?,
                )
                .await?
            }
            _ => self.open_parent(to).await?,
        };
        let roots = Roots {
            source,
            target: Some(target),
            is_target_new: false,
            entry: Some((entry, name)),
        };
        Ok(Run::with_policy(
            roots,
            self.options.clone(),
            self.owners.clone(),
            report.clone(),
            (policy, limits),
        )
        .into())
    }

    /// A directory that takes the whole path for a name.
    fn start_of(&self, system: &System, path: &[u8]) -> Result<Arc<dyn Target>> {
        Ok(match system {
            System::Cluster(fs, caller) => {
                ClusterDirectory::at_path(fs, caller, Attributes::default(), b"")
            }
            _ => self.open_local(if path.starts_with(b"/") { b"/" } else { b"." })?,
        })
    }

    fn open_local(&self, path: &[u8]) -> Result<Arc<dyn Target>> {
        Ok(LocalDirectory::top(
            &local(path),
            self.policy.keeps_attributes,
        )?)
    }

    async fn open_source(&self, path: &[u8]) -> Result<(Arc<dyn Directory>, Entry)> {
        if self.route == Route::Input {
            return Ok((Arc::new(Stream(None)), Stream::entry()));
        }
        let start = self.start_of(&self.source, path)?;
        let mut entry = existing(start.stat(path).await?.filter(|_| !path.is_empty()))?;
        if entry.kind() == InodeKind::Symlink {
            let must_follow =
                self.policy.follow == Follow::Always || path.ends_with(b"/") || ends_in_dots(path);
            if must_follow || self.policy.follow == Follow::Named {
                entry = existing(
                    start
                        .follow(path)
                        .await?
                        .or((!must_follow).then_some(entry)),
                )?;
            }
        }
        check_whole(&entry.attributes)?;
        Ok(match (entry.kind(), &self.source) {
            (InodeKind::Fifo | InodeKind::CharDevice | InodeKind::BlockDevice, System::Local) => {
                (Arc::new(Stream(Some(local(path)))), Stream::entry())
            }
            _ => (start, entry),
        })
    }

    /// The directory of a file's copy, and the rest of its path.
    async fn open_parent(&self, path: &[u8]) -> Result<(Arc<dyn Target>, Vec<u8>)> {
        let start = path
            .windows(2)
            .rposition(|it| it[0] == b'/' && it[1] != b'/');
        let (above, name) = path.split_at(start.map_or(0, |slash| slash + 1));
        let mut parent = self.parent.lock().await;
        let directory = match (&*parent, &self.target) {
            (Some((known, directory)), _) if known == above => directory.clone(),
            _ if above.is_empty() => self.start_of(&self.target, path)?,
            (_, System::Cluster(fs, caller)) => {
                ClusterDirectory::at_path(fs, caller, fs.stat(above).await?, above)
            }
            _ => self.open_local(above)?,
        };
        *parent = Some((above.to_vec(), directory.clone()));
        Ok((directory, name.to_vec()))
    }
}
