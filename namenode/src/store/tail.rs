//! The records about unsynced tails, and about files that have lost theirs (ADR 53). Level 16.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::background::ShortenedFile;

use super::key::{Key, KeyKind};
use super::read::scan_prefix;
use super::{Pair, Read, StoreError, Table};

/// The appends that may not be on disk, by their file and its version before them.
pub const COMMITS: Table<Pair<InodeId, u64>, TailCommit> =
    Table::new(KeyKind::TailCommit, "unsynced append");

/// The shortened files, by `!time_ms`, so that the latest comes first.
pub const SHORTENED: Table<Pair<u64, InodeId>, ShortenedFile> =
    Table::new(KeyKind::Shortened, "shortened file");

/// How long fsck and the status report a shortened file.
const REPORTED_MS: u64 = 7 * 24 * 3_600_000;

/// Marks a file that has rows in [`COMMITS`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Tail {
    /// All bytes before this offset are on disk. A truncation may leave it above the size.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// The version in the first row's key. Scans begin there, after the tombstones of earlier rows.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The end of the furthest change that a shortening must not undo.
    #[prost(uint64, tag = "3")]
    pub floor: u64,
}

/// The range of a file that one append added.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TailCommit {
    /// The size before.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// The size afterwards.
    #[prost(uint64, tag = "2")]
    pub end: u64,
}

/// The last time that a file lost its tail. It fences the writers that have outlived the power loss.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Shortening {
    /// The version afterwards.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The size afterwards.
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// How much shorter the file became.
    #[prost(uint64, tag = "3")]
    pub lost_bytes: u64,
    /// When, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
    /// Sessions below this one may have seen the old size.
    #[prost(uint64, tag = "5")]
    pub next_session: u64,
    /// The holder of the write lease that ended, or 0.
    #[prost(uint64, tag = "6")]
    pub lease_holder: u64,
}

/// Reads up to `limit` of a file's appends from `version` on, oldest first.
pub fn commits(
    read: &impl Read,
    file: InodeId,
    version: u64,
    limit: usize,
) -> Result<Vec<(u64, TailCommit)>, StoreError> {
    let mut rows = Vec::new();
    let prefix = Key::new(KeyKind::TailCommit).u64(file.0);
    scan_prefix(
        read,
        COMMITS.encode(Pair(file, version)),
        prefix,
        &mut |key, value| {
            let (Pair(_, version), commit) = COMMITS.decode_pair(key, value)?;
            rows.push((version, commit));
            Ok(rows.len() < limit)
        },
    )?;
    Ok(rows)
}

/// The files that have rows in [`COMMITS`]. Some may have been deleted. Blocks.
pub fn files(read: &impl Read) -> Result<Vec<InodeId>, StoreError> {
    let (mut files, mut next) = (Vec::new(), InodeId(0));
    while let Some((Pair(file, _), _)) = COMMITS.page(read, Pair(next, 0), 1)?.pop() {
        files.push(file);
        next = InodeId(file.0 + 1);
    }
    Ok(files)
}

/// The time from which on shortened files are reported.
pub fn reported_since_ms(read: &impl Read) -> Result<u64, StoreError> {
    Ok((read.cluster_record()?.last_stamp_ns / 1_000_000).saturating_sub(REPORTED_MS))
}

/// Visits the shortened files that are still reported, latest first, until `visit` returns false.
pub fn scan_shortened(
    read: &impl Read,
    start: Pair<u64, InodeId>,
    mut visit: impl FnMut(Pair<u64, InodeId>, ShortenedFile) -> bool,
) -> Result<(), StoreError> {
    let since_ms = reported_since_ms(read)?;
    SHORTENED.scan(read, start, &mut |key, file| {
        Ok(file.time_ms >= since_ms && visit(key, file))
    })
}
