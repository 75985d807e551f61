//! Whose the volumes are: every one carries the cluster, the datanode's number and the datanode's uuid, so that a disk
//! moved to another machine or cluster is noticed before a byte of it is served.
//!
//! `DATANODE` on each volume is a durable file with the datanode's uuid (16 bytes). It is written before the volume is
//! used, and is the same on all volumes: a new volume takes over the others' uuid.

mod encryption;
mod roster;

use std::collections::BTreeSet;
use std::io;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::Rng;

use cairn_daemon::disk::Disk;
use cairn_daemon::durable::{self, DurableError, Magic};
use cairn_daemon::identity::{DataDir, DataDirError, Uuid, expect_unlocked};
use cairn_protocol::messages::datanode::VolumeReport;
use cairn_protocol::messages::encryption::EncryptionReport;

use self::roster::Roster;
use crate::chunk_store::{ChunkStore, Volume, VolumeOptions};
use crate::error::DatanodeError;

const KIND: &str = "volume";
const LAYOUT: u32 = 1;
const UUID_NAME: &str = "DATANODE";
const UUID_MAGIC: Magic = *b"CAIRNdno";
const UUID_VERSION: u32 = 1;
/// The same payload, on a volume that may have a journal. Software that cannot replay one refuses it.
const UUID_VERSION_JOURNALED: u32 = 2;

/// The opened volumes of one datanode.
pub(crate) struct Volumes {
    pub(crate) uuid: Uuid,
    pub(crate) store: Arc<ChunkStore>,
    /// The configured volumes that could not be opened, as the leader is told of them.
    pub(crate) left_out: Vec<VolumeReport>,
    encryption: EncryptionReport,
    /// The volumes may move to a cluster that was recovered from theirs.
    adopt: bool,
    /// Held while identities are read or written down.
    dirs: Mutex<Vec<DataDir>>,
}

impl Volumes {
    /// Opens all volumes, and makes those that are empty directories. A disk that is absent or cannot be used is left out and
    /// reported, as long as another works; anything else that is wrong refuses the start. Blocks.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        paths: &[PathBuf],
        options: VolumeOptions,
        adopt: bool,
        rng: &mut dyn Rng,
    ) -> Result<Self, DatanodeError> {
        check_unlocked(&**disk, paths)?;
        let roster = Roster::read(&**disk, paths);
        let (mut dirs, mut left_out) = (Vec::new(), Vec::new());
        for path in paths {
            if let Some(reason) = roster.absence(&**disk, path) {
                left_out.push(leave_out(path, &reason));
                continue;
            }
            match DataDir::open(Arc::clone(disk), path, KIND, LAYOUT, rng) {
                Ok(dir) => dirs.push(dir),
                Err(DataDirError::Io(error) | DataDirError::Durable(DurableError::Io(error))) => {
                    left_out.push(leave_out(path, &error));
                }
                Err(error) => return Err(DatanodeError::Volume(error.to_string())),
            }
        }
        if !adopt {
            common(&dirs, "cluster", |dir| dir.identity().cluster).map_err(|error| {
                DatanodeError::WrongCluster(format!(
                    "{error}, unless the cluster was recovered: then start with --adopt"
                ))
            })?;
        }
        common(&dirs, "datanode number", |dir| dir.identity().node)?;
        let uuid = agree_on_uuid(&**disk, &mut dirs, &mut left_out, rng)?;
        let mut volumes = Vec::new();
        let usable = Vec::from_iter(dirs.iter().map(DataDir::path));
        let scans = in_parallel(&usable, |path| {
            Volume::open(Arc::clone(disk), path, options)
        });
        for (dir, scan) in dirs.iter().zip(scans) {
            match scan {
                Ok(volume) => volumes.push(Arc::new(volume)),
                Err(error) => left_out.push(leave_out(dir.path(), &error)),
            }
        }
        if volumes.is_empty() {
            let causes = left_out.iter();
            let causes = Vec::from_iter(causes.map(|it| format!("{}: {}", it.path, it.reason)));
            return Err(DatanodeError::Volume(format!(
                "none of the volumes can be used: {}",
                causes.join("; ")
            )));
        }
        roster.record(&**disk, &Vec::from_iter(volumes.iter().map(|it| it.path())));
        Ok(Self {
            uuid,
            store: Arc::new(ChunkStore::new(volumes)),
            left_out,
            encryption: EncryptionReport::default(),
            adopt,
            dirs: Mutex::new(dirs),
        })
    }

    /// Writes down the cluster and the number that it gave to this datanode, once and for good. Blocks.
    pub(crate) fn join(&self, cluster: Uuid, node: u64) -> Result<(), DatanodeError> {
        for dir in self.dirs().iter_mut() {
            let joined = dir.join_cluster(cluster).and_then(|()| dir.join_node(node));
            joined.map_err(|error| match error {
                DataDirError::WrongCluster { .. } | DataDirError::WrongNode { .. } => {
                    DatanodeError::WrongCluster(error.to_string())
                }
                other => DatanodeError::Volume(other.to_string()),
            })?;
        }
        Ok(())
    }

    /// The cluster that they belong to; `None` before the first registration.
    pub(crate) fn cluster(&self) -> Option<Uuid> {
        self.dirs().iter().find_map(|dir| dir.identity().cluster)
    }

    /// With `--adopt`, every cluster that one of them belongs to. There are several after an interrupted adoption.
    pub(crate) fn former_clusters(&self) -> BTreeSet<Vec<u8>> {
        let dirs = self.dirs();
        let clusters = dirs.iter().filter_map(|dir| dir.identity().cluster);
        let clusters = clusters.filter(|_| self.adopt);
        clusters.map(|id| id.0.to_vec()).collect()
    }

    /// Moves all volumes to a cluster that was recovered from theirs. Does nothing without `--adopt`. Blocks.
    pub(crate) fn adopt(&self, cluster: Uuid) -> Result<(), DatanodeError> {
        for dir in self.dirs().iter_mut().filter(|_| self.adopt) {
            let changed = dir.change_cluster(cluster);
            changed.map_err(|error| DatanodeError::Volume(error.to_string()))?;
        }
        Ok(())
    }

    /// The number that the cluster gave to this datanode; `None` before the first registration.
    pub(crate) fn node(&self) -> Option<u64> {
        self.dirs().iter().find_map(|dir| dir.identity().node)
    }

    /// Whether a volume was added or replaced since the last registration.
    pub(crate) fn has_new_volume(&self) -> bool {
        self.node().is_some() && self.dirs().iter().any(|dir| dir.identity().node.is_none())
    }

    /// Fails once a volume has been locked under the running datanode.
    pub(crate) fn check_still_unlocked(&self) -> Result<(), DatanodeError> {
        let Some(volume) = self.store.volumes().iter().find(|it| it.is_locked()) else {
            return Ok(());
        };
        let path = volume.path().to_owned();
        Err(DatanodeError::Volume(
            DataDirError::Locked { path }.to_string(),
        ))
    }

    /// Where they are, for people.
    pub(crate) fn paths(&self) -> String {
        let paths: Vec<String> = self
            .dirs()
            .iter()
            .map(|dir| dir.path().display().to_string())
            .collect();
        paths.join(", ")
    }

    fn dirs(&self) -> MutexGuard<'_, Vec<DataDir>> {
        // An identity is changed in memory only after it was written.
        self.dirs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A locked volume is whole, so the datanode must not go on without it and report its replicas as
