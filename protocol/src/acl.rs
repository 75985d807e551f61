//! The binary form of a POSIX access control list, as Linux has it in the extended attributes
//! `system.posix_acl_access` and `system.posix_acl_default`:
//!
//! ```text
//! version: u32 LE = 2, then for each entry: tag: u16 LE, permissions: u16 LE, id: u32 LE
//! ```
//!
//! The namenode's apply uses this codec, so what it accepts and writes must never change. It keeps
//! the order of entries, and does not check that they form a valid list.

mod rules;

pub use rules::{Acl, after_chmod, allows, inherit};

const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
const NO_ID: u32 = u32::MAX;

/// Whom an entry applies to, in the order in which a list has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tag {
    /// The inode's owner.
    Owner,
    /// The user with this id.
    User(u32),
    /// The inode's group.
    Group,
    /// The group with this id.
    NamedGroup(u32),
    /// The most that groups and named users get.
    Mask,
    /// Everyone else.
    Other,
}

impl Tag {
    /// The tag's number in the binary form. Numbers ascend in the order of a list.
    pub fn number(self) -> u16 {
        match self {
            Self::Owner => 1,
            Self::User(_) => 2,
            Self::Group => 4,
            Self::NamedGroup(_) => 8,
            Self::Mask => 16,
            Self::Other => 32,
        }
    }

    /// Whether it has the id of a user or group.
    pub fn is_named(self) -> bool {
        matches!(self, Self::User(_) | Self::NamedGroup(_))
    }

    fn id(self) -> u32 {
        match self {
            Self::User(id) | Self::NamedGroup(id) => id,
            Self::Owner | Self::Group | Self::Mask | Self::Other => NO_ID,
        }
    }

    fn decode(number: u16, id: u32) -> Option<Self> {
        Some(match number {
            1 => Self::Owner,
            2 if id != NO_ID => Self::User(id),
            4 => Self::Group,
            8 if id != NO_ID => Self::NamedGroup(id),
            16 => Self::Mask,
            32 => Self::Other,
            _ => return None,
        })
    }
}

/// One entry of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Whom it applies to.
    pub tag: Tag,
    /// 4 read, 2 write, 1 execute.
    pub permissions: u16,
}

/// The entries in `bytes`. `None` for another version, a partial entry, an unknown tag or
/// permission bit, or a named entry without an id. The ids of other entries are ignored.
pub fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    let (entries, []) = bytes.strip_prefix(&VERSION)?.as_chunks::<ENTRY_BYTES>() else {
        return None;
    };
    let entry = |&[t0, t1, p0, p1, id @ ..]: &[u8; ENTRY_BYTES]| {
        let tag = Tag::decode(u16::from_le_bytes([t0, t1]), u32::from_le_bytes(id))?;
        let permissions = u16::from_le_bytes([p0, p1]);
        (permissions <= 7).then_some(Entry { tag, permissions })
    };
    entries.iter().map(entry).collect()
}

/// The binary form of these entries, in this order.
pub fn encode(entries: impl IntoIterator<Item = Entry>) -> Vec<u8> {
    let mut bytes = VERSION.to_vec();
    for Entry { tag, permissions } in entries {
        bytes.extend(tag.number().to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(tag.id().to_le_bytes());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{Entry, Tag, VERSION, decode, encode};

    #[test]
    fn the_form_is_that_of_linux() {
        let entries = [(Tag::Owner, 6), (Tag::User(0x0102), 7)];
        let entries = entries.map(|(tag, permissions)| Entry { tag, permissions });
        let bytes = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x07\0\x02\x01\0\0";
        assert_eq!(encode(entries), bytes);
        assert_eq!(decode(bytes).unwrap(), entries);
    }

    #[test]
    fn malformed_lists_are_refused() {
        for bad in [
            &b""[..],
            b"\x01\0\0\0",
            b"\x02\0\0\0\x01",
            b"\x02\0\0\0\x03\0\x06\0\0\0\0\0",
            b"\x02\0\0\0\x01\0\x08\0\0\0\0\0",
            b"\x02\0\0\0\x02\0\x06\0\xff\xff\xff\xff",
            b"\x02\0\0\0\x08\0\x06\0\xff\xff\xff\xff",
        ] {
            assert_eq!(decode(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn decoding_loses_only_the_ids_of_unnamed_entries() {
        let mut rng = StdRng::seed_from_u64(33);
        for _ in 0..2000 {
            let (mut bytes, mut normal) = (VERSION.to_vec(), VERSION.to_vec());
            for _ in 0..rng.random_range(0..6) {
                let tag = 1_u8 << rng.random_range(0..6);
                let head = [tag, 0, rng.random_range(0..8), 0];
                let id = rng.random_range(0..3_u32).to_le_bytes();
                bytes.extend([head, id].concat());
                normal.extend([head, if tag & 10 == 0 { [0xff; 4] } else { id }].concat());
            }
            assert_eq!(encode(decode(&bytes).unwrap()), normal);
            let index = rng.random_range(0..bytes.len());
            bytes[index] = rng.random();
            if let Some(entries) = decode(&bytes) {
                assert_eq!(decode(&encode(entries.clone())), Some(entries));
            }
        }
    }
}
