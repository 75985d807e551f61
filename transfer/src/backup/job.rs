//! The record and the snapshots of a backup job.
//!
//! The record names a snapshot before it is taken, so that the next run finds what a killed one has
//! left. It names a run as the last one only after that has succeeded.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{
    Attributes, ErrorCode, FileSystem, InodeId, InodeKind, Place, SnapshotInfo, SnapshotSchedule,
    XattrMode,
};
use cairn_protocol::messages::backup_job::{BackupJob, FailedRun, JOB_XATTR_PREFIX, JobSnapshot};
use prost::Message;

use super::checksums::Checksums;
use super::index::{Manifest, Text};
use super::survey::{Survey, survey};
use crate::mirror::{time_in, time_text};
use crate::observer::Observer;
use crate::paths::{found, is_below, parent};
use crate::text::escape;

/// Of the cause that a job keeps for a failed run.
const CAUSE_BYTES_MAX: usize = 400;
/// Begins the name of each snapshot that a job takes.
const OWN_PREFIX: &str = "backup-";
const NAME_BYTES_MAX: usize = 64;
/// Bounds the requests of `dfs status`, and the series of the metrics.
const JOBS_MAX: usize = 256;

/// Checks the name of a job, which is also that of a directory and of a systemd instance.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    match text.len() <= NAME_BYTES_MAX
        && text.starts_with(|it: char| it.is_ascii_alphanumeric())
        && text.chars().all(is_allowed)
    {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a job's name has up to {NAME_BYTES_MAX} ASCII letters, digits, `-`, `_` and `.`, and starts with a letter or digit"
        )),
    }
}

pub(super) async fn find(fs: &FileSystem, name: &str) -> Result<Option<BackupJob>> {
    let jobs = fs.internal().backup_jobs().await?;
    Ok(jobs.into_iter().find(|it| it.name == name))
}

pub(super) async fn load(fs: &FileSystem, name: &str) -> Result<BackupJob> {
    let found = find(fs, name).await?;
    found.with_context(|| format!("there is no backup job {name}: see `dfs backup ls`"))
}

/// The manifest of a run, without the names of owners.
pub(super) fn manifest(job: &BackupJob, snapshot: &JobSnapshot) -> Manifest {
    Manifest {
        job: job.name.clone(),
        cluster: job.cluster[..].try_into().unwrap_or_default(),
        path: Text::new(&job.path),
        time_ms: snapshot.time_ms,
        ..Manifest::default()
    }
}

pub(super) async fn store(fs: &FileSystem, job: &BackupJob) -> Result<()> {
    let name = format!("{JOB_XATTR_PREFIX}{}", job.name);
    let set = fs.set_xattr(
        InodeId::ROOT,
        name,
        job.encode_to_vec(),
        XattrMode::Set,
        false,
    );
    set.await.context("store the job's record")
}

/// The job's directory in the snapshot.
pub(super) async fn open(fs: &FileSystem, snapshot: &JobSnapshot) -> Result<Attributes> {
    let all = fs
        .list_snapshots(InodeId(snapshot.directory))
        .await?
        .snapshots;
    let own = all
        .into_iter()
        .find(|it| it.name == snapshot.name.as_bytes());
    let mut top = own
        .with_context(|| format!("the snapshot {} was deleted", snapshot.name))?
        .root;
    for name in snapshot
        .below
        .split(|it| *it == b'/')
        .filter(|it| !it.is_empty())
    {
        let next = found(fs.stat_link(Place::entry(top.inode.into(), name)).await)?;
        let next = next.filter(|it| it.kind() == InodeKind::Directory);
        top = next.context("the last round of the mirror does not have this directory")?;
    }
    Ok(top)
}