/// lost. Blocks.
pub(crate) fn check_unlocked(disk: &dyn Disk, paths: &[PathBuf]) -> Result<(), DatanodeError> {
    let checked = paths.iter().try_for_each(|it| expect_unlocked(disk, it));
    checked.map_err(|error| DatanodeError::Volume(error.to_string()))
}

/// Starts or stops a volume's journal, and locks older software out for as long as it exists. Blocks.
pub(crate) fn set_journaled(volume: &Volume, uuid: Uuid, is_journaled: bool) {
    let (disk, path) = (volume.disk(), volume.path().join(UUID_NAME));
    let mark = |version| durable::write(disk, &path, &UUID_MAGIC, version, &uuid.0);
    let change = || -> Result<(), Box<dyn std::error::Error>> {
        // Writes nothing to a directory that was emptied or unmounted.
        let found = durable::read(disk, &path, &UUID_MAGIC, UUID_VERSION_JOURNALED)?;
        let version = found.ok_or("its DATANODE file is missing")?.version;
        if is_journaled {
            mark(UUID_VERSION_JOURNALED)?;
            volume.journal.start()?;
        } else if version != UUID_VERSION {
            volume.journal.stop()?;
            mark(UUID_VERSION)?;
        }
        Ok(())
    };
    if let Err(error) = change() {
        let action = if is_journaled { "create" } else { "remove" };
        tracing::warn!(volume = %volume.path().display(), %error, "cannot {action} the journal");
    }
}

/// Runs `work` on one thread for each volume, and returns the results in order. Blocks.
fn in_parallel<T: Send>(volumes: &[&Path], work: impl Fn(&Path) -> T + Sync) -> Vec<T> {
    // The simulator is deterministic only on one thread.
    if cfg!(cairn_sim) {
        return volumes.iter().copied().map(work).collect();
    }
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(volumes.iter().map(|path| scope.spawn(|| work(path))));
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    })
}

/// What all volumes that know it agree on.
fn common<T: PartialEq + Copy + std::fmt::Display>(
    dirs: &[DataDir],
    what: &str,
    of: impl Fn(&DataDir) -> Option<T>,
) -> Result<Option<T>, DatanodeError> {
    let mut known: Option<(T, &Path)> = None;
    for dir in dirs {
        let Some(here) = of(dir) else { continue };
        match known {
            Some((there, path)) if there != here => {
                return Err(DatanodeError::WrongCluster(format!(
                    "{} has {what} {there} and {} has {what} {here}: one of them is another datanode's disk",
                    path.display(),
                    dir.path().display()
                )));
            }
            _ => known = Some((here, dir.path())),
        }
    }
    Ok(known.map(|(value, _)| value))
}

