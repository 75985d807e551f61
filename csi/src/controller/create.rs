//! Creates a volume: empty, from a snapshot, or as a clone.
//!
//! Each attempt builds under a name of its own and ends with a rename, so a volume is complete or
//! absent even if controllers crash or race.

use std::sync::Arc;

use cairn_client::{
    AttributeChange, ErrorCode, RenameMode, SnapshotRestoreOptions, XattrMode, cannot_write,
    datanodes_in_service,
};

use super::parameters::{self, SizeRange};
use super::{CLONE_PREFIX, Controller};
use crate::access::Access;
use crate::error::{Code, CsiError, Result, found, unless};
use crate::messages::{ContentSource, CreateVolumeReply, CreateVolumeRequest, Volume, signed};
use crate::name::{DATA, Name};

const DEFAULT_CAPACITY_BYTES: u64 = 1 << 30;

/// Holds [`Origin::record`], to tell a repeated request from a conflicting one.
const ORIGIN_XATTR: &str = "trusted.csi.origin";

enum Origin {
    Empty(AttributeChange),
    Snapshot(Name, Name),
    Volume(Name),
}

impl Origin {
    fn of(request: &CreateVolumeRequest) -> Result<Self> {
        let attributes = parameters::attributes(&request.parameters)?;
        match &request.content_source {
            None => Ok(Self::Empty(attributes)),
            Some(ContentSource {
                snapshot: Some(source),
                volume: None,
            }) => Name::of_snapshot(&source.id).map(|(volume, name)| Self::Snapshot(volume, name)),
            Some(ContentSource {
                snapshot: None,
                volume: Some(source),
            }) => Name::of_volume(&source.id).map(Self::Volume),
            Some(_) => Err(CsiError::invalid(
                "the content source must be one snapshot or one volume",
            )),
        }
    }

    fn record(&self) -> String {
        match self {
            Self::Empty(it) => {
                let [mode, uid, gid] = [it.mode, it.uid, it.gid].map(Option::unwrap_or_default);
                format!("empty {mode:o} {uid}:{gid}")
            }
            Self::Snapshot(volume, name) => format!("snapshot {volume}@{name}"),
            Self::Volume(volume) => format!("volume {volume}"),
        }
    }
}

impl Controller {
    pub(crate) async fn create_volume(
        self: Arc<Self>,
        request: CreateVolumeRequest,
    ) -> Result<CreateVolumeReply> {
        let volume = Name::for_new(&request.name)?;
        if request.volume_capabilities.is_empty() {
            return Err(CsiError::missing("volume capabilities"));
        }
        for capability in &request.volume_capabilities {
            Access::of(capability)?;
        }
        if !request.mutable_parameters.is_empty() {
            return Err(CsiError::invalid(
                "volume attribute classes are not supported",
            ));
        }
        let origin = Origin::of(&request)?;
        let range = SizeRange::of(request.capacity_range)?;
        let _guard = self.in_flight.begin(format!("volume {volume}"))?;
        self.remove_staging(&volume).await?;
        if let Origin::Volume(source) = &origin {
            self.remove_snapshot(source, format!("{CLONE_PREFIX}{volume}").as_bytes())
                .await?;
        }
        if found(self.fs.stat_link(self.directory(&volume)).await)?.is_none() {
            self.check_writable().await?;
            let built = self.build(&volume, &origin, range).await;
            built.and(self.remove_staging(&volume).await)?;
            tracing::info!(%volume, origin = origin.record(), "volume created");
        }
        let capacity_bytes = signed(self.check_compatible(&volume, &origin, range).await?);
        let volume = Volume {
            capacity_bytes,
            volume_id: volume.to_string(),
            content_source: request.content_source,
        };
        Ok(CreateVolumeReply { volume })
    }

    /// A pod that starts before the datanodes would get `ENOSPC`.
    async fn check_writable(&self) -> Result<()> {
        let status = self.fs.status_without_volumes().await?;
        let (alive, wanted) = (datanodes_in_service(&status), status.replication as usize);
        let is_starting = status.datanodes.len() < wanted || alive < wanted.min(2);
        let reason = is_starting
            .then(|| format!("waiting for datanodes: {alive} of {wanted} are in service"));
        reason
            .or_else(|| cannot_write(&status).map(|it| it.to_string()))
            .map_or(Ok(()), |it| Err(CsiError::new(Code::Unavailable, it)))
    }

