//! Every limit of the wire and of names, in one place, so that messages, docs and checks quote the same numbers.

use std::time::Duration;

/// Largest header (prost message) of a frame.
pub const HEADER_BYTES_MAX: usize = 1 << 20;

/// Largest payload of a frame.
pub const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// Largest header of the first frame of a connection, whose sender nobody knows yet; it has no payload.
pub const HELLO_BYTES_MAX: usize = 4 << 10;

/// Payloads from this size on are read straight into an aligned buffer; smaller ones share the reader's buffer.
pub const BULK_BYTES_MIN: usize = 32 << 10;

/// The standard size of a bulk buffer, and of a packet in a pipeline.
pub const BUFFER_BYTES: usize = 1 << 20;

/// Most ranges of one `ReadRanges`. Together they have at most [`BUFFER_BYTES`].
pub const READ_RANGES_MAX: usize = 1024;

/// Most files of one `SmallFiles` query.
pub const SMALL_FILES_MAX: usize = 256;

/// Largest file that a `SmallFiles` query locates.
pub const SMALL_FILE_BYTES_MAX: u64 = 128 << 10;

/// Most bytes of all files that one `SmallFiles` query locates.
pub const SMALL_FILES_BYTES_MAX: u64 = 4 << 20;

/// Longest component of a path.
pub const NAME_BYTES_MAX: usize = 255;

/// Longest path.
pub const PATH_BYTES_MAX: usize = 4096;

/// Most symbolic links followed while one path is resolved.
pub const SYMLINKS_MAX: usize = 40;

/// How long the two ends of a new connection may take to introduce themselves.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Directories in each list of one `Share` operation.
pub const SHARE_DIRECTORIES_MAX: usize = 1024;

/// How long a client may rely on its shared delegations after it sent a poll that found no recall.
pub const SHARED_LEASE: Duration = Duration::from_millis(1500);

/// How long the leader waits after it committed a recall before it revokes the shared holders. The
/// margin over [`SHARED_LEASE`] allows for clocks that run at different rates.
pub const SHARED_REVOKE_DELAY: Duration = Duration::from_millis(1800);

/// How long a directory is not shared again after a recall.
pub const SHARED_COOLDOWN: Duration = Duration::from_secs(30);

/// Most entries of the name table, users and groups together.
pub const TABLE_NAMES_MAX: u32 = 100_000;

/// Longest user or group name in the name table.
pub const TABLE_NAME_BYTES_MAX: usize = 255;

/// Most elements in each list of one request to the name table.
pub const NAMES_PER_REQUEST_MAX: usize = 512;

/// Most trash entries that one operation purges.
pub const PURGE_ENTRIES_MAX: usize = 1024;

/// A sequential reader takes this much of a chunk from one replica, whose datanode reads it in order.
pub const STRETCH_BYTES: u64 = 4 << 20;
