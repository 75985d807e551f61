//! Collects the files of a snapshot in `snapshots/incoming`.
//!
//! A file counts once it has been read back, matched with the sender's checksum and synced. After
//! that nothing writes to it, so late and repeated pieces are harmless. Complete files outlive a
//! failed transfer, and also serve a later snapshot that shares them.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_daemon::disk::{Caching, Disk, OpenMode};
use cairn_protocol::ErrorCode;
use cairn_protocol::rpc::RpcError;

use super::step::{Action, Inventory, Manifest, Presence, Step, checksum};
use super::{disk_failed, is_plain_name, list_files, verify_received};
use crate::consensus::incoming::decode_body;
use crate::consensus::network::encode_body;
use crate::consensus::state::State;
use crate::consensus::state_machine::Snapshot;
use crate::consensus::types::{SnapshotMeta, Vote};

/// The result of a step.
pub(in crate::consensus) enum StepOutcome {
    Reply(Bytes),
    Install(Snapshot),
}

/// The transfer in progress, if there is one.
#[derive(Default)]
pub(super) struct Staging(Option<Transfer>);

struct Transfer {
    source: (Vote, SnapshotMeta),
    directory: PathBuf,
    manifest: Manifest,
    inventory: Inventory,
}

impl Staging {
    /// Blocks.
    pub(super) fn apply(
        &mut self,
        state: &State,
        step: Step,
        payload: &[u8],
    ) -> Result<StepOutcome, RpcError> {
        let (disk, source) = (state.disk(), (step.vote, step.meta));
        let directory = state.directory().join("snapshots").join("incoming");
        let current = self.0.as_mut().filter(|it| it.source == source);
        let reply = match (step.action, current) {
            (Action::Begin, _) => self.begin(disk, directory, source, decode_body(payload)?)?,
            (_, None) => return Err(start_over("this snapshot is not being received")),
            (Action::Write { file, offset }, Some(transfer)) => {
                transfer.write(disk, &file, offset, payload)?;
                Bytes::new()
            }
            (Action::Verify { file, crc32c }, Some(transfer)) => {
                encode_body(&transfer.verify(disk, file, crc32c)?)?
            }
            (Action::Install, Some(transfer)) => {
                if !transfer.manifest.keys().all(|it| transfer.is_verified(it)) {
                    return Err(start_over("the snapshot is incomplete"));
                }
                self.0 = None;
                disk.sync_dir(&directory).map_err(disk_failed)?;
                return verify_received(directory, source.1).map(StepOutcome::Install);
            }
        };
        Ok(StepOutcome::Reply(reply))
    }

    fn begin(
        &mut self,
        disk: &dyn Disk,
        directory: PathBuf,
        source: (Vote, SnapshotMeta),
        manifest: Manifest,
    ) -> Result<Bytes, RpcError> {
        if !manifest.keys().all(|name| is_plain_name(name)) {
            return Err(RpcError::new(
                ErrorCode::Malformed,
                "invalid name of a snapshot file",
            ));
        }
        let earlier = self
            .0
            .take()
            .filter(|it| it.source == source && it.manifest == manifest);
        let mut inventory = Inventory::new();
        disk.create_dir_all(&directory).map_err(disk_failed)?;
        for (name, length) in list_files(&directory).map_err(disk_failed)? {
            if manifest.get(&name) != Some(&length) {
                disk.remove_file(&directory.join(name))
                    .map_err(disk_failed)?;
            } else if earlier.as_ref().is_some_and(|it| it.is_verified(&name)) {
                inventory.insert(name, Presence::Verified);
            } else {
                inventory.insert(name, Presence::Unverified);
            }
        }
        let transfer = self.0.insert(Transfer {
            source,
            directory,
            manifest,
            inventory,
        });
        encode_body(&transfer.inventory)
    }
}

impl Transfer {
    fn is_verified(&self, name: &str) -> bool {
        self.inventory.get(name) == Some(&Presence::Verified)
    }

    /// The path of a file that was announced with at least this length.
    fn path_of(&self, name: &str, end: u64) -> Result<PathBuf, RpcError> {
        if self.manifest.get(name).is_none_or(|length| end > *length) {
            let message = "the step lies outside the announced files of the snapshot";
            return Err(RpcError::new(ErrorCode::Malformed, message));
        }
        Ok(self.directory.join(name))
    }

    fn write(
        &self,
        disk: &dyn Disk,
        name: &str,
        offset: u64,
        piece: &[u8],
    ) -> Result<(), RpcError> {
        let path = self.path_of(name, offset.saturating_add(piece.len() as u64))?;
        if self.is_verified(name) {
            return Ok(());
        }
        let file = disk.open(&path, OpenMode::CreateOrOpen, Caching::Buffered);
        file.and_then(|file| file.write_all_at(piece, offset))
            .map_err(disk_failed)
    }

    fn verify(&mut self, disk: &dyn Disk, name: String, crc32c: u32) -> Result<bool, RpcError> {
        let path = self.path_of(&name, 0)?;
        let result = sync_if_intact(disk, &path, self.manifest[&name], crc32c);
        if matches!(result, Ok(true)) {
            self.inventory.insert(name, Presence::Verified);
        } else {
            // After a failed sync too: a second one could succeed without writing anything.
            self.inventory.remove(&name);
            disk.remove_file(&path).map_err(disk_failed)?;
        }
        result.map_err(disk_failed)
    }
}

fn sync_if_intact(disk: &dyn Disk, path: &Path, length: u64, crc32c: u32) -> io::Result<bool> {
    let file = disk.open(path, OpenMode::CreateOrOpen, Caching::Buffered)?;
    if file.len()? != length || checksum(&*file)? != crc32c {
        return Ok(false);
    }
    file.sync_data().map(|()| true)
}

fn start_over(cause: &str) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, format!("{cause}: start over"))
}
