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

/// Marks an exported number whose slot is in bits 37 to 51.
const PACKED: u64 = 1 << 52;
const PACKED_SLOT_SHIFT: u32 = 37;
/// Marks an exported number whose live inode is too large to be packed.
const UNPACKED: u64 = 1 << 63;

/// The inode number that programs see. JavaScript and many JSON readers hold it in a double, so it
/// stays below 2^53 for the first 2^37 inodes of a cluster. A live inode keeps its number.
pub fn export_inode(inode: u64) -> u64 {
    match (u64::from(slot(inode)), live_inode(inode)) {
        (0, live) => live,
        (slot, live) if live >> PACKED_SLOT_SHIFT == 0 => {
            PACKED | (slot << PACKED_SLOT_SHIFT) | live
        }
        _ => UNPACKED | inode,
    }
}

/// The inverse of [`export_inode`].
pub fn import_inode(number: u64) -> u64 {
    if !(PACKED..2 * PACKED).contains(&number) {
        return number & !UNPACKED;
    }
    let slot = (number - PACKED) >> PACKED_SLOT_SHIFT;
    in_slot(number & ((1 << PACKED_SLOT_SHIFT) - 1), slot as u32)
}

#[cfg(test)]
mod tests {
    use super::{
        DIRECTORY_SLOT, export_inode, import_inode, in_slot, is_read_only, live_inode, slot,
    };

    #[test]
    fn exported_numbers_are_reversible_and_fit_a_double() {
        for slot in 0..=DIRECTORY_SLOT {
            for live in [1, (1 << 37) - 1, 1 << 37, (1 << 48) - 1] {
                let number = export_inode(in_slot(live, slot));
                assert_eq!(import_inode(number), in_slot(live, slot));
                assert_eq!(number < 1 << 53, slot == 0 || live < 1 << 37);
                assert_eq!(number == live, slot == 0);
            }
        }
    }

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