fn leave_out(volume: &Path, error: &dyn std::fmt::Display) -> VolumeReport {
    tracing::error!(volume = %volume.display(), %error, "skipping unusable volume");
    VolumeReport {
        path: volume.display().to_string(),
        failed: true,
        reason: error.to_string(),
        ..VolumeReport::default()
    }
}

/// The uuid of all; those of which it cannot be read are left out.
fn agree_on_uuid(
    disk: &dyn Disk,
    dirs: &mut Vec<DataDir>,
    left_out: &mut Vec<VolumeReport>,
    rng: &mut dyn Rng,
) -> Result<Uuid, DatanodeError> {
    let mut uuids = Vec::new();
    for dir in std::mem::take(dirs) {
        match read_uuid(disk, dir.path())? {
            Ok(uuid) => {
                dirs.push(dir);
                uuids.push(uuid);
            }
            Err(error) => left_out.push(leave_out(dir.path(), &error)),
        }
    }
    let found: Vec<(&DataDir, Option<Uuid>)> = dirs.iter().zip(uuids).collect();
    let known = found
        .iter()
        .find_map(|(dir, uuid)| uuid.map(|uuid| (dir.path(), uuid)));
    if let Some((first, uuid)) = known
        && let Some((other, _)) = found
            .iter()
            .find(|(_, other)| other.is_some_and(|other| other != uuid))
    {
        let (first, other) = (first.display(), other.path().display());
        let text = format!("{first} and {other} are disks of different datanodes");
        return Err(DatanodeError::WrongCluster(text));
    }
    let uuid = known.map_or_else(|| Uuid::random(rng), |(_, uuid)| uuid);
    for (dir, _) in found.iter().filter(|(_, uuid)| uuid.is_none()) {
        let path = dir.path().join(UUID_NAME);
        durable::write(disk, &path, &UUID_MAGIC, UUID_VERSION, &uuid.0)
            .map_err(|error| DatanodeError::Volume(error.to_string()))?;
    }
    Ok(uuid)
}

/// The inner error is the disk's.
fn read_uuid(
    disk: &dyn Disk,
    volume: &Path,
) -> Result<Result<Option<Uuid>, io::Error>, DatanodeError> {
    let path = volume.join(UUID_NAME);
    let content = match durable::read(disk, &path, &UUID_MAGIC, UUID_VERSION_JOURNALED) {
        Ok(Some(content)) => content,
        Ok(None) => return Ok(Ok(None)),
        Err(DurableError::Io(error)) => return Ok(Err(error)),
        Err(error) => return Err(DatanodeError::Volume(error.to_string())),
    };
    let uuid = <[u8; 16]>::try_from(content.payload.as_slice());
    uuid.map(|uuid| Ok(Some(Uuid(uuid)))).map_err(|_| {
        DatanodeError::Volume(format!("{}: a UUID must have 16 bytes", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Barrier;

    #[test]
    fn older_software_refuses_a_volume_while_it_has_a_journal() {
        use rand::SeedableRng;

        use super::{Arc, Disk, UUID_MAGIC, Volumes, durable, set_journaled};

        let mut seen = Vec::new();
        for calls in 0..20 {
            let disk = cairn_daemon::disk::sim::SimDisk::new();
            let mut rng = rand::rngs::StdRng::seed_from_u64(calls);
            let mounted: Arc<dyn Disk> = Arc::new(disk.mount());
            let opened = Volumes::open(
                &mounted,
                &["/v".into()],
                Default::default(),
                false,
                &mut rng,
            )
            .unwrap();
            disk.stop_after(calls);
            for is_journaled in [true, false] {
                set_journaled(&opened.store.volumes()[0], opened.uuid, is_journaled);
            }
            disk.crash(&mut rng);
            let is_refused = durable::read(&disk, "/v/DATANODE".as_ref(), &UUID_MAGIC, 1).is_err();
            let has_journal = disk.exists("/v/JOURNAL".as_ref()).unwrap();
            assert!(is_refused || !has_journal, "{calls}");
            seen.push((is_refused, has_journal));
        }
        assert!(seen.contains(&(true, true)));
        assert_eq!([seen[0], seen[19]], [(false, false); 2]);
    }

    #[test]
    fn volumes_are_scanned_together_and_keep_their_order() {
        let volumes = ["/c", "/a", "/b"].map(Path::new);
        let all_began = Barrier::new(volumes.len());
        let scanned = super::in_parallel(&volumes, |path| {
            all_began.wait();
            path.to_owned()
        });
        assert_eq!(scanned, volumes);
    }
}
