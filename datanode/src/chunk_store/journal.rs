//! A volume's redo journal, which makes a small sync one `fdatasync` that all replicas share (ADR 49).
//!
//! A record repeats a write that a replica's file has already received. Startup writes it again, so
//! the scan finds what it might have found if the kernel had written that page back in time. While a
//! process runs, a file's bytes never change, so any subset of records can be replayed in any order.
//! Two things do replace bytes, and the records are gone before both: the cuts of a startup, and a
//! new replica of a deleted chunk.
//!
//! A *drain* syncs the files and then erases the records. Meanwhile replicas sync their own files.
//!
//! ```text
//! record (512 bytes, little-endian; an unused one is all 0xff)
//!   0  4  CRC32C of the other 508 bytes       4  2  file: 0 = .data, 1 = .sum     6  2  length
//!   8  8  chunk      16  8  incarnation      24  8  offset in the file           32  bytes
//! ```
//! Every sector starts with a header, so a client's bytes are never taken for one. A batch fills
//! whole pages, so a torn write spares earlier batches.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};

use cairn_daemon::disk::{Caching, Disk, DiskFile, OpenMode, parent_of, read_file, rename_synced};
use cairn_protocol::buffer;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::{ChunkId, Incarnation};

use super::ALIGNMENT;
use super::error::StoreError;
use super::health::Health;
use super::layout::{self, FileKind};
use super::record::{HEADER_LEN, Origin, decode_header, u16_at, u32_at, u64_at};
use super::replica::OpenReplica;
use super::volume::lock;

/// The size of the file. Tests and the simulator fill it often.
const JOURNAL_BYTES: usize = if cfg!(any(test, cairn_sim)) {
    64 << 10
} else {
    4 << 20
};
/// A smaller volume needs the space for replicas, and has no journal.
const VOLUME_BYTES_MIN: u64 = 256 * JOURNAL_BYTES as u64;
const RECORD_LEN: usize = 512;
const PAYLOAD_START: usize = 32;
/// A larger sync is not worth writing twice.
const SYNC_BYTES_MAX: usize = 96 << 10;
/// Bounds the time of a drain. Further replicas sync their own files.
const REPLICAS_MAX: usize = 64;

/// The records of a replica's writes since its last sync; `None` if they are too many or unknown.
pub(super) struct Redo(pub Option<Vec<u8>>);

impl Redo {
    /// Notes a write that has succeeded.
    pub(super) fn push(&mut self, origin: Origin, file: FileKind, mut offset: u64, bytes: &[u8]) {
        self.0.take_if(|it| it.len() + bytes.len() > SYNC_BYTES_MAX);
        let Some(records) = &mut self.0 else { return };
        for piece in bytes.chunks(RECORD_LEN - PAYLOAD_START) {
            let mut record = [0; RECORD_LEN];
            record[4] = u8::from(file == FileKind::Sum);
            record[6..8].copy_from_slice(&(piece.len() as u16).to_le_bytes());
            record[8..16].copy_from_slice(&origin.chunk.0.to_le_bytes());
            record[16..24].copy_from_slice(&origin.incarnation.0.to_le_bytes());
            record[24..32].copy_from_slice(&offset.to_le_bytes());
            record[PAYLOAD_START..][..piece.len()].copy_from_slice(piece);
            let crc = crc32c(&record[4..]);
            record[..4].copy_from_slice(&crc.to_le_bytes());
            records.extend_from_slice(&record);
            offset += piece.len() as u64;
        }
    }
}

/// The journal of one volume. It takes no records before [`Journal::start`]. Its calls block.
pub(crate) struct Journal {
    disk: Arc<dyn Disk>,
    health: Arc<Health>,
    path: PathBuf,
    /// Never held during I/O.
    state: Mutex<State>,
    /// Signals the end of a batch.
    completed: Condvar,
}

#[derive(Default)]
struct State {
    /// `None` while no records are taken.
    file: Option<Arc<dyn DiskFile>>,
    /// Everything from here on is erased.
    end: usize,
    /// The records of the next batch.
    queued: Vec<u8>,
    /// The replicas that have records. One that was dropped is sealed or deleted, and needs no sync.
    replicas: BTreeMap<ChunkId, Weak<OpenReplica>>,
    /// Batches that have ended. Each is durable, or has failed the volume.
    completed_count: u64,
    /// A thread is completing a batch.
    is_busy: bool,
}

