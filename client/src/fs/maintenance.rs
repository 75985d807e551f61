//! Upgrades, settings, pauses, backups and recovery, for the superuser. All requests may be repeated.

use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::Method;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::background::BackgroundSettings;
use cairn_protocol::messages::backup::{
    BeginBackupReply, BeginBackupRequest, EndBackupRequest, ReadBackupReply, ReadBackupRequest,
};
use cairn_protocol::messages::common::ClusterSettings;
use cairn_protocol::messages::maintenance::{
    EndRecoveryRequest, RaiseLevelRequest, SetBackgroundSettingsReply,
    SetBackgroundSettingsRequest, SetPausedRequest, SetSettingsRequest, SettingsChange,
};
use prost::Message;

use crate::error::Result;
use crate::fs::FileSystem;

impl FileSystem {
    /// Raises the cluster's feature level. This cannot be undone.
    ///
    /// # Errors
    /// `PreconditionFailed` unless every namenode and every live datanode supports the level.
    pub async fn raise_level(&self, level: u32) -> Result<()> {
        let caller = self.asker();
        self.administer(Method::RaiseLevel, &RaiseLevelRequest { caller, level })
            .await
    }

    /// Changes some of the cluster's settings, and returns all of them.
    pub async fn set_settings(&self, change: SettingsChange) -> Result<ClusterSettings> {
        let caller = self.asker();
        self.ask(Method::SetSettings, &SetSettingsRequest { caller, change })
            .await
    }

    /// Changes the limits of background work that `background` has, and returns all of them.
    ///
    /// # Errors
    /// `InvalidArgument` for a value out of range.
    pub async fn set_background_settings(
        &self,
        background: BackgroundSettings,
    ) -> Result<BackgroundSettings> {
        Ok(self
            .set_all_settings(SettingsChange::default(), background)
            .await?
            .1)
    }

    /// [`FileSystem::set_settings`] and [`FileSystem::set_background_settings`] in one atomic step.
    pub async fn set_all_settings(
        &self,
        change: SettingsChange,
        background: BackgroundSettings,
    ) -> Result<(ClusterSettings, BackgroundSettings)> {
        let request = SetBackgroundSettingsRequest {
            caller: self.asker(),
            background,
            change,
        };
        let reply: SetBackgroundSettingsReply =
            self.ask(Method::SetBackgroundSettings, &request).await?;
        Ok((reply.settings, reply.background))
    }

    /// Pauses or resumes deletion, repair and balancing.
    pub async fn set_paused(&self, paused: bool) -> Result<()> {
        let caller = self.asker();
        self.administer(Method::SetPaused, &SetPausedRequest { caller, paused })
            .await
    }

    /// Makes a recovered cluster writable, and lets it delete the chunks that no file uses.
    ///
    /// # Errors
    /// `PreconditionFailed` without `force`, while datanodes or data are missing.
    pub async fn end_recovery(&self, force: bool) -> Result<()> {
        let caller = self.asker();
        self.administer(Method::EndRecovery, &EndRecoveryRequest { caller, force })
            .await
    }

    /// Holds all chunks, and has the leader take a checkpoint of the metadata. Read it with [`FileSystem::read_backup`], then call
    /// [`FileSystem::end_backup`].
    pub async fn begin_backup(&self) -> Result<BeginBackupReply> {
        let caller = self.asker();
        // Each attempt commits a hold and starts a checkpoint, so a slow one is not repeated.
        let timeout = self.core().config.timeouts.patience;
        self.ask_within(Method::BeginBackup, &BeginBackupRequest { caller }, timeout)
            .await
    }

    /// Reads the piece of a checkpoint's file that begins at `offset`.
    pub async fn read_backup(&self, backup: u64, file: &str, offset: u64) -> Result<Bytes> {
        let request = ReadBackupRequest {
            caller: self.asker(),
            backup,
            file: file.to_owned(),
            offset,
        };
        let reply: ReadBackupReply = self.ask(Method::ReadBackup, &request).await?;
        Ok(reply.bytes)
    }

    /// Records a backup as complete, and keeps its chunks for `hold`. `None` releases the hold of any backup.
    pub async fn end_backup(&self, backup: u64, hold: Option<Duration>) -> Result<()> {
        let request = EndBackupRequest {
            caller: self.asker(),
            backup,
            hold_ms: hold.map(|hold| u64::try_from(hold.as_millis()).unwrap_or(u64::MAX)),
        };
        self.administer(Method::EndBackup, &request).await
    }

    async fn administer(&self, method: Method, request: &impl Message) -> Result<()> {
        self.ask::<AdminReply>(method, request).await.map(drop)
    }
}