/// Deletes a snapshot that the job has taken. A mirror deletes its own.
async fn release(fs: &FileSystem, snapshot: Option<JobSnapshot>) -> Result<()> {
    let Some(own) = snapshot.filter(|it| it.name.starts_with(OWN_PREFIX)) else {
        return Ok(());
    };
    match fs.delete_snapshot(InodeId(own.directory), &*own.name).await {
        Err(error)
            if ![ErrorCode::NotFound, ErrorCode::PreconditionFailed].contains(&error.code()) =>
        {
            Err(error).with_context(|| format!("delete the snapshot {}", own.name))
        }
        _ => Ok(()),
    }
}

/// The snapshot of a mirror's last complete round, if `directory` is the target of one.
async fn last_round(fs: &FileSystem, directory: InodeId) -> Result<Option<Option<SnapshotInfo>>> {
    let Some(mirror) = fs
        .mirror(directory)
        .await?
        .filter(|it| it.state().is_copy())
    else {
        return Ok(None);
    };
    let mut rounds = fs.list_snapshots(directory).await?.snapshots;
    rounds.retain(|it| it.name.starts_with(mirror.snapshot_prefix().as_bytes()));
    Ok(Some(rounds.pop()))
}

/// On a mirror's target, the snapshot of the last round. A new one could show half a round.
async fn of_mirror(fs: &FileSystem, path: &[u8]) -> Result<Option<JobSnapshot>> {
    let mut above = path.to_vec();
    loop {
        let directory = InodeId(fs.stat(&above).await?.inode);
        if let Some(last) = last_round(fs, directory).await? {
            let last = last.context("the mirror has no complete copy yet")?;
            let mut snapshot = JobSnapshot::default();
            (snapshot.directory, snapshot.time_ms) =
                (directory.0, time_in(&last.name).unwrap_or(last.created_ms));
            snapshot.name = String::from_utf8(last.name)?;
            let below = &path[above.len()..];
            snapshot.below = below.strip_prefix(b"/").unwrap_or(below).to_vec();
            return Ok(Some(snapshot));
        } else if directory == InodeId::ROOT {
            return Ok(None);
        }
        above = parent(&above);
    }
}

async fn is_snapshottable(fs: &FileSystem, directory: u64) -> Result<bool> {
    let allowed = fs.snapshottable_directories().await?;
    Ok(allowed.iter().any(|it| it.attributes.inode == directory))
}

/// Returns the targets of mirrors below `path` that were within a round at some time since `begun_ms`.
async fn unsettled_mirrors(fs: &FileSystem, path: &[u8], begun_ms: u64) -> Result<Vec<Vec<u8>>> {
    let mut unsettled = Vec::new();
    for mirror in fs.cluster_report(Vec::new()).await?.mirrors {
        if !is_below(&mirror.path, path) {
            continue;
        }
        let directory = InodeId(mirror.directory);
        let is_settled = match last_round(fs, directory).await? {
            None => true,
            Some(None) => fs.stat(directory).await?.size == 0,
            Some(Some(last)) => {
                last.created_ms < begun_ms
                    && fs
                        .snapshot_diff(directory, Some(&last.name), None)
                        .await?
                        .is_empty()
            }
        };
        unsettled.extend((!is_settled).then_some(mirror.path));
    }
    Ok(unsettled)
}

/// Whether a directory, or one above it, may keep some users out.
pub(super) async fn is_shielded(fs: &FileSystem, path: &[u8]) -> Result<bool> {
    let mut path = path.to_vec();
    loop {
        let directory = found(fs.stat(&path).await)?;
        if directory.is_some_and(|it| it.mode & 0o001 == 0) {
            return Ok(true);
        } else if path == b"/" {
            return Ok(false);
        }
        path = parent(&path);
    }
}

/// Takes the job's snapshot, and returns the reasons why it is incomplete.
async fn take_snapshot(fs: &FileSystem, path: &[u8], own: &JobSnapshot) -> Result<Vec<String>> {
    fs.allow_snapshots(path).await?;
    let taken = fs
        .internal()
        .create_checked_snapshot(InodeId(own.directory), &*own.name);
    let mut gaps = Vec::from_iter(taken.await?);
    for target in unsettled_mirrors(fs, path, own.time_ms).await? {
        gaps.push(format!(
            "{} is a mirror's target, and was within a round: pause that mirror during the run, or give its target a job of its own",
            escape(&target)
        ));
    }
    Ok(gaps)
}

