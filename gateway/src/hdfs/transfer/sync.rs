//! Decides which packets of a block are synced before they are acknowledged.
//!
//! At the end of a block, Java's `hsync` sends no packet. It calls `fsync` on the namenode, but only
//! if this is the block's first flush. A block that was flushed before is therefore synced when it is
//! full. Bulk writers never flush, and do not wait for the disks.

use crate::hadoop::checksum::BYTES_PER_CRC;
use crate::hdfs::messages::transfer::PacketHeader;

/// The data in a full packet of Java's by default. A shorter packet reveals an `hflush`.
const FULL_PACKET_BYTES: u64 = 126 * BYTES_PER_CRC as u64;

/// Short packets of whole checksums end this close to the end of a block without any flush.
const TAIL_BYTES: u64 = 2048;

pub(super) struct SyncPolicy {
    block_size: u64,
    was_flushed: bool,
    /// Without a flush, all packets before the tail have this length, whatever the packet size.
    first_length: Option<u64>,
}

impl SyncPolicy {
    /// After a recovery the earlier packets are unknown, so a flush is assumed.
    pub(super) fn new(block_size: u64, is_recovery: bool) -> Self {
        Self {
            block_size,
            was_flushed: is_recovery,
            first_length: None,
        }
    }

    /// Takes each packet in order, except heartbeats.
    pub(super) fn needs_sync(&mut self, header: &PacketHeader) -> bool {
        let is_requested = header.sync == Some(true);
        let length = u64::from(header.length.unsigned_abs());
        let left = self
            .block_size
            .saturating_sub(header.offset_in_block.unsigned_abs() + length);
        let is_tail = left <= TAIL_BYTES && left.is_multiple_of(BYTES_PER_CRC as u64);
        let is_irregular =
            length != *self.first_length.get_or_insert(length) || length < FULL_PACKET_BYTES;
        self.was_flushed |= is_requested || (is_irregular && !is_tail);
        is_requested || (header.is_last && left == 0 && self.was_flushed)
    }
}

#[cfg(test)]
mod tests {
    use super::{PacketHeader, SyncPolicy};

    /// Whether the end of a block of 128 KiB is synced after packets of these lengths.
    fn syncs_end(lengths: &[i32], is_recovery: bool) -> bool {
        let mut policy = SyncPolicy::new(128 << 10, is_recovery);
        let mut header = PacketHeader::default();
        for &length in lengths {
            header.length = length;
            assert!(!policy.needs_sync(&header));
            header.offset_in_block += i64::from(length);
        }
        (header.length, header.is_last) = (0, true);
        policy.needs_sync(&header)
    }

    #[test]
    fn a_full_block_is_synced_if_it_may_have_been_flushed() {
        assert!(syncs_end(&[2048, 64_512, 64_512], false));
        assert!(syncs_end(&[64_512, 64_512, 1536, 512], true));
        assert!(!syncs_end(&[64_512, 64_512, 1536, 512], false));
        assert!(!syncs_end(&[100, 100], false));
    }

    #[test]
    fn a_flush_shows_among_packets_of_any_size() {
        let (mut policy, mut header) = (SyncPolicy::new(1 << 30, false), PacketHeader::default());
        for (length, is_flush) in [(1 << 20, false), (1 << 20, false), (1 << 19, true)] {
            header.length = length;
            policy.needs_sync(&header);
            assert_eq!(policy.was_flushed, is_flush);
        }
    }
}
