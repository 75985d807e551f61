//! Snapshots: RocksDB checkpoints (hard links), streamed in pieces with checksums to members that lag too far.
//!
//! On disk, below the namenode's directory:
//!
//! ```text
//! snapshots/<index>/            a finished checkpoint; built under snapshots/building first
//! snapshots/incoming/           what arrives from a leader, piece by piece
//! snapshots/export/             a checkpoint for a backup, until its files are open
//! snapshots/retired/            an older checkpoint on its way out
//! ```
//!
//! Start-up removes all that is not finished. The library builds one, installs one and asks for the current one whenever it likes, and
//! ends the process if that fails: they take turns ([`State::snapshots_turn`]).
//!
//! A checkpoint names its own place in the log (the applied state is one of its keys), so a snapshot can never be taken for
//! another one, and what arrived is looked at before the library hears of it. Installing: all files synced, older checkpoints
//! retired, renamed to `state/<n+1>`, then one durable switch of `state/CURRENT`, a checkpoint, and then the library resets the log.
//! A crash in between leaves the old state, or the new one with an old log; start-up cuts the log and makes a checkpoint if there
//! is none. So older ones go before the switch: one that is older than the log's beginning would help nobody, and would be sent.

mod sender;
mod staging;
pub(super) mod step;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_daemon::blocking::blocking;
use cairn_daemon::disk::Disk;
use cairn_protocol::ErrorCode;
use cairn_protocol::rpc::RpcError;
use tokio::sync::Mutex;

pub(super) use self::sender::send;
use self::staging::Staging;
pub(super) use self::staging::StepOutcome;
pub(super) use self::step::Step;
use super::network::Link;
use super::state::State;
use super::state_machine::{Snapshot, decode_applied};
use super::types::{SnapshotHandle, SnapshotMeta};
use crate::store::Store;

/// Bytes of one piece.
const PIECE_BYTES: usize = 1 << 20;
/// One piece is written and synced by the receiver within this time, or the sender starts over.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// The last piece also waits while the receiver verifies the snapshot, at this rate at least.
const VERIFY_BYTES_PER_SECOND: u64 = 4 << 20;
/// Longest file name of a checkpoint.
const NAME_BYTES_MAX: usize = 64;
/// Builds in a row that give way to sends without progress. Each lets the log grow by
/// `snapshot_every_entries`: a member that is dead must not fill the leader's disk.
pub(super) const BUILDS_POSTPONED_MAX: u64 = 16;

/// The sends of the newest checkpoint.
#[derive(Default)]
pub(super) struct Sends {
    /// Each has a clone in its handle, which goes however the send ends.
    hold: Arc<AtomicBool>,
    /// One ran at the last build: its receiver gets until the next to fetch the log that has piled up.
    was_held: bool,
    builds_postponed: u64,
}

/// Makes a checkpoint of the state as it is now, and removes older ones.
///
/// While the newest one is being sent, answers with that one instead: its receiver needs its files, and then the log behind it.
/// The library purges nothing for a snapshot that it knows, and asks again after `snapshot_every_entries`. This is decided
/// here, within the turn, and not in `try_create_snapshot_builder`, after which a send could still begin.
pub(super) async fn build(state: &Arc<State>) -> io::Result<Snapshot> {
    let state = state.clone();
    blocking(move || {
        let mut sends = state.snapshots_turn();
        let has_progressed = sends.hold.swap(false, Ordering::Relaxed);
        if has_progressed {
            sends.builds_postponed = 0;
        }
        let is_held = has_progressed || Arc::strong_count(&sends.hold) > 1;
        let was_held = std::mem::replace(&mut sends.was_held, is_held);
        if (is_held || was_held)
            && sends.builds_postponed < BUILDS_POSTPONED_MAX
            && let Some(held) = newest(&state, None)?
        {
            sends.builds_postponed += 1;
            return Ok(held);
        }
        checkpoint(&state, &mut sends)
    })
    .await
}

