//! The record and the snapshots of a backup job.
//!
//! The record names a snapshot before it is taken, so that the next run finds what a killed one has
//! left. It names a run as the last one only after that has succeeded.

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{
    Attributes, ErrorCode, FileSystem, InodeId, InodeKind, Place, SnapshotSchedule, XattrMode, join,
};
use cairn_protocol::messages::backup_job::{
    BackupJob, JOB_XATTR_PREFIX, JobSnapshot, MANIFEST_NAME,
};
use prost::Message;

use super::survey::survey;
use crate::mirror::{time_in, time_text};
use crate::observer::Observer;
use crate::paths::{found, is_below, parent};
use crate::text::escape;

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

pub(super) async fn load(fs: &FileSystem, name: &str) -> Result<BackupJob> {
    let found = fs
        .internal()
        .backup_jobs()
        .await?
        .into_iter()
        .find(|it| it.name == name);
    found.with_context(|| format!("there is no backup job {name}: see `dfs backup ls`"))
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
    let Some(own) = snapshot.filter(|it| it.name.starts_with("backup-")) else {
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

/// On a mirror's target, the snapshot of the last round. A new one could show half a round.
async fn of_mirror(fs: &FileSystem, path: &[u8]) -> Result<Option<JobSnapshot>> {
    let mut above = path.to_vec();
    loop {
        let directory = InodeId(fs.stat(&above).await?.inode);
        if let Some(mirror) = fs
            .mirror(directory)
            .await?
            .filter(|it| it.state().is_copy())
        {
            let mut rounds = fs.list_snapshots(directory).await?.snapshots;
            rounds.retain(|it| it.name.starts_with(mirror.snapshot_prefix().as_bytes()));
            let last = rounds
                .pop()
                .context("the mirror has no complete copy yet")?;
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

/// Names what a snapshot of the directory may show only in part.
async fn warn_of_gaps(
    fs: &FileSystem,
    path: &[u8],
    directory: u64,
    observer: &dyn Observer,
) -> Result<()> {
    for mirror in fs.cluster_report(Vec::new()).await?.mirrors {
        if mirror.state().is_copy() && is_below(&mirror.path, path) {
            observer.warn(&format!(
                "{} is a mirror's target, so this backup may hold half of a round there: give it a job of its own",
                escape(&mirror.path)
            ));
        }
    }
    for name in fs.flush_mounts(directory.into()).await?.names {
        observer.warn(&format!(
            "a mount has not confirmed a flush, so this backup may lack its latest changes ({})",
            escape(name.as_bytes())
        ));
    }
    Ok(())
}

/// A run that has its snapshot. One of [`Backup::succeed`] and [`Backup::abandon`] ends it.
pub struct Backup {
    fs: FileSystem,
    job: BackupJob,
    snapshot: JobSnapshot,
}

impl Backup {
    /// Creates the job if it is new, and takes a snapshot. No other run of it may be in progress.
    pub async fn begin(
        fs: &FileSystem,
        name: &str,
        path: &[u8],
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
        release(fs, job.pending.take()).await?;
        let mirrored = of_mirror(fs, &path).await.with_context(|| shown.clone())?;
        let mut own = JobSnapshot::default();
        (own.directory, own.time_ms) = (directory.inode, now_ms);
        own.name = format!("backup-{name}-{}", time_text(now_ms));
        let snapshot = mirrored.clone().unwrap_or(own);
        job.pending = Some(snapshot.clone());
        if mirrored.is_none() && !is_snapshottable(fs, directory.inode).await? {
            job.has_allowed_snapshots = true;
            if directory.uid != 0 {
                observer.warn(&format!(
                    "while the job exists, the owner of {shown} may take snapshots of it too"
                ));
            }
        }
        store(fs, &job).await?;
        if mirrored.is_none() {
            fs.allow_snapshots(&path).await?;
            warn_of_gaps(fs, &path, directory.inode, observer).await?;
            fs.create_snapshot(InodeId(directory.inode), &*snapshot.name)
                .await
                .with_context(|| shown)?;
        }
        Ok(Self {
            fs: fs.clone(),
            job,
            snapshot,
        })
    }

    /// The directory in the snapshot, its manifest, and the number of distinct files and
    /// directories below it. This lists every name.
    pub async fn survey(&self, observer: &dyn Observer) -> Result<(Attributes, Vec<u8>, u64)> {
        let top = open(&self.fs, &self.snapshot).await?;
        let place = Place::entry(top.inode.into(), MANIFEST_NAME.as_bytes());
        if found(self.fs.stat_link(place).await)?.is_some() {
            let path = escape(&join(&self.job.path, MANIFEST_NAME.as_bytes()));
            observer.warn(&format!(
                "{path} is left out, because the manifest has that name: rename it"
            ));
        }
        let (manifest, count) = survey(&self.fs, &self.job, &top, self.snapshot.time_ms).await?;
        Ok((top, manifest.encode()?, count))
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

    /// Fails if the program may have read anything but this run's snapshot.
    pub async fn check(&self) -> Result<()> {
        self.reload().await?;
        open(&self.fs, &self.snapshot).await.map(drop)
    }

    /// Deletes the snapshot of the run before, and records the success.
    pub async fn succeed(self) -> Result<()> {
        let mut job = self.reload().await?;
        release(&self.fs, job.last.take()).await?;
        job.last = job.pending.take();
        store(&self.fs, &job).await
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