    /// Returns the capacity.
    async fn check_compatible(
        &self,
        volume: &Name,
        origin: &Origin,
        range: SizeRange,
    ) -> Result<u64> {
        let directory = self.directory(volume);
        let conflict = |why: &str| {
            Err(CsiError::new(
                Code::AlreadyExists,
                format!("{directory} exists {why}"),
            ))
        };
        if !self.has_data(&directory).await? {
            return conflict(
                "without data; a deleted volume keeps its name until its snapshots are deleted",
            );
        }
        let recorded = self
            .fs
            .get_xattr(directory.as_str(), ORIGIN_XATTR, false)
            .await;
        if unless(&[ErrorCode::NoAttribute], recorded)? != Some(origin.record().into_bytes()) {
            return conflict("with another source or other parameters");
        }
        match self.capacity(&directory).await? {
            capacity if range.contains(capacity) => Ok(capacity),
            capacity => conflict(&format!("with a capacity of {capacity} bytes")),
        }
    }

    fn staging(&self, volume: &Name) -> String {
        format!("{}/.staging/{volume}", self.root)
    }

    /// An attempt that another controller still works on then fails at its rename.
    pub(super) async fn remove_staging(&self, volume: &Name) -> Result<()> {
        found(
            self.fs
                .skipping_trash()
                .remove_tree(self.staging(volume))
                .await,
        )
        .map(drop)
    }

    async fn build(&self, volume: &Name, origin: &Origin, range: SizeRange) -> Result<()> {
        let attempt = format!("{}/{:016x}", self.staging(volume), rand::random::<u64>());
        let attempt = attempt.as_str();
        self.fs.mkdir_all(attempt, 0o700).await?;
        match origin {
            Origin::Empty(attributes) => {
                let data = format!("{attempt}/{DATA}");
                self.fs.mkdir(data.as_str(), 0o700).await?;
                self.fs.set_attributes(data, attributes.clone()).await?;
                self.set_capacity(attempt, range.preferred().unwrap_or(DEFAULT_CAPACITY_BYTES))
                    .await?;
            }
            Origin::Snapshot(source, name) => {
                self.restore(source, name.as_str(), attempt, range).await?
            }
            Origin::Volume(source) => {
                let name = format!("{CLONE_PREFIX}{volume}");
                self.take_snapshot(source, &name).await?;
                let restored = self.restore(source, &name, attempt, range).await;
                self.remove_snapshot(source, name.as_bytes()).await?;
                restored?;
            }
        }
        self.fs
            .set_xattr(
                attempt,
                ORIGIN_XATTR,
                origin.record(),
                XattrMode::default(),
                false,
            )
            .await?;
        let renamed = self
            .fs
            .rename(attempt, self.directory(volume), RenameMode::NoReplace)
            .await;
        unless(&[ErrorCode::AlreadyExists], renamed).map(drop)
    }

    async fn restore(
        &self,
        source: &Name,
        name: &str,
        attempt: &str,
        range: SizeRange,
    ) -> Result<()> {
        let id = format!("{source}@{name}");
        let snapshot = self
            .snapshot(source, name)
            .await?
            .ok_or_else(|| CsiError::not_found("snapshot", &id))?;
        let directory = self.directory(source);
        let original = self.capacity(&directory).await?;
        let (from, to) = (
            format!("{directory}/.snapshot/{name}/{DATA}"),
            format!("{attempt}/{DATA}"),
        );
        let report = self
            .fs
            .restore_snapshot(from, to.as_bytes(), SnapshotRestoreOptions::default())
            .await?;
        if let Some(failure) = report.failures.into_iter().next() {
            return Err(failure.into());
        }
        if self
            .snapshot(source, name)
            .await?
            .is_none_or(|it| it.id != snapshot.id)
        {
            return Err(CsiError::new(
                Code::Aborted,
                format!("snapshot {id} was deleted during the copy"),
            ));
        }
        let usage = self.fs.usage(attempt, false).await?.unwrap_or_default();
        let used = usage
            .totals
            .used_space()
            .div_ceil(self.replication(attempt).await?);
        // A volume can be over its quota, and must still be restorable at its own size.
        let (needed, default) = match original {
            0 => (used, used.max(DEFAULT_CAPACITY_BYTES)),
            _ => (used.min(original), original),
        };
        let capacity = range.preferred().unwrap_or(default);
        if capacity < needed {
            return Err(CsiError::new(
                Code::OutOfRange,
                format!("the source holds {used} bytes, more than the requested {capacity}"),
            ));
        }
        self.set_capacity(attempt, capacity).await
    }
}