fn checkpoint(state: &State, sends: &mut Sends) -> io::Result<Snapshot> {
    *sends = Sends::default();
    let root = state.directory().join("snapshots");
    let building = root.join("building");
    remove_if_there(&building)?;
    state
        .store()
        .checkpoint(&building)
        .map_err(io::Error::other)?;
    let meta = meta_of(&building)?;
    let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
    let finished = root.join(index.to_string());
    remove_if_there(&finished)?;
    std::fs::rename(&building, &finished)?;
    state.disk().sync_dir(&root)?;
    remove_older(state.disk(), &root, index)?;
    Ok(Snapshot {
        meta,
        snapshot: SnapshotHandle {
            directory: finished,
            hold: None,
        },
    })
}

/// The newest finished checkpoint, if there is one, to be sent: its handle postpones builds. A build that is under way ends first.
pub(super) async fn current(state: &Arc<State>) -> io::Result<Option<Snapshot>> {
    let state = state.clone();
    blocking(move || {
        let sends = state.snapshots_turn();
        newest(&state, Some(sends.hold.clone()))
    })
    .await
}

fn newest(state: &State, hold: Option<Arc<AtomicBool>>) -> io::Result<Option<Snapshot>> {
    let root = state.directory().join("snapshots");
    let mut newest: Option<u64> = None;
    for entry in std::fs::read_dir(&root)? {
        let name = entry?.file_name();
        newest = newest.max(name.to_str().and_then(|name| name.parse().ok()));
    }
    let Some(index) = newest else { return Ok(None) };
    let directory = root.join(index.to_string());
    let meta = meta_of(&directory)?;
    Ok(Some(Snapshot {
        meta,
        snapshot: SnapshotHandle { directory, hold },
    }))
}

fn meta_of(directory: &Path) -> io::Result<SnapshotMeta> {
    let applied = Store::applied_of(directory).map_err(io::Error::other)?;
    let (last_log_id, last_membership) = decode_applied(applied.as_ref())?;
    Ok(SnapshotMeta {
        last_log_id,
        last_membership,
    })
}

fn remove_if_there(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes finished checkpoints below `index`, each at once: half of one would be taken for a whole one.
fn remove_older(disk: &dyn Disk, root: &Path, index: u64) -> io::Result<()> {
    let retired = root.join("retired");
    for entry in std::fs::read_dir(root)? {
        let entry = entry?;
        let number = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse::<u64>().ok());
        if number.is_some_and(|number| number < index) {
            remove_if_there(&retired)?;
            std::fs::rename(entry.path(), &retired)?;
            disk.sync_dir(root)?;
            remove_if_there(&retired)?;
        }
    }
    Ok(())
}

/// Makes the folder of snapshots, and removes what a process that ended has left unfinished there. Blocks.
pub(super) fn prepare(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let root = directory.join("snapshots");
    disk.create_dir_all(&root)?;
    for unfinished in ["building", "export", "incoming", "retired"] {
        remove_if_there(&root.join(unfinished))?;
    }
    Ok(())
}

/// Removes the checkpoints that the state has reached, before the library starts. It may purge the log beyond them, and would then
/// send a useless snapshot again and again. It builds a new one if it needs one. Blocks.
pub(super) fn discard_stale(state: &State) -> io::Result<()> {
    let _turn = state.snapshots_turn();
    let next_index = state.applied_log_id().map_or(0, |it| it.index + 1);
    let root = state.directory().join("snapshots");
    remove_older(state.disk(), &root, next_index)
}

/// The files of a new checkpoint, by name. They are unlinked, so closing them frees their space. Blocks.
pub fn export(state: &State) -> io::Result<BTreeMap<String, File>> {
    let _turn = state.snapshots_turn();
    let directory = state.directory().join("snapshots").join("export");
    remove_if_there(&directory)?;
    let store = state.store();
    store.checkpoint(&directory).map_err(io::Error::other)?;
    let mut files = BTreeMap::new();
    for (name, _) in list_files(&directory)? {
        let file = File::open(directory.join(&name))?;
        files.insert(name, file);
    }
    remove_if_there(&directory)?;
    Ok(files)
}

