//! Makes a target tree equal to a source tree, for `dfs sync` and `dfs mirror` (ADR 38).
//!
//! ```text
//! location  what the user types         endpoint  connects to it, and refuses overlapping trees
//! tree      what the engine needs of a file system:  local/  cluster/  hdfs/
//! walk      compares two directories    entry     one name that is not a directory
//! copy      the contents of a file      delete    names that the source lacks
//! metadata  owners, modes, times and extended attributes;  owners: ids of two systems
//! links     hard links                  exclude   patterns       report  counts and errors
//! base      what a mirror knows from its last pair of snapshots;  delta: the ranges to send
//! ```
//!
//! A run keeps no state of its own, so the next one continues where it was interrupted.

pub(crate) mod base;
pub(crate) mod cluster;
mod copy;
mod delete;
mod delta;
pub(crate) mod endpoint;
mod entry;
pub(crate) mod exclude;
mod hdfs;
mod links;
mod local;
pub(crate) mod location;
mod metadata;
pub(crate) mod owners;
pub(crate) mod report;
pub(crate) mod tree;
mod walk;

use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;

use self::base::Base;
use self::copy::Throttle;
use self::delete::PendingDeletions;
use self::exclude::Excludes;
use self::links::HardLinks;
use self::owners::Owners;
use self::report::Report;
use self::tree::{Directory, Entry, Target};
use crate::transfer::LARGE_AT_ONCE;

/// Names that are compared or copied at once. Each durable copy waits for a disk, so many share one sync.
const ENTRIES_AT_ONCE: usize = 256;
/// Directories that are compared at once, besides those above them.
const DIRECTORIES_AT_ONCE: usize = 32;
/// Bytes of small files in memory.
const SMALL_BYTES_AT_ONCE: usize = 32 << 20;

/// When names that the source lacks are deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Deletion {
    #[default]
    Never,
    /// After everything else has succeeded.
    Last,
    /// When they are found. A snapshot keeps the old tree.
    AtOnce,
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) deletion: Deletion,
    pub(crate) is_dry_run: bool,
    pub(crate) compares_checksums: bool,
    /// Directories that differ only in their time count as equal.
    pub(crate) ignores_directory_times: bool,
    pub(crate) excludes: Excludes,
    /// Bytes per second.
    pub(crate) bandwidth: Option<u64>,
}

/// The tops of the two trees.
pub(crate) struct Roots {
    pub(crate) source: Arc<dyn Directory>,
    /// `None` in a dry run if it does not exist.
    pub(crate) target: Option<Arc<dyn Target>>,
    /// To copy one file: its entry in `source`, and the name of its copy in `target`.
    pub(crate) file: Option<(Entry, Vec<u8>)>,
}

/// One pass over both trees: what its tasks share.
pub(crate) struct Run {
    roots: Roots,
    options: Options,
    owners: Arc<Owners>,
    report: Arc<Report>,
    base: Option<Base>,
    links: HardLinks,
    pending: Mutex<PendingDeletions>,
    throttle: Arc<Throttle>,
    entries: Arc<Semaphore>,
    directories: Arc<Semaphore>,
    small_bytes: Semaphore,
    large_files: Semaphore,
}

impl Run {
    pub(crate) fn new(
        roots: Roots,
        options: Options,
        owners: Arc<Owners>,
        report: Arc<Report>,
        base: Option<Base>,
    ) -> Arc<Self> {
        Arc::new(Self {
            throttle: Arc::new(Throttle::new(options.bandwidth)),
            roots,
            options,
            owners,
            report,
            base,
            links: HardLinks::default(),
            pending: Mutex::default(),
            entries: Arc::new(Semaphore::new(ENTRIES_AT_ONCE)),
            directories: Arc::new(Semaphore::new(DIRECTORIES_AT_ONCE)),
            small_bytes: Semaphore::new(SMALL_BYTES_AT_ONCE),
            large_files: Semaphore::new(LARGE_AT_ONCE),
        })
    }

    /// Failures go to the report.
    pub(crate) async fn execute(self: &Arc<Self>) {
        walk::from_roots(self).await;
        delete::pending(self).await;
    }

    /// Whether a directory that was skipped may hold another name of a file that was replaced.
    pub(crate) async fn may_have_split_links(&self) -> anyhow::Result<bool> {
        match &self.base {
            Some(base) => base.is_any_unchanged(self.links.displaced().await).await,
            None => Ok(false),
        }
    }
}
