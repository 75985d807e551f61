//! The records that a mount passes to its successor (ADR 36).
//!
//! The two may be of different releases. Never renumber a field, and raise [`FORMAT`] with a field
//! that an older successor must not ignore.

use cairn_client::SessionExport;
use cairn_protocol::messages::common::Attributes;

/// The newest format that this program reads.
pub(crate) const FORMAT: u32 = 3;
/// What a mount of the whole cluster writes if it is not [reserved](LocalUser::is_sole) for its local
/// user, so that release 0.5 can take it over.
pub(crate) const FORMAT_WITHOUT_SOLE_USER: u32 = 2;

/// What lasts for the life of a mount.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Identity {
    /// As in the mount table.
    #[prost(string, tag = "1")]
    pub(crate) device: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) cluster: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) init_request: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) init_reply: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub(crate) allow_other: bool,
    #[prost(bool, tag = "6")]
    pub(crate) read_only: bool,
    /// The arguments of the process that serves it, which each successor replaces.
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) arguments: Vec<u8>,
    #[prost(message, optional, tag = "8")]
    pub(crate) local_user: Option<LocalUser>,
    /// Absent if the whole cluster is mounted.
    #[prost(message, optional, tag = "9")]
    pub(crate) root: Option<Root>,
}

/// The directory of the cluster that a mount shows.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Root {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    /// As it was named when the mount began.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) path: Vec<u8>,
}

/// The local user who stands for the mount's user in the cluster.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LocalUser {
    #[prost(uint32, tag = "1")]
    pub(crate) uid: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) gid: u32,
    /// The supplementary groups, if they are known.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) groups: Vec<u32>,
    /// Only this user and root may enter the mount, although the kernel has `allow_other`.
    #[prost(bool, tag = "4")]
    pub(crate) is_sole: bool,
}

/// A successor's request.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Hello {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(string, tag = "2")]
    pub(crate) device: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) cluster: Vec<u8>,
    /// The flag that selects its holder, or empty.
    #[prost(string, tag = "4")]
    pub(crate) holder: String,
}

/// A paused mount, which has committed everything and holds no exclusive delegation.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MountState {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(message, required, tag = "2")]
    pub(crate) session: SessionExport,
    /// As whom the cluster sees the mount.
    #[prost(uint32, tag = "3")]
    pub(crate) user: u32,
    /// The id of its token, or 0.
    #[prost(uint64, tag = "4")]
    pub(crate) token: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) share_sequence: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) first_handle: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) last_handle: u64,
    #[prost(uint64, tag = "8")]
    pub(crate) last_directory_handle: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) untracked_until_ns: u64,
    #[prost(message, repeated, tag = "10")]
    pub(crate) inodes: Vec<InodeRecord>,
    #[prost(message, repeated, tag = "11")]
    pub(crate) files: Vec<FileRecord>,
    #[prost(message, repeated, tag = "12")]
    pub(crate) handles: Vec<HandleRecord>,
    #[prost(message, repeated, tag = "13")]
    pub(crate) directories: Vec<DirectoryRecord>,
    #[prost(message, required, tag = "14")]
    pub(crate) locks: LockTables,
    #[prost(message, repeated, tag = "15")]
    pub(crate) waiters: Vec<Waiter>,
    #[prost(message, required, tag = "16")]
    pub(crate) cache: CacheRecord,
    #[prost(message, required, tag = "17")]
    pub(crate) errors: ErrorRecord,
    #[prost(message, repeated, tag = "18")]
    pub(crate) failed_writes: Vec<FailedWriteRecord>,
}

/// A failed write that the kernel may still follow with a truncation.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FailedWriteRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) request: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) handle: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) offset: u64,
    #[prost(bool, tag = "5")]
    pub(crate) has_o_direct: bool,
}

/// An inode that the kernel refers to.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct InodeRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) lookups: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) directory: Option<Attributes>,
    #[prost(bool, tag = "4")]
    pub(crate) is_removed: bool,
    #[prost(bool, tag = "5")]
    pub(crate) has_stale_size: bool,
}

/// An open file.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct FileRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) handles: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) size: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_claimed: bool,
    #[prost(bool, tag = "5")]
    pub(crate) is_temporary: bool,
    /// The directory in which it was last found. Version 0.4.0 leaves this out.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) parent: Option<u64>,
}

