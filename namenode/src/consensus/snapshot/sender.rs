//! Sends a snapshot, several files at a time, and skips the files that the receiver has.

use std::time::Duration;

use bytes::Bytes;
use cairn_daemon::blocking::blocking;
use cairn_daemon::disk::{Caching, Disk, OpenMode, RealDisk};
use cairn_protocol::checksum::Crc32c;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::{ErrorCode, Method};
use futures::{TryStreamExt, stream};
use openraft::errors::StreamingError;
use openraft::raft::SnapshotResponse;

use super::step::{Action, Inventory, Manifest, Presence, Step, checksum};
use super::{
    PIECE_TIMEOUT, VERIFY_BYTES_PER_SECOND, check_own, disk_failed, list_files, read_piece,
    renew_hold,
};
use crate::consensus::incoming::decode_body;
use crate::consensus::network::{self, Link, encode_body};
use crate::consensus::state_machine::Snapshot;
use crate::consensus::types::{TypeConfig, Vote};
use crate::consensus::wire::Wire;

/// Each has one piece in flight. More would take disk and network from the members that work.
const FILES_IN_FLIGHT: usize = 4;
/// How often the hold is renewed while the receiver verifies and installs the snapshot.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// Cancel-safe: the next attempt resumes.
pub(in crate::consensus) async fn send(
    link: &Link,
    vote: Vote,
    snapshot: &Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let directory = snapshot.snapshot.directory.clone();
    let files = blocking(move || list_files(&directory)).await;
    let manifest = Manifest::from_iter(files.map_err(network::storage_error)?);
    // Any step may wait at the receiver while the other files are synced.
    let largest = manifest.values().copied().max().unwrap_or(0);
    let timeout = timeout_for(largest * FILES_IN_FLIGHT as u64);
    let sender = Sender {
        link,
        vote,
        snapshot,
        manifest,
        timeout,
    };
    match sender.run().await {
        Ok(response) => Ok(response),
        Err(error) => {
            if error.code() == ErrorCode::ChecksumMismatch {
                check_own(link, snapshot.snapshot.directory.clone()).await;
            }
            Err(network::streaming_error(error))
        }
    }
}

fn timeout_for(bytes: u64) -> Duration {
    PIECE_TIMEOUT + Duration::from_secs(bytes / VERIFY_BYTES_PER_SECOND)
}

struct Sender<'a> {
    link: &'a Link,
    vote: Vote,
    snapshot: &'a Snapshot,
    manifest: Manifest,
    /// For every step but the installation.
    timeout: Duration,
}

impl Sender<'_> {
    async fn run(&self) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let begun = self
            .call(Action::Begin, encode_body(&self.manifest)?)
            .await?;
        let inventory: Inventory = decode_body(&begun)?;
        let files = Vec::from_iter(self.manifest.keys().cloned().map(Ok));
        stream::iter(files)
            .try_for_each_concurrent(FILES_IN_FLIGHT, |name| self.send_file(name, &inventory))
            .await?;
        // If a newer snapshot has replaced this one, the log behind it may be gone too.
        let directory = self.snapshot.snapshot.directory.clone();
        blocking(move || directory.metadata())
            .await
            .map_err(disk_failed)?;
        tokio::select! {
            biased;
            reply = self.call(Action::Install, Bytes::new()) => decode_body(&reply?).map(|Wire(it)| it),
            never = self.keep_hold() => match never {},
        }
    }

    async fn keep_hold(&self) -> ! {
        loop {
            renew_hold(self.link, self.snapshot);
            tokio::time::sleep(RENEW_INTERVAL).await;
        }
    }

    async fn send_file(&self, name: String, inventory: &Inventory) -> Result<(), RpcError> {
        let is_there = match inventory.get(&name) {
            Some(Presence::Verified) => true,
            Some(Presence::Unverified) => self.verify(&name, self.checksum(&name).await?).await?,
            None => false,
        };
        if is_there || self.verify(&name, self.write(&name).await?).await? {
            return Ok(());
        }
        let message = format!("snapshot file {name} was damaged in transit");
        Err(RpcError::new(ErrorCode::Unavailable, message))
    }

    async fn checksum(&self, name: &str) -> Result<u32, RpcError> {
        let path = self.snapshot.snapshot.directory.join(name);
        let read = move || checksum(&*RealDisk.open(&path, OpenMode::Read, Caching::Buffered)?);
        blocking(read).await.map_err(disk_failed)
    }

    /// Sends a file's bytes, and returns their checksum. An empty file has one empty piece.
    async fn write(&self, name: &str) -> Result<u32, RpcError> {
        let (path, length) = (
            self.snapshot.snapshot.directory.join(name),
            self.manifest[name],
        );
        let (mut sum, mut offset) = (Crc32c::new(), 0);
        loop {
            let piece = read_piece(path.clone(), offset, length)
                .await
                .map_err(disk_failed)?;
            sum.update(&piece);
            let action = Action::Write {
                file: name.to_owned(),
                offset,
            };
            offset += piece.len() as u64;
            self.call(action, piece).await?;
            renew_hold(self.link, self.snapshot);
            if offset == length {
                return Ok(sum.value());
            }
        }
    }

    async fn verify(&self, name: &str, crc32c: u32) -> Result<bool, RpcError> {
        let file = name.to_owned();
        let reply = self
            .call(Action::Verify { file, crc32c }, Bytes::new())
            .await?;
        renew_hold(self.link, self.snapshot);
        decode_body(&reply)
    }

    async fn call(&self, action: Action, payload: Bytes) -> Result<Bytes, RpcError> {
        let timeout = match action {
            Action::Install => timeout_for(self.manifest.values().sum()),
            _ => self.timeout,
        };
        let step = Step {
            vote: self.vote,
            meta: self.snapshot.meta.clone(),
            action,
        };
        self.link
            .send_piece(Method::RaftSnapshotStep, &step, payload, timeout)
            .await
    }
}