/// How a batch becomes durable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Write,
    Drain,
    Remove,
}

impl Journal {
    /// Replays and removes the journal that the last process left, if any.
    pub(super) fn recover(
        disk: Arc<dyn Disk>,
        health: Arc<Health>,
        volume: &Path,
    ) -> io::Result<Self> {
        let journal = Self {
            disk,
            health,
            path: volume.join("JOURNAL"),
            state: Mutex::default(),
            completed: Condvar::new(),
        };
        if journal.disk.exists(&journal.path)? {
            let bytes = read_file(&*journal.disk, &journal.path, JOURNAL_BYTES as u64)?;
            let used = bytes
                .as_chunks::<RECORD_LEN>()
                .0
                .iter()
                .map(|it| &it[..])
                .filter(|it| *it != [0xff; RECORD_LEN]);
            let (mut records, damaged): (Vec<_>, Vec<_>) =
                used.partition(|it| u32_at(it, 0) == crc32c(&it[4..]));
            if !damaged.is_empty() {
                tracing::warn!(path = %journal.path.display(), records = damaged.len(), "skipping damaged journal records");
            }
            records.sort_by_key(|it| u64_at(it, 8));
            for of_replica in records.chunk_by(|a, b| a[8..24] == b[8..24]) {
                replay(&*journal.disk, volume, of_replica)?;
            }
            journal.remove()?;
        }
        Ok(journal)
    }

    /// Creates the file. Call it once, and only when software without a journal refuses the volume.
    pub(crate) fn start(&self) -> Result<(), StoreError> {
        if self.health.total_bytes() < VOLUME_BYTES_MIN {
            return Ok(());
        }
        self.health.admit(JOURNAL_BYTES as u64, true)?;
        let create = || {
            // After a crash, a file that was never synced may show the blocks of an earlier one.
            let (disk, temporary) = (&*self.disk, self.path.with_extension("tmp"));
            let file = disk.open(&temporary, OpenMode::CreateOrOpen, Caching::Direct)?;
            write_synced(&*file, &[], 0, JOURNAL_BYTES)?;
            rename_synced(disk, &temporary, &self.path)?;
            disk.open(&self.path, OpenMode::ReadWrite, Caching::Direct)
        };
        let file = create().map_err(|source| self.health.failure("create journal", source))?;
        lock(&self.state).file = Some(file);
        Ok(())
    }

    /// Drains and removes the file.
    pub(crate) fn stop(&self) -> Result<(), StoreError> {
        self.complete(self.wait(u64::MAX), Action::Remove)
    }

    /// Queues a replica's records and returns their batch, or `None` if it must sync its own files.
    pub(super) fn enqueue(&self, replica: &Arc<OpenReplica>, records: &[u8]) -> Option<u64> {
        let (mut state, chunk) = (lock(&self.state), replica.chunk());
        let has_room = state.replicas.len() < REPLICAS_MAX || state.replicas.contains_key(&chunk);
        (has_room && state.file.is_some()).then(|| {
            state.replicas.insert(chunk, Arc::downgrade(replica));
            state.queued.extend_from_slice(records);
            state.completed_count + u64::from(state.is_busy)
        })
    }

    /// Makes a batch durable. The first of its threads does the work for all.
    pub(super) fn commit(&self, batch: u64) -> Result<(), StoreError> {
        let state = self.wait(batch);
        if state.completed_count > batch {
            return self.health.expect_not_failed();
        }
        let fits = state.end + state.queued.len() <= JOURNAL_BYTES;
        self.complete(state, if fits { Action::Write } else { Action::Drain })
    }

    /// Drains the journal if it has records of a chunk that `matches`.
    pub(super) fn drain_if(&self, matches: impl Fn(&ChunkId) -> bool) -> Result<(), StoreError> {
        if !lock(&self.state).replicas.keys().any(matches) {
            return Ok(());
        }
        self.health.expect_working()?;
        self.complete(self.wait(u64::MAX), Action::Drain)
    }

