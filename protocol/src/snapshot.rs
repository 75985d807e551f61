//! How snapshots appear in the namespace: their directory, their limits and their inode numbers (ADR 25).
//!
//! ```text
//! bit 63      0
//! bits 48-62  slot: 0 for a live inode, 0x7fff for a `.snapshot` directory, else that of a snapshot
//! bits 0-47   the number of the live inode
//! ```

/// The hidden entry of a snapshottable directory that holds its snapshots.
pub const DIRECTORY_NAME: &[u8] = b".snapshot";

/// Most snapshots of a cluster.
pub const SNAPSHOTS_MAX: u32 = 4096;

/// Most snapshots of one directory.
pub const SNAPSHOTS_PER_DIRECTORY_MAX: u32 = 1024;

/// Most snapshots of one period that a schedule keeps.
pub const SCHEDULE_KEEP_MAX: u32 = 500;

/// The slot of all `.snapshot` directories. Snapshots use those from 1 up to it.
pub const DIRECTORY_SLOT: u32 = 0x7fff;

const SLOT_SHIFT: u32 = 48;

/// The slot in an inode number; 0 for a live inode.
pub fn slot(inode: u64) -> u32 {
    (inode >> SLOT_SHIFT) as u32
}

/// Whether the inode is a `.snapshot` directory or lies in one.
pub fn is_read_only(inode: u64) -> bool {
    slot(inode) != 0
}

/// The number of the live inode that this one is a version of.
pub fn live_inode(inode: u64) -> u64 {
    inode & ((1 << SLOT_SHIFT) - 1)
}

/// The number of an inode's version in a slot.
pub fn in_slot(inode: u64, slot: u32) -> u64 {
    live_inode(inode) | (u64::from(slot) << SLOT_SHIFT)
}

#[cfg(test)]
mod tests {
    use super::{DIRECTORY_SLOT, in_slot, is_read_only, live_inode, slot};

    #[test]
    fn numbers_are_golden() {
        assert_eq!(in_slot(5, 2), 0x0002_0000_0000_0005);
        assert_eq!(
            in_slot(in_slot(5, 2), DIRECTORY_SLOT),
            0x7fff_0000_0000_0005
        );
        assert_eq!((slot(in_slot(5, 2)), live_inode(in_slot(5, 2))), (2, 5));
        assert!(!is_read_only((1 << 48) - 1) && is_read_only(1 << 48));
    }
}
