//! What a POSIX access control list means, as in acl(5): whom it admits, and what new inodes inherit.
//! Apply and a mount's write-behind share these rules, so their results must never change.
//!
//! A list always agrees with the mode: owner and others are the mode's, and the mode's group bits are the mask (or the
//! group's entry where there is none). A list that says no more than a mode is not kept.

use crate::acl::{self, Entry, Tag};
use crate::messages::common::Caller;
use crate::rules::in_group;

/// Longest list: Linux takes no more than a page from a file system in user space.
const BYTES_MAX: usize = 4096;

const ALL: u32 = 7;
const MODE_BITS: u32 = 0o777;

/// A valid list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl(Vec<Entry>);

impl Acl {
    /// `None` if the bytes are no valid list.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > BYTES_MAX {
            return None;
        }
        let acl = Self(acl::decode(bytes)?);
        acl.is_valid().then_some(acl)
    }

    /// Tags in order; one owner, one group, others once; a mask where somebody is named.
    fn is_valid(&self) -> bool {
        let count = |tag| self.0.iter().filter(|entry| entry.tag == tag).count();
        let once = [Tag::Owner, Tag::Group, Tag::Other];
        let named = self.0.iter().any(|entry| entry.tag.is_named());
        self.0.is_sorted_by_key(|entry| entry.tag.number())
            && once.iter().all(|&tag| count(tag) == 1)
            && count(Tag::Mask) <= 1
            && (!named || count(Tag::Mask) == 1)
    }

    /// The binary form.
    pub fn encode(&self) -> Vec<u8> {
        acl::encode(self.0.iter().copied())
    }

    fn find(&self, tag: Tag) -> Option<u32> {
        let found = self.0.iter().find(|entry| entry.tag == tag);
        found.map(|entry| entry.permissions.into())
    }

    fn set(&mut self, tag: Tag, permissions: u32) {
        if let Some(entry) = self.0.iter_mut().find(|entry| entry.tag == tag) {
            entry.permissions = (permissions & ALL) as u16;
        }
    }

    /// What a mode shows as its group's bits: the most that anybody but the owner and the others gets.
    fn group_class(&self) -> Tag {
        if self.find(Tag::Mask).is_some() {
            Tag::Mask
        } else {
            Tag::Group
        }
    }

    /// The mode's nine bits.
    pub fn mode(&self) -> u32 {
        let bits = |tag| self.find(tag).unwrap_or(0);
        bits(Tag::Owner) << 6 | bits(self.group_class()) << 3 | bits(Tag::Other)
    }

    /// A mode says the same.
    pub fn is_minimal(&self) -> bool {
        self.0.len() == 3
    }

    /// What chmod(2) makes of it.
    fn set_mode(&mut self, mode: u32) {
        self.set(Tag::Owner, mode >> 6);
        self.set(self.group_class(), mode >> 3);
        self.set(Tag::Other, mode);
    }

    /// As the default list of a directory: the list of what is made in it with this mode, which gets no more than either says.
    fn inherited(&self, mode: u32) -> Self {
        let mut own = self.clone();
        own.set_mode(self.mode() & mode);
        own
    }

    /// Whether it gives the caller all bits of `mask`, on an inode of this owner and group. The caller is not the superuser.
    fn allows(&self, caller: &Caller, (uid, gid): (u32, u32), mask: u32) -> bool {
        let limit = self.find(Tag::Mask).unwrap_or(ALL);
        let gives = |permissions: u32| permissions & mask == mask;
        if caller.uid == uid {
            return gives(self.find(Tag::Owner).unwrap_or(0));
        }
        let user = |entry: &&Entry| entry.tag == Tag::User(caller.uid);
        if let Some(user) = self.0.iter().find(user) {
            return gives(u32::from(user.permissions) & limit);
        }
        let mut groups = self.0.iter().filter(|entry| match entry.tag {
            Tag::Group => in_group(caller, gid),
            Tag::NamedGroup(id) => in_group(caller, id),
            Tag::Owner | Tag::User(_) | Tag::Mask | Tag::Other => false,
        });
        let Some(first) = groups.next() else {
            return gives(self.find(Tag::Other).unwrap_or(0));
        };
        std::iter::once(first)
            .chain(groups)
            .any(|group| gives(u32::from(group.permissions) & limit))
    }
}

/// Whether a stored list gives the caller all bits of `mask`. One that is damaged gives nothing.
pub fn allows(acl: &[u8], caller: &Caller, owner: (u32, u32), mask: u32) -> bool {
    Acl::parse(acl).is_some_and(|acl| acl.allows(caller, owner, mask))
}

/// A stored list after chmod(2).
pub fn after_chmod(acl: &[u8], mode: u32) -> Vec<u8> {
    match Acl::parse(acl) {
        Some(mut acl) => {
            acl.set_mode(mode);
            acl.encode()
        }
        None => acl.to_vec(),
    }
}

