//! The node plugin: publishes volumes from the node's one mount, and reports their use and condition.

mod bind;
mod group;
mod mount_table;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use cairn_daemon::blocking;
use cairn_fuse_mount::HolderMonitor;
use rustix::mount::MountFlags;

use self::mount_table::MountTable;
use crate::access::Access;
use crate::error::{Code, CsiError, Result};
use crate::in_flight::InFlight;
use crate::messages::{
    Empty, HealthProblem, HealthReply, PublishRequest, StatsReply, TargetRequest, VolumeCondition,
    VolumeHealth, VolumeUsage, signed,
};
use crate::name::Name;

const UNIT_BYTES: i32 = 1;
const UNIT_INODES: i32 = 2;
const DEGRADED: i32 = 1;
const INACCESSIBLE: i32 = 2;

pub(crate) struct Node {
    volumes: PathBuf,
    holder: Option<HolderMonitor>,
    in_flight: InFlight,
    /// For each target, the mount's last crash before it was published, which does not concern it.
    earlier_crashes: Mutex<BTreeMap<String, Option<SystemTime>>>,
}

impl Node {
    pub(crate) fn new(volumes: PathBuf, holder: Option<HolderMonitor>) -> Self {
        Self {
            volumes,
            holder,
            in_flight: InFlight::default(),
            earlier_crashes: Mutex::default(),
        }
    }

    fn earlier_crashes(&self) -> MutexGuard<'_, BTreeMap<String, Option<SystemTime>>> {
        self.earlier_crashes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn last_crash(&self) -> Option<SystemTime> {
        self.holder.as_ref()?.status().crashed_at
    }

    /// While no process serves a held mount, every access to it would block.
    fn check_served(&self) -> Result<()> {
        if self
            .holder
            .as_ref()
            .is_some_and(|it| !it.status().is_served)
        {
            return Err(CsiError::new(
                Code::Unavailable,
                "the mount process of this node is not running",
            ));
        }
        Ok(())
    }

    pub(crate) async fn publish(self: Arc<Self>, request: PublishRequest) -> Result<Empty> {
        let target = absolute(&request.target_path)?;
        let mut access = Access::of(
            &request
                .volume_capability
                .ok_or_else(|| CsiError::missing("volume capability"))?,
        )?;
        if request.readonly {
            access.flags |= MountFlags::RDONLY;
        }
        let volume = Name::of_volume(&request.volume_id)?;
        let _guard = self.in_flight.begin(format!("{target:?}"))?;
        self.check_served()?;
        let volumes = self.volumes.clone();
        blocking(move || bind::publish(&volumes, &volume, &bind::resolve(&target), &access))
            .await?;
        let crash = self.last_crash();
        self.earlier_crashes()
            .entry(request.target_path)
            .or_insert(crash);
        Ok(Empty {})
    }

    pub(crate) async fn unpublish(self: Arc<Self>, request: TargetRequest) -> Result<Empty> {
        let target = absolute(&request.path)?;
        let volume = Name::of_volume(&request.volume_id)?;
        let _guard = self.in_flight.begin(format!("{target:?}"))?;
        blocking(move || bind::unpublish(&volume, &bind::resolve(&target))).await?;
        self.earlier_crashes().remove(&request.path);
        Ok(Empty {})
    }

    pub(crate) async fn stats(self: Arc<Self>, request: TargetRequest) -> Result<StatsReply> {
        if request.path.is_empty() {
            return Err(CsiError::missing("volume path"));
        }
        let volume = Name::of_volume(&request.volume_id)?;
        let _guard = self
            .in_flight
            .begin(format!("the statistics of {:?}", request.path))?;
        blocking(move || self.inspect(&volume, &request.path)).await
    }

    /// It sends the mount no request, and the path is optional.
    pub(crate) async fn health(self: Arc<Self>, request: TargetRequest) -> Result<HealthReply> {
        Name::of_volume(&request.volume_id)?;
        let problem = |status, reason: &str, message| HealthProblem {
            status,
            reason: reason.to_owned(),
            message,
        };
        let unserved = self.check_served().err();
        let crash = self
            .crash_since_publishing(&request.path)
            .filter(|_| !request.path.is_empty());
        let problems = [
            unserved.map(|it| problem(INACCESSIBLE, "MountNotRunning", it.message)),
            crash.map(|it| problem(DEGRADED, "MountCrashed", it)),
        ];
        let health = VolumeHealth {
            volume_id: request.volume_id,
            problems: problems.into_iter().flatten().collect(),
        };
        Ok(HealthReply { health })
    }

    fn crash_since_publishing(&self, path: &str) -> Option<String> {
        let earlier = self.earlier_crashes().get(path).copied().flatten();
        (self.last_crash() != earlier)
            .then(|| "the node's mount crashed: files that were open fail with EIO, and unsynced changes may be lost".to_owned())
    }

    /// Blocks.
    fn inspect(&self, volume: &Name, path: &str) -> Result<StatsReply> {
        let target = bind::resolve(Path::new(path));
        if !MountTable::read()?
            .at(&target)
            .is_some_and(|it| mount_table::shows(it, volume))
        {
            return Err(CsiError::new(
                Code::NotFound,
                format!("volume {volume} is not published at {path:?}"),
            ));
        }
        let crash = self.crash_since_publishing(path);
        let (usage, problem) = match self.check_served().and_then(|()| usage(&target)) {
            Ok(usage) => (usage, crash),
            // The kubelet ignores a reply without usage.
            Err(error) => (
                vec![VolumeUsage {
                    unit: UNIT_BYTES,
                    ..VolumeUsage::default()
                }],
                Some(error.message),
            ),
        };
        let condition = VolumeCondition {
            abnormal: problem.is_some(),
            message: problem.unwrap_or_else(|| "ok".to_owned()),
        };
        Ok(StatsReply { usage, condition })
    }
}

fn absolute(target: &str) -> Result<PathBuf> {
    let path = Path::new(target);
    if !path.is_absolute() || path.file_name().is_none() {
        return Err(CsiError::invalid(format!(
            "the target path {target:?} must be absolute and end in a name"
        )));
    }
    Ok(path.components().collect())
}

fn usage(target: &Path) -> Result<Vec<VolumeUsage>> {
    let space = rustix::fs::statvfs(target)
        .map_err(|error| CsiError::io("get the free space of", target, error))?;
    let usage = |unit, total: u64, available: u64| VolumeUsage {
        available: signed(available),
        total: signed(total),
        used: signed(total.saturating_sub(available)),
        unit,
    };
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Ok(vec![
        usage(UNIT_BYTES, bytes(space.f_blocks), bytes(space.f_bavail)),
        usage(UNIT_INODES, space.f_files, space.f_ffree),
    ])
}