/// One of the kernel's file handles.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HandleRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) handle: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) inode: u64,
    /// The thread that opened it for writing.
    #[prost(uint32, optional, tag = "3")]
    pub(crate) writer: Option<u32>,
    /// Its next flush must fail.
    #[prost(bool, tag = "4")]
    pub(crate) has_error: bool,
}

/// An open directory.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct DirectoryRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) handle: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) inode: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) returned: Vec<NameRecord>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) earlier: Vec<NameRecord>,
}

/// An entry that was returned to the kernel.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NameRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) name: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) inode: u64,
    #[prost(int32, tag = "3")]
    pub(crate) kind: i32,
}

/// The state behind locks. Each table uses only some fields of its rows.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LockTables {
    #[prost(message, repeated, tag = "1")]
    pub(crate) owners: Vec<LockRecord>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) writers: Vec<LockRecord>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) left: Vec<LockRecord>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) shared_memory: Vec<ShmRecord>,
    #[prost(message, required, tag = "5")]
    pub(crate) holders: HolderTables,
}

/// Which processes hold the locks. Times are hundredths of a second since the boot.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HolderTables {
    #[prost(message, repeated, tag = "1")]
    pub(crate) openings: Vec<OpeningRecord>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) holds: Vec<HoldRecord>,
}

/// The open of a file handle.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OpeningRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) handle: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) thread: u32,
    #[prost(uint64, tag = "3")]
    pub(crate) ticks: u64,
}

/// The locks of one owner on one file.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct HoldRecord {
    #[prost(message, repeated, tag = "1")]
    pub(crate) ranges: Vec<LockRecord>,
    #[prost(uint64, tag = "2")]
    pub(crate) session: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) handle: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) ticks: u64,
    #[prost(uint32, optional, tag = "5")]
    pub(crate) last_process_id: Option<u32>,
    /// For each process, the time from which its children share the locks.
    #[prost(btree_map = "uint32, uint64", tag = "6")]
    pub(crate) processes: std::collections::BTreeMap<u32, u64>,
}

/// A lock, or a request for one.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LockRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) handle: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) owner: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_flock: bool,
    #[prost(bool, tag = "5")]
    pub(crate) is_write: bool,
    #[prost(uint64, tag = "6")]
    pub(crate) start: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) end: u64,
    #[prost(uint32, tag = "8")]
    pub(crate) pid: u32,
}

/// An SQLite shared-memory file.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ShmRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) users: Vec<u64>,
    #[prost(bool, tag = "3")]
    pub(crate) has_slots: bool,
    #[prost(message, repeated, tag = "4")]
    pub(crate) slots: Vec<LockRecord>,
}

/// A request of the kernel that waits for a lock.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Waiter {
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) thread: u32,
    #[prost(message, required, tag = "3")]
    pub(crate) lock: LockRecord,
}

/// What the kernel may have cached.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CacheRecord {
    /// The caches are current up to this log index.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) keys: Vec<KeyRecord>,
    /// These must be invalidated once more.
    #[prost(message, repeated, tag = "3")]
    pub(crate) repeats: Vec<KeyRecord>,
    #[prost(bool, tag = "4")]
    pub(crate) follows_own_changes: bool,
    #[prost(bool, tag = "5")]
    pub(crate) needs_reset: bool,
}

/// A name in a directory, or else an inode's pages or attributes.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct KeyRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) inode: u64,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(crate) name: Option<Vec<u8>>,
    #[prost(bool, tag = "3")]
    pub(crate) is_pages: bool,
    #[prost(uint64, tag = "4")]
    pub(crate) version: u64,
}

/// Write-back errors that are still to be reported. Fields 3 and 4 are reserved.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ErrorRecord {
    /// A change was lost, and it is unknown where.
    #[prost(bool, tag = "1")]
    pub(crate) is_unplaced: bool,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) failed: Vec<u64>,
    /// The open files whose truncation was refused.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) fenced: Vec<u64>,
    /// The inodes whose loss is to fail the next new name, each with its directories.
    #[prost(btree_map = "uint64, message", tag = "6")]
    pub(crate) lost: std::collections::BTreeMap<u64, LossRecord>,
}

/// Where a loss is still to be reported.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct LossRecord {
    /// From the inode's own directory upwards. The inode itself stands for its own next name.
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) directories: Vec<u64>,
}