/// Mode and list of what is made with `mode` in a directory with this default list.
pub fn inherit(default: &[u8], mode: u32) -> (u32, Vec<u8>) {
    let Some(default) = Acl::parse(default) else {
        return (mode & !MODE_BITS, Vec::new());
    };
    let own = default.inherited(mode);
    let mode = mode & !MODE_BITS | own.mode();
    if own.is_minimal() {
        (mode, Vec::new())
    } else {
        (mode, own.encode())
    }
}

#[cfg(test)]
mod tests {
    use crate::messages::common::Caller;

    use super::{Acl, Entry, Tag, allows, inherit};

    fn acl(entries: &[(Tag, u16)]) -> Acl {
        let entries = entries
            .iter()
            .map(|&(tag, permissions)| Entry { tag, permissions });
        Acl(entries.collect())
    }

    /// user::rw-, user:10:rwx, group::r--, group:20:rw-, mask::rw-, other::---
    fn example() -> Acl {
        acl(&[
            (Tag::Owner, 6),
            (Tag::User(10), 7),
            (Tag::Group, 4),
            (Tag::NamedGroup(20), 6),
            (Tag::Mask, 6),
            (Tag::Other, 0),
        ])
    }

    fn caller(uid: u32, gid: u32, groups: &[u32]) -> Caller {
        Caller {
            uid,
            gid,
            groups: groups.to_vec(),
            ..Caller::default()
        }
    }

    #[test]
    fn the_form_is_that_of_linux() {
        let bytes = example().encode();
        assert_eq!(bytes[..4], [2, 0, 0, 0]);
        assert_eq!(bytes[4..12], [1, 0, 6, 0, 255, 255, 255, 255]);
        assert_eq!(bytes[12..20], [2, 0, 7, 0, 10, 0, 0, 0]);
        assert_eq!(bytes.len(), 4 + 6 * 8);
        assert_eq!(Acl::parse(&bytes), Some(example()));
    }

    #[test]
    fn named_entries_keep_their_order_and_may_repeat() {
        let mut list = example();
        let user = |id, permissions| Entry {
            tag: Tag::User(id),
            permissions,
        };
        list.0.splice(2..2, [user(3, 4), user(10, 0)]);
        assert_eq!(Acl::parse(&list.encode()).as_ref(), Some(&list));
        assert!(
            list.allows(&caller(10, 9, &[]), (1, 2), 6),
            "the first counts"
        );
    }

    #[test]
    fn what_is_no_list_is_refused() {
        let good = example().encode();
        let invalid = [
            vec![],
            good[..good.len() - 1].to_vec(),
            [&[3][..], &good[1..]].concat(),
            // No mask, no owner, in the wrong order, unknown bits and tags.
            acl(&[(Tag::Owner, 6), (Tag::User(1), 6)]).encode(),
            example().encode()[..4].to_vec(),
            acl(&[(Tag::Group, 6), (Tag::Owner, 6), (Tag::Other, 6)]).encode(),
            [&good[..6], &[9], &good[7..]].concat(),
            [&good[..4], &[3], &good[5..]].concat(),
        ];
        for bytes in invalid {
            assert_eq!(Acl::parse(&bytes), None, "{bytes:?}");
            assert!(!allows(&bytes, &caller(9, 9, &[]), (9, 9), 0));
        }
    }

    #[test]
    fn the_entry_that_fits_best_decides() {
        let example = example();
        let owner = (1, 2);
        let may = |caller: &Caller, mask| example.allows(caller, owner, mask);
        assert!(may(&caller(1, 9, &[]), 6) && !may(&caller(1, 9, &[]), 1));
        assert!(may(&caller(10, 2, &[]), 6), "the mask takes execution away");
        assert!(!may(&caller(10, 2, &[]), 1));
        assert!(may(&caller(5, 2, &[]), 4) && !may(&caller(5, 2, &[]), 2));
        assert!(may(&caller(5, 2, &[20]), 2), "any of the groups is enough");
        assert!(may(&caller(5, 20, &[]), 6));
        assert!(!may(&caller(5, 6, &[]), 4), "others get nothing");
    }

    #[test]
    fn modes_and_lists_agree() {
        let mut acl = example();
        assert_eq!(acl.mode(), 0o660);
        acl.set_mode(0o714);
        assert_eq!(acl.mode(), 0o714);
        assert_eq!(acl.find(Tag::Mask), Some(1));
        assert_eq!(acl.find(Tag::Group), Some(4), "the mask stands for it");
        let (mode, own) = inherit(&example().encode(), 0o2640);
        assert_eq!(mode, 0o2640);
        let own = Acl::parse(&own).unwrap();
        assert_eq!((own.mode(), own.find(Tag::User(10))), (0o640, Some(7)));
        let plain = acl_of_mode(0o755);
        assert_eq!(inherit(&plain.encode(), 0o666), (0o644, Vec::new()));
    }

    fn acl_of_mode(mode: u32) -> Acl {
        let mut plain = acl(&[(Tag::Owner, 0), (Tag::Group, 0), (Tag::Other, 0)]);
        plain.set_mode(mode);
        plain
    }
}