/// Makes the pending run the last backup. The snapshot of the run before stays pending until it is deleted.
async fn promote(fs: &FileSystem, job: &mut BackupJob, is_confirmed: bool) -> Result<()> {
    std::mem::swap(&mut job.last, &mut job.pending);
    job.last
        .iter_mut()
        .for_each(|it| it.is_confirmed = is_confirmed);
    store(fs, job).await?;
    release(fs, job.pending.take()).await?;
    store(fs, job).await
}

/// Ends the run that a killed command has left. It counts if the program's storage has confirmed it.
async fn settle(fs: &FileSystem, job: &mut BackupJob, confirmed_ms: &[u64]) -> Result<()> {
    match job.unfinished_ms() {
        Some(run_ms) if confirmed_ms.contains(&run_ms) => return promote(fs, job, true).await,
        Some(time_ms) => {
            let cause = "the run was killed".to_owned();
            job.failure = Some(FailedRun { time_ms, cause });
        }
        None => {}
    }
    release(fs, job.pending.take()).await
}

/// Notes why a run has failed, if the job exists.
pub async fn record_failure(fs: &FileSystem, name: &str, cause: &str) -> Result<()> {
    let Some(mut job) = find(fs, name).await? else {
        return Ok(());
    };
    job.failure = Some(FailedRun {
        time_ms: fs.status_summary().await?.time_ms,
        cause: cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned(),
    });
    store(fs, &job).await
}

/// A run that has its snapshot. One of [`Backup::succeed`] and [`Backup::abandon`] ends it.
pub struct Backup {
    fs: FileSystem,
    job: BackupJob,
    snapshot: JobSnapshot,
}

impl Backup {
    /// Creates the job if it is new, and names the run's snapshot. `confirmed_ms` has the runs whose
    /// backups the program's storage holds. No other run of the job may be in progress.
    pub async fn begin(
        fs: &FileSystem,
        name: &str,
        path: &[u8],
        confirmed_ms: &[u64],
        observer: &dyn Observer,
    ) -> Result<Self> {
        let (directory, shown) = (fs.stat(path).await?, escape(path));
        ensure!(
            directory.kind() == InodeKind::Directory,
            "{shown}: Not a directory"
        );
        let (jobs, now_ms) = (
            fs.internal().backup_jobs().await?,
            fs.status_summary().await?.time_ms,
        );
        let (path, mut job) = (fs.real_path(path).await?, BackupJob::default());
        match jobs.iter().find(|it| it.name == name) {
            Some(old) if old.path == path => job = old.clone(),
            Some(old) => bail!(
                "the job {name} backs up {}: choose another name, or end it with `dfs backup rm {name}`",
                escape(&old.path)
            ),
            None => {
                ensure!(
                    jobs.len() < JOBS_MAX,
                    "a cluster has at most {JOBS_MAX} backup jobs"
                );
                (job.name, job.cluster) = (name.to_owned(), fs.cluster_id().to_vec());
                (job.path, job.created_ms) = (path.clone(), now_ms);
            }
        }
        settle(fs, &mut job, confirmed_ms).await?;
        // The newest backup must have the latest time, even after a clock has been set back.
        let earlier = confirmed_ms
            .iter()
            .copied()
            .chain(job.last.as_ref().map(|it| it.run_ms));
        let run_ms = earlier.map(|it| it + 1).fold(now_ms, u64::max);
        let mirrored = of_mirror(fs, &path).await.with_context(|| shown.clone())?;
        if mirrored.is_none() && !is_snapshottable(fs, directory.inode).await? {
            job.has_allowed_snapshots = true;
            if directory.uid != 0 {
                observer.warn(&format!(
                    "while the job exists, the owner of {shown} may take snapshots of it too"
                ));
            }
        }
        let mut own = JobSnapshot::default();
        (own.directory, own.time_ms) = (directory.inode, now_ms);
        own.name = format!("{OWN_PREFIX}{name}-{}", time_text(run_ms));
        let snapshot = JobSnapshot {
            run_ms,
            ..mirrored.unwrap_or(own)
        };
        job.pending = Some(snapshot.clone());
        store(fs, &job).await?;
        let fs = fs.clone();
        Ok(Self { fs, job, snapshot })
    }

