//! Storage policies: which code and which class of datanode hold a directory's data (ADR 33).

use super::backup::BackupHold;
use super::common::Caller;

/// A kind of datanode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum StorageClass {
    /// No class is required.
    Any = 0,
    /// Fast datanodes, which receive new data.
    Ssd = 1,
    /// All other datanodes.
    Hdd = 2,
}

/// A Reed-Solomon code, written `rs-K-M`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Code {
    /// K: the number of data fragments.
    #[prost(uint32, tag = "1")]
    pub data: u32,
    /// M: the number of parity fragments, and of losses that the data survives.
    #[prost(uint32, tag = "2")]
    pub parity: u32,
}

/// How bytes are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Layout {
    /// Absent for replicas.
    #[prost(message, optional, tag = "1")]
    pub code: Option<Code>,
    /// The datanodes that hold them.
    #[prost(enumeration = "StorageClass", tag = "2")]
    pub class: i32,
}

/// The policy of a directory, which applies below it up to the next policy.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StoragePolicy {
    /// The layout that the data is converted to.
    #[prost(message, required, tag = "1")]
    pub layout: Layout,
    /// Replicated data is converted once its chunk has been sealed for this long.
    #[prost(uint64, tag = "2")]
    pub after_ms: u64,
}

/// Sets or removes a policy. The reply is an `AdminReply`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetStoragePolicyRequest {
    /// The directory's owner, or the superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The directory.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// Absent to remove it.
    #[prost(message, optional, tag = "3")]
    pub policy: Option<StoragePolicy>,
}

/// Asks for the [`EffectivePolicy`] of a path.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetStoragePolicyRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// A file or a directory.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
}

/// How many simultaneous losses of each kind data survives, at least.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FaultTolerance {
    /// Lost datanodes.
    #[prost(uint32, tag = "1")]
    pub datanodes: u32,
    /// Lost hosts.
    #[prost(uint32, tag = "2")]
    pub hosts: u32,
    /// Lost racks.
    #[prost(uint32, tag = "3")]
    pub racks: u32,
}

/// The policy that applies to a path.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EffectivePolicy {
    /// Absent if no directory at or above the path has one.
    #[prost(message, optional, tag = "1")]
    pub policy: Option<StoragePolicy>,
    /// The path itself has the policy.
    #[prost(bool, tag = "2")]
    pub is_own: bool,
}

/// What a layout means on this cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LayoutAssessment {
    /// The losses that converted data survives.
    #[prost(message, required, tag = "1")]
    pub tolerance: FaultTolerance,
    /// Why the cluster cannot place the layout now.
    #[prost(string, optional, tag = "2")]
    pub obstacle: Option<String>,
}

/// Asks for one [`StorageUsagePage`] of a file, or of the files directly in a directory.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StorageUsageRequest {
    /// Needs read and search permission for a directory.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The file or directory.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// Where the page starts.
    #[prost(message, required, tag = "3")]
    pub cursor: UsageCursor,
}

/// A position among the files of a directory.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UsageCursor {
    /// The last name that is finished.
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// An offset in the next file.
    #[prost(uint64, tag = "2")]
    pub offset: u64,
}

/// Whether bytes have the layout that their policy asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ConversionState {
    /// They will be converted.
    Pending = 0,
    /// They have it.
    Done = 1,
    /// They keep their layout, because a conversion would gain nothing.
    Skipped = 2,
    /// The operator must act before they can be converted.
    Blocked = 3,
}

/// Bytes of files that are in the same situation.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StorageUsage {
    /// How they are stored.
    #[prost(message, required, tag = "1")]
    pub layout: Layout,
    /// What their policy asks for.
    #[prost(message, required, tag = "2")]
    pub wanted: Layout,
    /// Whether they will be converted.
    #[prost(enumeration = "ConversionState", tag = "3")]
    pub state: i32,
    /// Why they are not converted yet, for people.
    #[prost(string, tag = "4")]
    pub reason: String,
    /// Their number, without redundancy. Bytes that files share count for each of them.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// The same with their replicas or parity; 0 from a leader before version 0.4.0.
    #[prost(uint64, tag = "6")]
    pub stored_bytes: u64,
    /// The extents that hold them; 0 from a leader before version 0.5.0.
    #[prost(uint64, tag = "7")]
    pub extents: u64,
}

/// The reply to [`StorageUsageRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StorageUsagePage {
    /// The bytes of the files on this page.
    #[prost(message, repeated, tag = "1")]
    pub usage: Vec<StorageUsage>,
    /// The names of the directories on this page.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub directories: Vec<Vec<u8>>,
    /// Absent on the last page.
    #[prost(message, optional, tag = "3")]
    pub next: Option<UsageCursor>,
}

/// The cluster's coded data.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StorageStatus {
    /// Coded chunks.
    #[prost(uint64, tag = "1")]
    pub stripes: u64,
    /// Those that lack a fragment, and can be read.
    #[prost(uint64, tag = "2")]
    pub stripes_degraded: u64,
    /// Those with too many fragments on one datanode, host or rack.
    #[prost(uint64, tag = "3")]
    pub stripes_misplaced: u64,
    /// Those with fewer than K intact fragments.
    #[prost(uint64, tag = "4")]
    pub stripes_unreadable: u64,
    /// The length of all coded chunks.
    #[prost(uint64, tag = "5")]
    pub coded_bytes: u64,
    /// The length of their fragments.
    #[prost(uint64, tag = "6")]
    pub fragment_bytes: u64,
    /// How much more the coded chunks would take at the default replication, less the originals
    /// that are not deleted yet.
    #[prost(uint64, tag = "7")]
    pub saved_bytes: u64,
    /// The backup for which the originals of converted data are kept, even after its hold ends.
    #[prost(message, optional, tag = "8")]
    pub newest_backup: Option<BackupHold>,
    /// Unheld backups from before this time may refer to originals that are deleted; 0 if none is.
    #[prost(uint64, tag = "9")]
    pub reclaimed_ms: u64,
}
