//! Keeps an exact copy from opening a file to more readers when it replaces the file's contents.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use cairn_client::InodeKind;
use cairn_protocol::acl::{self, Tag};

use super::metadata::{SET_GID, Wanted};
use super::walk::{Item, Visit};
use crate::tree::{Entry, ITSELF, Xattrs, existing};
use crate::xattrs::ACCESS_LIST;

const READ: u32 = 0o4;

/// For each user and group that a file's permissions name, and for all others, whether they can read it.
struct Readers(BTreeMap<Tag, bool>);

impl Readers {
    fn new(uid: u32, gid: u32, mode: u32, xattrs: &Xattrs) -> Self {
        // With an ACL, the group's bits are its mask.
        let mask = (mode >> 3) & READ != 0;
        let mut readers = BTreeMap::from([(Tag::Other, mode & READ != 0)]);
        let mut group = mask;
        let list = xattrs.get(ACCESS_LIST.as_bytes());
        for entry in list.and_then(|it| acl::decode(it)).unwrap_or_default() {
            let reads = mask && u32::from(entry.permissions) & READ != 0;
            if entry.tag == Tag::Group {
                group = reads;
            } else if entry.tag.is_named() {
                readers.insert(entry.tag, reads);
            }
        }
        *readers.entry(Tag::NamedGroup(gid)).or_default() |= group;
        // The owner can change the mode.
        readers.insert(Tag::User(uid), true);
        Self(readers)
    }

    fn admit(&self, tag: Tag) -> bool {
        *self.0.get(&tag).unwrap_or(&self.0[&Tag::Other])
    }
}

/// The file that the item replaces, if the run must protect it. A mirror's target belongs to its source.
pub(super) fn protected<'a>(visit: &Visit, item: &'a Item) -> Option<&'a Entry> {
    let run = &visit.run;
    let applies = run.sides.is_none() && !run.options.widens_permissions;
    (item.existing.as_ref())
        .filter(|it| applies && [it.kind(), item.source.kind()] == [InodeKind::File; 2])
}

/// Fails if a copy with the wanted metadata would have a reader whom `replaced` keeps out.
pub(super) async fn check(visit: &Visit, replaced: &Entry, wanted: &Wanted) -> Result<()> {
    let (old, caller) = (&replaced.attributes, visit.run.owners.caller.uid);
    let xattrs = wanted.current_xattrs(visit, replaced).await?;
    let before = Readers::new(old.uid, old.gid, old.mode, &xattrs);
    let gid = match wanted.change.gid.or(visit.default_group()) {
        Some(gid) => gid,
        None => local_group(visit).await?,
    };
    let (uid, mode) = (wanted.change.uid, wanted.change.mode);
    let after = Readers::new(
        uid.unwrap_or(caller),
        gid,
        mode.unwrap_or(0),
        &wanted.xattrs,
    );
    // The caller has read the source.
    let mut named = (after.0.keys().chain(before.0.keys()))
        .filter(|it| ![Tag::User(0), Tag::User(caller)].contains(it));
    let readers = match named.rfind(|it| after.admit(**it) && !before.admit(**it)) {
        None => return Ok(()),
        Some(Tag::User(id)) => format!("the user {id}"),
        Some(Tag::NamedGroup(id)) => format!("the group {id}"),
        Some(_) => "all users".to_owned(),
    };
    bail!(
        "not replaced, because the source's permissions would open it to {readers}: change \
         those of the source, or confirm them with --widen-permissions"
    )
}

/// The group that the kernel gives a new file.
async fn local_group(visit: &Visit) -> Result<u32> {
    let directory = existing(existing(visit.target.as_deref())?.stat(ITSELF).await?)?;
    Ok(match directory.attributes.mode & SET_GID {
        0 => visit.run.owners.caller.gid,
        _ => directory.attributes.gid,
    })
}
