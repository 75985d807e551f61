//! One side of a mirror: its cluster, its record and its snapshots.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use cairn_client::{ErrorCode, FileSystem, InodeId, InodeKind, Mirror, SnapshotInfo};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::damage::Damage;
use crate::location::ClusterPath;
use crate::observer::Observer;
use crate::paths::found;
use crate::text::{about, escape};

/// A round changes a record at most three times.
const UPDATE_ATTEMPTS: u32 = 8;
/// Ends the name of a snapshot whose round has carried the state of S3 objects.
pub(super) const WITH_OBJECTS: &str = "-v2";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// A failure that only the operator can end, so that trying again is of no use.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

pub(super) fn refuse<T>(cause: String) -> Result<T> {
    Err(Refusal(cause).into())
}

/// Refuses to copy from a cluster that requires encryption to one that does not.
pub(super) async fn check_encryption(
    source: &Site,
    fs: &FileSystem,
    to: &ClusterPath,
) -> Result<()> {
    let is_required = async |fs: &FileSystem| fs.internal().confirm_encryption().await;
    if source.check(is_required(&source.fs).await)? && !at(to, is_required(fs).await)? {
        return refuse(format!(
            "the cluster of {} requires encryption, and that of {to} does not: run `dfs admin encryption require` there",
            source.path
        ));
    }
    Ok(())
}

/// A directory that is, or is to become, one side of a mirror.
pub struct Site {
    pub(super) observer: Arc<dyn Observer>,
    pub(super) fs: FileSystem,
    pub(super) path: ClusterPath,
    pub(super) directory: InodeId,
}

/// Names the side in an error.
pub(super) fn at<T>(path: &ClusterPath, result: cairn_client::Result<T>) -> Result<T> {
    result.map_err(|error| anyhow!(about(path.to_string().as_bytes(), &error)))
}

impl Site {
    /// `fs` must be a connection of the superuser that nothing else uses.
    pub async fn new(
        fs: FileSystem,
        path: &ClusterPath,
        observer: Arc<dyn Observer>,
    ) -> Result<Self> {
        let attributes = at(path, fs.stat(&path.path).await)?;
        ensure!(
            attributes.kind() == InodeKind::Directory,
            "{path}: Not a directory"
        );
        Ok(Self {
            observer,
            // The snapshots keep what a round deletes or replaces.
            fs: fs.skipping_trash(),
            path: path.clone(),
            directory: InodeId(attributes.inode),
        })
    }

    pub(super) fn check<T>(&self, result: cairn_client::Result<T>) -> Result<T> {
        at(&self.path, result)
    }

    pub(super) async fn damage(&self) -> Result<Damage> {
        let found = Damage::find(&self.fs, self.directory).await;
        found.with_context(|| format!("{}: look for lost files", self.path))
    }

    /// Refuses to go on with a directory that is no longer the one that the operator named.
    pub(super) async fn check_path(&self) -> Result<()> {
        let now = self.check(found(self.fs.stat(&self.path.path).await))?;
        if now.is_some_and(|it| it.inode == self.directory.0) {
            return Ok(());
        }
        let moved = self.check(self.fs.find_path(self.directory).await)?;
        refuse(format!(
            "{} is no longer the mirror's directory, which is now {}: move it back, or name that path",
            self.path,
            escape(&moved)
        ))
    }

    pub(super) async fn find_record(&self) -> Result<Option<Mirror>> {
        self.check(self.fs.mirror(self.directory).await)
    }

    pub(super) async fn record(&self) -> Result<Mirror> {
        match self.find_record().await? {
            Some(record) => Ok(record),
            None => refuse(format!(
                "{} belongs to no mirror: `dfs mirror init` creates one",
                self.path
            )),
        }
    }

    /// Fails if the record has changed since it was read.
    pub(super) async fn store(&self, mut record: Mirror) -> Result<Mirror> {
        record.path.clone_from(&self.path.path);
        self.check(self.fs.set_mirror(record).await)
    }

