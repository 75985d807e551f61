//! The controller plugin. All its state is in the cluster (ADR 37):
//!
//! ```text
//! VOLUMES/ID                  the quota and the snapshots; only root may enter
//! VOLUMES/ID/data             what pods see; the volume exists as long as this does
//! VOLUMES/.staging/ID/RANDOM  a volume under construction
//! VOLUMES/.names/NAME         a symbolic link to the id of the volume that has the snapshot NAME
//! ```

mod create;
mod parameters;
mod snapshots;

use std::sync::Arc;

use cairn_client::{ErrorCode, FileSystem, InodeKind, LimitChange};

use self::parameters::SizeRange;
use crate::access::Access;
use crate::error::{Code, CsiError, Result, found, unless};
use crate::in_flight::InFlight;
use crate::messages::{
    Confirmation, Empty, ExpandReply, ExpandRequest, Id, ValidateReply, ValidateRequest, signed,
};
use crate::name::{DATA, Name};

/// Starts the name of the snapshot from which a clone is being made.
const CLONE_PREFIX: &str = ".clone-";

pub(crate) struct Controller {
    fs: FileSystem,
    root: String,
    in_flight: InFlight,
}

impl Controller {
    pub(crate) fn new(fs: FileSystem, root: String) -> Self {
        Self {
            fs,
            root,
            in_flight: InFlight::default(),
        }
    }

    fn directory(&self, volume: &Name) -> String {
        format!("{}/{volume}", self.root)
    }

    /// Whether a volume's directory, or a snapshot of it, has contents. Follows no symbolic link.
    async fn has_data(&self, directory: &str) -> Result<bool> {
        for path in [directory, &format!("{directory}/{DATA}")] {
            if found(self.fs.stat_link(path).await)?
                .is_none_or(|it| it.kind() != InodeKind::Directory)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The directory of a volume that must exist.
    async fn existing(&self, volume: &Name) -> Result<String> {
        let directory = self.directory(volume);
        if !self.has_data(&directory).await? {
            return Err(CsiError::not_found("volume", volume.as_str()));
        }
        Ok(directory)
    }

    async fn replication(&self, directory: &str) -> Result<u64> {
        Ok(match self.fs.stat(directory).await?.replication {
            0 => self.fs.statfs().await?.replication.max(1).into(),
            own => own.into(),
        })
    }

    /// 0 for a directory without a quota.
    async fn capacity(&self, directory: &str) -> Result<u64> {
        let usage = self.fs.usage(directory, false).await?.unwrap_or_default();
        Ok(usage.quota.space.unwrap_or(0) / self.replication(directory).await?)
    }

    async fn set_capacity(&self, directory: &str, bytes: u64) -> Result<()> {
        let bytes_max = i64::MAX.cast_unsigned();
        let limit = bytes
            .checked_mul(self.replication(directory).await?)
            .filter(|&it| it < bytes_max);
        if limit.is_none() {
            return Err(CsiError::new(
                Code::OutOfRange,
                format!("the replicas of {bytes} bytes exceed the largest quota"),
            ));
        }
        Ok(self
            .fs
            .set_quota(directory, None, Some(LimitChange { limit }))
            .await?)
    }

    pub(crate) async fn expand_volume(
        self: Arc<Self>,
        request: ExpandRequest,
    ) -> Result<ExpandReply> {
        let range = SizeRange::of(request.capacity_range)?;
        let wanted = range
            .preferred()
            .ok_or_else(|| CsiError::missing("capacity range"))?;
        let volume = Name::of_volume(&request.volume_id)?;
        let _guard = self.in_flight.begin(format!("volume {volume}"))?;
        let directory = self.existing(&volume).await?;
        let capacity = self.capacity(&directory).await?.max(wanted);
        if !range.contains(capacity) {
            return Err(CsiError::new(
                Code::OutOfRange,
                format!("volume {volume} has {capacity} bytes and cannot shrink"),
            ));
        }
        self.set_capacity(&directory, capacity).await?;
        tracing::info!(%volume, capacity, "volume expanded");
        Ok(ExpandReply {
            capacity_bytes: signed(capacity),
        })
    }

    pub(crate) async fn delete_volume(self: Arc<Self>, request: Id) -> Result<Empty> {
        let volume = match Name::of_volume(&request.id) {
            Err(error) if error.code == Code::NotFound => return Ok(Empty {}),
            other => other?,
        };
        let _guard = self.in_flight.begin(format!("volume {volume}"))?;
        let directory = self.directory(&volume);
        if self.has_data(&directory).await? {
            found(self.fs.remove_tree(format!("{directory}/{DATA}")).await)?;
            tracing::info!(%volume, "volume deleted");
        }
        for snapshot in self.snapshots(&volume).await? {
            if snapshot.name.starts_with(CLONE_PREFIX.as_bytes()) {
                self.remove_snapshot(&volume, &snapshot.name).await?;
            }
        }
        self.remove_staging(&volume).await?;
        self.remove_if_unused(&volume).await
    }

    /// The cluster refuses this while the directory has `data` or a snapshot.
    async fn remove_if_unused(&self, volume: &Name) -> Result<Empty> {
        let expected = [
            ErrorCode::NotFound,
            ErrorCode::NotADirectory,
            ErrorCode::NotEmpty,
        ];
        unless(&expected, self.fs.rmdir(self.directory(volume)).await)?;
        Ok(Empty {})
    }

    pub(crate) async fn validate(
        self: Arc<Self>,
        request: ValidateRequest,
    ) -> Result<ValidateReply> {
        let volume_capabilities = request.volume_capabilities;
        if volume_capabilities.is_empty() {
            return Err(CsiError::missing("volume capabilities"));
        }
        self.existing(&Name::of_volume(&request.volume_id)?).await?;
        let refusal = volume_capabilities
            .iter()
            .find_map(|it| Access::of(it).err());
        Ok(ValidateReply {
            confirmed: refusal.is_none().then_some(Confirmation {
                volume_capabilities,
            }),
            message: refusal.map(|it| it.message).unwrap_or_default(),
        })
    }
}
