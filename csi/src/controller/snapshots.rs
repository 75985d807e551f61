//! Snapshots of volumes. They outlive their volume, and their names are unique across volumes.

use std::sync::Arc;

use cairn_client::{ErrorCode, SnapshotInfo};

use super::{Controller, parameters};
use crate::error::{Code, CsiError, Result, found, unless};
use crate::messages::{
    CreateSnapshotReply, CreateSnapshotRequest, Empty, Id, Snapshot, Timestamp, signed,
};
use crate::name::Name;

/// The directory does not exist, or has never had a snapshot.
const NO_SNAPSHOT: [ErrorCode; 3] = [
    ErrorCode::NotFound,
    ErrorCode::NotADirectory,
    ErrorCode::PreconditionFailed,
];

impl Controller {
    pub(crate) async fn create_snapshot(
        self: Arc<Self>,
        request: CreateSnapshotRequest,
    ) -> Result<CreateSnapshotReply> {
        let name = Name::for_new(&request.name)?;
        let volume = Name::of_volume(&request.source_volume_id)?;
        if let Some((key, _)) = parameters::of_class(&request.parameters).next() {
            return Err(CsiError::invalid(format!(
                "unknown parameter {key:?}; a snapshot class takes none"
            )));
        }
        let _guard = self.in_flight.begin(format!("snapshot {name}"))?;
        self.reserve_name(&volume, &name).await?;
        let taken = self.take_snapshot(&volume, name.as_str()).await;
        if taken.is_err() {
            self.release_name(&name).await?;
        }
        let created_ms = taken?.created_ms;
        tracing::info!(%volume, %name, "snapshot created");
        let snapshot = Snapshot {
            size_bytes: signed(self.capacity(&self.directory(&volume)).await?),
            snapshot_id: format!("{volume}@{name}"),
            source_volume_id: volume.to_string(),
            creation_time: Timestamp {
                seconds: signed(created_ms / 1000),
                nanos: (created_ms % 1000 * 1_000_000) as i32,
            },
            ready_to_use: true,
        };
        Ok(CreateSnapshotReply { snapshot })
    }

    pub(crate) async fn delete_snapshot(self: Arc<Self>, request: Id) -> Result<Empty> {
        let (volume, name) = match Name::of_snapshot(&request.id) {
            Err(error) if error.code == Code::NotFound => return Ok(Empty {}),
            other => other?,
        };
        let _guard = self.in_flight.begin(format!("snapshot {name}"))?;
        self.remove_snapshot(&volume, name.as_str().as_bytes())
            .await?;
        tracing::info!(%volume, %name, "snapshot deleted");
        self.release_name(&name).await?;
        self.remove_if_unused(&volume).await
    }

    pub(super) async fn snapshots(&self, volume: &Name) -> Result<Vec<SnapshotInfo>> {
        let listing = unless(
            &NO_SNAPSHOT,
            self.fs.list_snapshots(self.directory(volume)).await,
        )?;
        Ok(listing.unwrap_or_default().snapshots)
    }

    pub(super) async fn snapshot(&self, volume: &Name, name: &str) -> Result<Option<SnapshotInfo>> {
        Ok(self
            .snapshots(volume)
            .await?
            .into_iter()
            .find(|it| it.name == name.as_bytes()))
    }

    /// Takes the snapshot unless it exists.
    pub(super) async fn take_snapshot(&self, volume: &Name, name: &str) -> Result<SnapshotInfo> {
        if self.snapshot(volume, name).await?.is_none() {
            let directory = self.existing(volume).await?;
            self.fs.allow_snapshots(directory.as_str()).await?;
            unless(
                &[ErrorCode::AlreadyExists],
                self.fs.create_snapshot(directory, name).await,
            )?;
        }
        let has_data = self
            .has_data(&format!("{}/.snapshot/{name}", self.directory(volume)))
            .await?;
        match self.snapshot(volume, name).await? {
            Some(snapshot) if has_data => Ok(snapshot),
            _ => {
                self.remove_snapshot(volume, name.as_bytes()).await?;
                self.remove_if_unused(volume).await?;
                Err(CsiError::new(
                    Code::Aborted,
                    format!("volume {volume} or its snapshot was deleted meanwhile"),
                ))
            }
        }
    }

    pub(super) async fn remove_snapshot(&self, volume: &Name, name: &[u8]) -> Result<()> {
        unless(
            &NO_SNAPSHOT,
            self.fs.delete_snapshot(self.directory(volume), name).await,
        )
        .map(drop)
    }

    fn names(&self) -> String {
        format!("{}/.names", self.root)
    }

    async fn reserve_name(&self, volume: &Name, name: &Name) -> Result<()> {
        match self.release_name(name).await? {
            Some(owner) if owner == *volume => {}
            Some(owner) => {
                return Err(CsiError::new(
                    Code::AlreadyExists,
                    format!("volume {owner} has a snapshot named {name}"),
                ));
            }
            None => {
                self.fs.mkdir_all(self.names(), 0o700).await?;
                self.fs
                    .symlink(volume.as_str(), format!("{}/{name}", self.names()))
                    .await?;
            }
        }
        Ok(())
    }

    /// Frees a name unless its snapshot exists. Returns the volume that keeps it.
    async fn release_name(&self, name: &Name) -> Result<Option<Name>> {
        let path = format!("{}/{name}", self.names());
        let Some(link) = found(self.fs.stat_link(path.as_str()).await)? else {
            return Ok(None);
        };
        let owner = Name::of_volume(&String::from_utf8_lossy(&link.symlink_target))?;
        if self.snapshot(&owner, name.as_str()).await?.is_some() {
            return Ok(Some(owner));
        }
        let fs = self.fs.skipping_trash();
        found(
            fs.internal()
                .remove_listed(&path.into(), &link, false)
                .await,
        )?;
        Ok(None)
    }
}