    /// The time that names this run.
    pub fn run_ms(&self) -> u64 {
        self.snapshot.run_ms
    }

    /// Whether the job has no backup yet.
    pub fn is_first(&self) -> bool {
        self.job.last.is_none()
    }

    /// Takes the snapshot, and lists every name in it. Returns the directory in the snapshot, its
    /// description, and the reasons why it is incomplete. The local file `memory` keeps the checksums
    /// that cost a read, from one run to the next.
    pub async fn survey(&self, memory: &Path) -> Result<(Attributes, Survey, Vec<String>)> {
        let mut manifest = manifest(&self.job, &self.snapshot);
        if self.snapshot.name.starts_with(OWN_PREFIX) {
            manifest.gaps = take_snapshot(&self.fs, &self.job.path, &self.snapshot).await?;
        }
        let (top, gaps) = (open(&self.fs, &self.snapshot).await?, manifest.gaps.clone());
        manifest.is_shielded = top.mode & 0o001 != 0
            && is_shielded(&self.fs, &parent(&self.job.path)).await?
            && self.job.path != b"/";
        let checksums = Checksums::load(&self.fs, memory);
        let survey = survey(&self.fs, &checksums, &top, manifest).await?;
        checksums.save(&self.fs, memory)?;
        Ok((top, survey, gaps))
    }

    /// The record as it is now, unless another machine has begun a run of the job.
    async fn reload(&self) -> Result<BackupJob> {
        let job = load(&self.fs, &self.job.name).await?;
        ensure!(
            job.pending == self.job.pending,
            "another run of the job {} has replaced this one",
            job.name
        );
        Ok(job)
    }

    /// Whether no other run of the job is known to have begun. Its pending backup must stay then.
    pub async fn is_current(&self) -> bool {
        let now = load(&self.fs, &self.job.name).await;
        !now.is_ok_and(|it| it.pending != self.job.pending)
    }

    /// Fails if the program may have read anything but this run's snapshot.
    pub async fn check(&self) -> Result<()> {
        self.reload().await?;
        open(&self.fs, &self.snapshot).await.map(drop)
    }

    /// Records the success, and deletes the snapshot of the run before.
    pub async fn succeed(self, is_confirmed: bool) -> Result<()> {
        promote(&self.fs, &mut self.reload().await?, is_confirmed).await
    }

    /// Deletes this run's snapshot.
    pub async fn abandon(self) -> Result<()> {
        let mut job = self.reload().await?;
        release(&self.fs, job.pending.take()).await?;
        store(&self.fs, &job).await
    }
}

/// Ends a job, and deletes its snapshots.
pub async fn remove(fs: &FileSystem, name: &str) -> Result<()> {
    let job = load(fs, name).await?;
    release(fs, job.pending).await?;
    release(fs, job.last).await?;
    if job.has_allowed_snapshots
        && let Ok(listing) = fs.list_snapshots(&job.path).await
        && listing.snapshots.is_empty()
    {
        let allowed = fs.snapshottable_directories().await?;
        // A schedule shows that the operator now wants snapshots there.
        if allowed
            .iter()
            .any(|it| it.path == job.path && it.schedule == SnapshotSchedule::default())
        {
            fs.disallow_snapshots(&job.path).await?;
        }
    }
    Ok(fs
        .remove_xattr(InodeId::ROOT, format!("{JOB_XATTR_PREFIX}{name}"), false)
        .await?)
}