    /// Waits until `batch` has ended or no thread is busy.
    fn wait(&self, batch: u64) -> MutexGuard<'_, State> {
        let is_pending = |state: &mut State| state.is_busy && state.completed_count <= batch;
        let state = self.completed.wait_while(lock(&self.state), is_pending);
        state.unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the next batch. Every error fails the volume, which is how the batch's other threads see it.
    fn complete(&self, mut state: MutexGuard<'_, State>, action: Action) -> Result<(), StoreError> {
        self.health.expect_not_failed()?;
        let Some(file) = state.file.clone() else {
            return Ok(());
        };
        let (records, end) = (std::mem::take(&mut state.queued), state.end);
        let length = records.len().next_multiple_of(ALIGNMENT);
        state.is_busy = true;
        match action {
            Action::Write => state.end += length,
            Action::Drain | Action::Remove => (state.file, state.end) = (None, 0),
        }
        drop(state);
        let result = match action {
            Action::Write => match self.write(&*file, &records, end, length) {
                Ok(false) => self.sync_replicas(),
                result => result.map(drop),
            },
            Action::Drain | Action::Remove => self.drain(file, end, action),
        };
        let mut state = lock(&self.state);
        state.is_busy = false;
        state.completed_count += 1;
        drop(state);
        self.completed.notify_all();
        result
    }

    fn drain(&self, file: Arc<dyn DiskFile>, end: usize, action: Action) -> Result<(), StoreError> {
        self.sync_replicas()?;
        let is_kept = action == Action::Drain && self.write(&*file, &[], 0, end)?;
        if !is_kept {
            self.remove()
                .map_err(|source| self.health.fatal("remove journal", source))?;
        }
        let mut state = lock(&self.state);
        state.replicas.clear();
        state.file = is_kept.then_some(file);
        Ok(())
    }

    /// Returns false after an error that does not fail the volume, such as a lack of space, which a
    /// copy-on-write file system can report even here.
    fn write(
        &self,
        file: &dyn DiskFile,
        records: &[u8],
        offset: usize,
        length: usize,
    ) -> Result<bool, StoreError> {
        let written = write_synced(file, records, offset, length);
        match written.map_err(|source| self.health.failure("write journal", source)) {
            Err(error @ StoreError::DiskFailed { .. }) => Err(error),
            written => Ok(written.is_ok()),
        }
    }

    fn sync_replicas(&self) -> Result<(), StoreError> {
        let replicas = lock(&self.state).replicas.clone();
        for replica in replicas.values().filter_map(Weak::upgrade) {
            replica.sync_blocks(true)?;
        }
        self.health.expect_not_failed()
    }

    fn remove(&self) -> io::Result<()> {
        self.disk.remove_file(&self.path)?;
        self.disk.sync_dir(parent_of(&self.path))
    }
}

/// Writes `records`, padded to `length` with unused ones. A file system might store zeros as a hole.
fn write_synced(
    file: &dyn DiskFile,
    records: &[u8],
    offset: usize,
    length: usize,
) -> io::Result<()> {
    let mut pages = buffer::pool().take(length);
    pages[..records.len()].copy_from_slice(records);
    pages[records.len()..].fill(0xff);
    file.write_all_at(&pages, offset as u64)?;
    file.sync_data()
}

/// Repeats the writes of one replica, and syncs them.
fn replay(disk: &dyn Disk, volume: &Path, records: &[&[u8]]) -> io::Result<()> {
    let chunk = ChunkId(u64_at(records[0], 8));
    let open = |path: PathBuf| disk.open(&path, OpenMode::ReadWrite, Caching::Buffered);
    let files = open(layout::data_path(volume, chunk))
        .and_then(|data| Ok([data, open(layout::sum_path(volume, chunk))?]));
    let files = match files {
        // The replica was deleted. Any other error may pass, so it must keep the journal.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(());
        }
        files => files?,
    };
    // An operator may have put another replica's files here.
    let (mut header, incarnation) = ([0; HEADER_LEN], Incarnation(u64_at(records[0], 16)));
    if files[1].read_at(&mut header, 0).is_ok()
        && decode_header(chunk, &header).is_ok_and(|it| it.incarnation != incarnation)
    {
        return Ok(());
    }
    for record in records {
        let file = files.get(usize::from(u16_at(record, 4)));
        let bytes = record[PAYLOAD_START..].get(..usize::from(u16_at(record, 6)));
        let (file, bytes) = file.zip(bytes).ok_or(io::ErrorKind::InvalidData)?;
        file.write_all_at(bytes, u64_at(record, 24))?;
    }
    files.iter().try_for_each(|file| file.sync_data())
}