/// Records a transfer's progress, which keeps its snapshot and the log behind it.
fn renew_hold(link: &Link, snapshot: &Snapshot) {
    if let Some(hold) = &snapshot.snapshot.hold
        && link.room.is_log_hold_allowed()
    {
        hold.store(true, Ordering::Relaxed);
    }
}

/// The receiver has found damage, which may be on this namenode's disk.
async fn check_own(link: &Link, directory: PathBuf) {
    if let Err(error) = blocking(move || Store::verify_directory(&directory)).await
        && error.is_damage()
    {
        link.health.note_damage(&error.to_string());
    }
}

fn list_files(directory: &Path) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().into_string().map_err(|name| {
            io::Error::other(format!(
                "invalid file name in a Raft snapshot: {}",
                name.display()
            ))
        })?;
        files.push((name, entry.metadata()?.len()));
    }
    files.sort();
    Ok(files)
}

async fn read_piece(path: PathBuf, offset: u64, len: u64) -> io::Result<Bytes> {
    blocking(move || {
        use std::os::unix::fs::FileExt;
        let size = usize::try_from(len - offset)
            .unwrap_or(PIECE_BYTES)
            .min(PIECE_BYTES);
        let mut data = vec![0; size];
        File::open(&path)?.read_exact_at(&mut data, offset)?;
        Ok(Bytes::from(data))
    })
    .await
}

/// Receives one snapshot at a time.
#[derive(Default)]
pub(super) struct Receiver {
    /// Locked during disk work, which continues if its request is cancelled.
    staging: Arc<Mutex<Staging>>,
}

impl Receiver {
    /// Takes a step of a transfer that resumes by file.
    pub async fn step(
        &mut self,
        state: &Arc<State>,
        step: Step,
        payload: Bytes,
    ) -> Result<StepOutcome, RpcError> {
        let (state, mut staging) = (state.clone(), self.staging.clone().lock_owned().await);
        blocking(move || staging.apply(&state, step, &payload)).await
    }
}

/// Reads all of a snapshot: a transfer's checksums prove only that the sender's bytes arrived. Blocks.
fn verify_received(directory: PathBuf, meta: SnapshotMeta) -> Result<Snapshot, RpcError> {
    expect_meta(&directory, &meta)
        .and_then(|()| Store::verify_directory(&directory).map_err(io::Error::other))
        .map_err(|error| RpcError::new(ErrorCode::ChecksumMismatch, error.to_string()))?;
    let snapshot = SnapshotHandle {
        directory,
        hold: None,
    };
    Ok(Snapshot { meta, snapshot })
}

fn disk_failed(error: io::Error) -> RpcError {
    RpcError::new(ErrorCode::DiskFailed, error.to_string())
}

/// Whether a file of a checkpoint can have this name. Such a name cannot lead out of a directory.
pub fn is_plain_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && !name.starts_with('.')
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
}

/// Fails unless this is a state, and the one that was announced: once the library has heard of it, what fails ends the process.
fn expect_meta(directory: &Path, meta: &SnapshotMeta) -> io::Result<()> {
    if meta_of(directory)? == *meta {
        return Ok(());
    }
    Err(io::Error::other(
        "received snapshot is not the one announced",
    ))
}

/// Puts a complete snapshot in place of the state. The caller (the library) applies nothing meanwhile.
pub(super) async fn install(
    state: &Arc<State>,
    meta: &SnapshotMeta,
    handle: SnapshotHandle,
) -> io::Result<()> {
    let (state, meta) = (state.clone(), meta.clone());
    blocking(move || {
        let mut sends = state.snapshots_turn();
        expect_meta(&handle.directory, &meta)?;
        let root = state.directory().join("snapshots");
        let index = meta.last_log_id.map_or(0, |log_id| log_id.index);
        remove_older(state.disk(), &root, index)?;
        let disk = state.disk();
        state.replace(|path| disk.rename(&handle.directory, path))?;
        // The library asks for the current snapshot from now on.
        checkpoint(&state, &mut sends).map(|_| ())
    })
    .await
}

#[cfg(test)]
mod tests;
