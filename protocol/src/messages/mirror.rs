//! Mirrors: pairs of directories, usually in two clusters, of which one follows the other (ADR 38).
//! All of this needs feature level 14.

use super::common::Caller;

/// Most directories of a cluster that belong to a mirror.
pub const MIRRORS_MAX: usize = 128;

/// Longest `path` and `peer` of a [`Mirror`].
pub const MIRROR_TEXT_BYTES_MAX: usize = 1024;

/// The part that a directory plays in its pair. Numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum MirrorState {
    /// The writable side.
    Source = 0,
    /// Read-only, but mounts may still hold delegations below it.
    Demoting = 1,
    /// Read-only. It may have changes that the other side lacks.
    Demoted = 2,
    /// Only the writer changes it. It has nothing that did not come from the other side.
    Target = 3,
    /// The writer is restoring its last snapshot. No round may start.
    Promoting = 4,
}

impl MirrorState {
    /// Whether the cluster refuses the changes of sessions other than the writer.
    pub fn is_fenced(self) -> bool {
        self != Self::Source
    }

    /// Whether the directory holds only what rounds have written.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Target | Self::Promoting)
    }

    /// The word for it in status output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Demoting => "demoting",
            Self::Demoted => "demoted",
            Self::Target => "target",
            Self::Promoting => "promoting",
        }
    }
}

/// One side of a pair. This is also the stored record.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mirror {
    /// The inode of the directory.
    #[prost(uint64, tag = "1")]
    pub directory: u64,
    /// A random number that both sides share.
    #[prost(fixed64, tag = "2")]
    pub pair: u64,
    /// Counts the changes of this record, from 1.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// Its part in the pair.
    #[prost(enumeration = "MirrorState", tag = "4")]
    pub state: i32,
    /// The session that the fence lets through; 0 for none. Replacing it ends that session.
    #[prost(uint64, tag = "5")]
    pub writer: u64,
    /// The path by which the operator last named the directory.
    #[prost(bytes = "vec", tag = "6")]
    pub path: Vec<u8>,
    /// The other side, as the operator last named it.
    #[prost(string, tag = "7")]
    pub peer: String,
    /// The id of the other side's cluster at the last complete round.
    #[prost(bytes = "vec", tag = "8")]
    pub peer_cluster: Vec<u8>,
    /// When the pair was created, in ms since 1970.
    #[prost(uint64, tag = "9")]
    pub created_ms: u64,
    /// When the last mirrored snapshot was taken of the source, in ms since 1970; 0 before the first.
    #[prost(uint64, tag = "10")]
    pub data_time_ms: u64,
    /// The source was demoted when that snapshot was taken.
    #[prost(bool, tag = "11")]
    pub is_final: bool,
    /// When it last went from target to source, in ms since 1970; 0 if never.
    #[prost(uint64, tag = "12")]
    pub promoted_ms: u64,
}

impl Mirror {
    /// The age of the last mirrored snapshot; before the first, that of the pair.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(match self.data_time_ms {
            0 => self.created_ms,
            time_ms => time_ms,
        })
    }

    /// How the names of the pair's snapshots begin.
    pub fn snapshot_prefix(&self) -> String {
        format!("mirror-{:016x}-", self.pair)
    }
}

/// Reads the record of a directory. Superuser only.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetMirrorRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The inode of the directory.
    #[prost(uint64, tag = "2")]
    pub directory: u64,
}

/// Answers [`GetMirrorRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetMirrorReply {
    /// Absent if the directory belongs to no mirror.
    #[prost(message, optional, tag = "1")]
    pub mirror: Option<Mirror>,
}

/// Stores or removes a record, or fails with `PreconditionFailed` if its revision is not the next.
/// Idempotent. This is also the command in the log.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetMirror {
    /// The new record.
    #[prost(message, required, tag = "1")]
    pub mirror: Mirror,
    /// Removes the record instead.
    #[prost(bool, tag = "2")]
    pub removes: bool,
}

/// Superuser only. The reply is an `AdminReply`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetMirrorRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The change.
    #[prost(message, required, tag = "2")]
    pub change: SetMirror,
}

/// Asks all mounts to flush, and waits up to two seconds. Superuser only.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FlushMountsRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The inode of the directory for which they flush.
    #[prost(uint64, tag = "2")]
    pub directory: u64,
}

/// Answers [`FlushMountsRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct FlushMountsReply {
    /// The sessions of the mounts that have not confirmed, including unresponsive ones.
    #[prost(uint64, repeated, tag = "1")]
    pub sessions: Vec<u64>,
    /// The client names of the first few.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{Mirror, MirrorState};

    #[test]
    fn bytes_of_the_record_are_golden() {
        let mirror = Mirror {
            directory: 1,
            pair: 2,
            revision: 3,
            state: MirrorState::Promoting.into(),
            writer: 5,
            path: vec![6],
            peer: "p".to_owned(),
            peer_cluster: vec![8],
            created_ms: 9,
            data_time_ms: 10,
            is_final: true,
            promoted_ms: 12,
        };
        let golden = b"\x08\x01\x11\x02\0\0\0\0\0\0\0\x18\x03\x20\x04\x28\x05\x32\x01\x06\x3a\x01p\
            \x42\x01\x08\x48\x09\x50\x0a\x58\x01\x60\x0c";
        assert_eq!(mirror.encode_to_vec(), golden);
        assert_eq!(mirror.snapshot_prefix(), "mirror-0000000000000002-");
    }
}
