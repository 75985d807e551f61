//! Backups of the metadata. They contain the cluster's secrets, so only the superuser may send these requests.

use bytes::Bytes;

use super::common::Caller;

/// Commits a hold, and takes a checkpoint on the leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BeginBackupRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
}

/// One file of a checkpoint.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupFile {
    /// Its name, without a directory.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its length in bytes.
    #[prost(uint64, tag = "2")]
    pub length: u64,
}

/// The checkpoint to read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BeginBackupReply {
    /// The id of the backup and of its hold.
    #[prost(uint64, tag = "1")]
    pub backup: u64,
    /// The files of the checkpoint.
    #[prost(message, repeated, tag = "2")]
    pub files: Vec<BackupFile>,
}

/// Reads a piece of a file from the namenode that began the backup.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadBackupRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The id of the backup.
    #[prost(uint64, tag = "2")]
    pub backup: u64,
    /// The name of the file.
    #[prost(string, tag = "3")]
    pub file: String,
    /// Where the piece begins.
    #[prost(uint64, tag = "4")]
    pub offset: u64,
}

/// A piece of a file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReadBackupReply {
    /// [`PIECE_BYTES`] bytes, or fewer at the end of the file.
    #[prost(bytes = "bytes", tag = "1")]
    pub bytes: Bytes,
}

/// The size of a piece. It fits into a frame's header, which the frame's checksum covers.
pub const PIECE_BYTES: usize = 512 << 10;

/// Completes a backup, or releases a hold. The reply is an `AdminReply`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EndBackupRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The id of the backup.
    #[prost(uint64, tag = "2")]
    pub backup: u64,
    /// How long the verified backup holds its chunks. Absent: the hold is released.
    #[prost(uint64, optional, tag = "3")]
    pub hold_ms: Option<u64>,
}

/// Keeps the cluster from deleting the chunks that a backup refers to. The cluster record stores this message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackupHold {
    /// The id of the backup.
    #[prost(uint64, tag = "1")]
    pub backup: u64,
    /// When the backup began. Chunks that were unused by then are not held.
    #[prost(uint64, tag = "2")]
    pub begun_ms: u64,
    /// When the leader releases the hold.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
    /// Chunks from this id on are newer than the backup. Absent until the backup is complete.
    #[prost(uint64, optional, tag = "4")]
    pub chunk_limit: Option<u64>,
}