    /// Stores a change of `record`. If a round has updated the record since it was read, the change
    /// is applied to the newer one. Fails if the state or the pair has changed.
    pub(super) async fn update(
        &self,
        mut record: Mirror,
        change: impl Fn(&mut Mirror),
    ) -> Result<Mirror> {
        let mut attempts = 1;
        loop {
            let mut changed = record.clone();
            change(&mut changed);
            let error = match self.store(changed).await {
                Err(error) if attempts < UPDATE_ATTEMPTS => error,
                result => return result,
            };
            let is_updated = |newer: &Mirror| {
                *newer != record && (newer.pair, newer.state()) == (record.pair, record.state())
            };
            record = self.record().await.ok().filter(is_updated).ok_or(error)?;
            attempts += 1;
        }
    }

    /// Opens the session with which this process can become the writer. A writer that is replaced
    /// loses that session, and must not open another.
    pub(super) async fn writer_session(&self) -> Result<u64> {
        self.check(self.fs.allow_snapshots(self.directory).await)?;
        let session = self.fs.pin_session();
        ensure!(session != 0, "{}: the session has expired", self.path);
        Ok(session)
    }

    pub(super) async fn now_ms(&self) -> Result<u64> {
        Ok(self.check(self.fs.status_summary().await)?.time_ms)
    }

    /// The snapshots of the pair, oldest first.
    pub(super) async fn snapshots(&self, record: &Mirror) -> Result<Vec<SnapshotInfo>> {
        let mut all = self
            .check(self.fs.list_snapshots(self.directory).await)?
            .snapshots;
        let prefix = record.snapshot_prefix();
        all.retain(|it| it.name.starts_with(prefix.as_bytes()));
        Ok(all)
    }

    /// A silent mount must not stop the mirror. A later round copies its files, and a switch waits for them.
    pub(super) async fn take_snapshot(&self, name: &str) -> Result<()> {
        let fs = self.fs.internal();
        self.check(fs.create_unchecked_snapshot(self.directory, name).await)
    }

    /// Leaves those that a backup job uses. A later round deletes them.
    pub(super) async fn delete_snapshots(
        &self,
        snapshots: impl IntoIterator<Item = &SnapshotInfo>,
    ) -> Result<()> {
        for snapshot in snapshots {
            let jobs = self.check(self.fs.internal().backup_jobs().await)?;
            if jobs
                .iter()
                .any(|it| it.uses(self.directory.0, &snapshot.name))
            {
                continue;
            }
            match self
                .fs
                .delete_snapshot(self.directory, &*snapshot.name)
                .await
            {
                Err(error) if error.code() == ErrorCode::NotFound => {}
                deleted => self.check(deleted)?,
            }
        }
        Ok(())
    }
}

/// A time for the name of a snapshot.
/// A time as the names of snapshots and backups have it.
pub fn time_text(ms: u64) -> String {
    let time = Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default();
    time.strftime(TIME_FORMAT).to_string()
}

/// `mirror-PAIR-TIME-RANDOM`. The time is the source's, from just before the snapshot.
pub(super) fn snapshot_name(record: &Mirror, time_ms: u64) -> String {
    format!(
        "{}{}-{:08x}",
        record.snapshot_prefix(),
        time_text(time_ms),
        rand::random::<u32>()
    )
}

pub(super) fn has_objects(snapshot: &SnapshotInfo) -> bool {
    snapshot.name.ends_with(WITH_OBJECTS.as_bytes())
}

/// The time in the name of a snapshot.
pub(crate) fn time_in(name: &[u8]) -> Option<u64> {
    parse_time(name.split(|&byte| byte == b'-').nth(2)?)
}

/// The inverse of [`time_text`].
pub fn parse_time(text: &[u8]) -> Option<u64> {
    let time = DateTime::strptime(TIME_FORMAT, text)
        .ok()?
        .to_zoned_datetime(TimeZone::UTC)
        .ok()?;
    u64::try_from(time.timestamp().as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use cairn_client::Mirror;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{snapshot_name, time_in};

    #[test]
    fn a_snapshot_name_keeps_its_time() {
        let mut rng = StdRng::seed_from_u64(51);
        for _ in 0..1000 {
            let time_ms = rng.random_range(0..1 << 43) / 10 * 10;
            let name = snapshot_name(&Mirror::default(), time_ms);
            assert_eq!(time_in(name.as_bytes()), Some(time_ms), "{name}");
            assert_eq!(time_in(&name.as_bytes()[..rng.random_range(0..40)]), None);
        }
    }
}
