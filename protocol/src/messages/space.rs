//! What occupies the disks, and compaction on request (ADR 57).

use super::common::Caller;

/// No chunk is compacted for a smaller unused share than this.
pub const UNUSED_PERCENT_MIN: u8 = 3;

/// Has chunks compacted for as long as the request is repeated.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CompactRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// Selects the chunks of which at least this share is unused.
    #[prost(uint32, tag = "2")]
    pub unused_percent: u32,
    /// Only reports what would be done.
    #[prost(bool, tag = "3")]
    pub is_dry_run: bool,
    /// Continues with the chunks of the previous request, if the leader still knows them.
    #[prost(bool, tag = "4")]
    pub is_repeated: bool,
}

/// What is left to do. Bytes include replicas and parity.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CompactReply {
    /// The chunks to compact. Their bytes are estimated from a sample if they are many.
    #[prost(uint64, tag = "1")]
    pub chunks: u64,
    /// What compacting them writes.
    #[prost(uint64, tag = "2")]
    pub rewrite_bytes: u64,
    /// What compacting them frees.
    #[prost(uint64, tag = "3")]
    pub gain_bytes: u64,
    /// The bytes of chunks that are empty, and wait for the end of their grace period.
    #[prost(uint64, tag = "4")]
    pub dead_bytes: u64,
    /// The further chunks that cannot be compacted now.
    #[prost(uint64, tag = "5")]
    pub blocked_chunks: u64,
    /// Why, for people.
    #[prost(string, tag = "6")]
    pub obstacle: String,
    /// Recent deletions may still add chunks.
    #[prost(bool, tag = "7")]
    pub is_collecting: bool,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::messages::admin::SpaceReply;

    #[test]
    fn field_numbers_are_locked() {
        let it = SpaceReply::decode(&b"\xb0\x1d\x01\xb8\x1d\x02\xc0\x1d\x01"[..]).unwrap();
        assert_eq!(
            (it.open_bytes, it.reserved_bytes, it.is_reclaiming),
            (1, 2, true)
        );
        let it = CompactRequest::decode(&b"\x0a\0\x10\x02\x18\x01"[..]).unwrap();
        assert_eq!(
            (it.unused_percent, it.is_dry_run, it.is_repeated),
            (2, true, false)
        );
        let reply = b"\x08\x01\x10\x02\x18\x03\x20\x04\x28\x05\x32\x01o\x38\x01";
        let it = CompactReply::decode(&reply[..]).unwrap();
        let numbers = [
            it.chunks,
            it.rewrite_bytes,
            it.gain_bytes,
            it.dead_bytes,
            it.blocked_chunks,
        ];
        assert_eq!(
            (numbers, &*it.obstacle, it.is_collecting),
            ([1, 2, 3, 4, 5], "o", true)
        );
    }
}
