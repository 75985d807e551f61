//! Walks a tree page by page, and counts what a faithful copy must have as often.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use cairn_client::{Attributes, FileSystem, InodeId, InodeKind, join};
use cairn_protocol::messages::backup_job::{HiddenState, MANIFEST_NAME};
use cairn_protocol::names::is_table_id;
use serde::{Deserialize, Serialize};

use crate::text::escape;

/// Requests that one page may have in flight.
pub(super) const REQUESTS_MAX: usize = 64;

/// A name below the top.
pub(super) struct Found {
    /// Without a leading slash.
    pub(super) path: Vec<u8>,
    pub(super) attributes: Attributes,
    pub(super) may_have_xattrs: bool,
}

impl Found {
    pub(super) fn top(attributes: Attributes) -> Self {
        Self {
            path: Vec::new(),
            attributes,
            may_have_xattrs: true,
        }
    }

    pub(super) fn inode(&self) -> InodeId {
        self.attributes.inode.into()
    }
}

/// The pages of all directories of a tree. Any failure ends it, so it omits only an entry
/// that has the name and the place of the manifest.
pub(super) struct Pages<'a> {
    fs: &'a FileSystem,
    /// Each directory that is still to be listed, with its path and the last name that was read.
    pending: Vec<(InodeId, Vec<u8>, Vec<u8>)>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(fs: &'a FileSystem, top: u64) -> Self {
        Self {
            fs,
            pending: vec![(top.into(), Vec::new(), Vec::new())],
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<Found>>> {
        let Some((inode, path, after)) = self.pending.pop() else {
            return Ok(None);
        };
        let failed = || format!("list ./{}", escape(&path));
        let marked = self
            .fs
            .list_marked(inode, after)
            .await
            .with_context(failed)?;
        if let Some(last) = marked
            .listing
            .entries
            .last()
            .filter(|_| marked.listing.more)
        {
            self.pending.push((inode, path.clone(), last.name.clone()));
        }
        let mut page = Vec::new();
        for (entry, may_have_xattrs) in marked.listing.entries.into_iter().zip(marked.has_xattrs) {
            if path.is_empty() && entry.name == MANIFEST_NAME.as_bytes() {
                continue;
            }
            let attributes = entry.attributes.with_context(failed)?;
            let path = if path.is_empty() {
                entry.name
            } else {
                join(&path, &entry.name)
            };
            if attributes.kind() == InodeKind::Directory {
                self.pending
                    .push((entry.inode.into(), path.clone(), Vec::new()));
            }
            page.push(Found {
                path,
                attributes,
                may_have_xattrs,
            });
        }
        Ok(Some(page))
    }
}

/// Counts of the names below a top directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) directories: u64,
    pub(super) files: u64,
    /// Symbolic links, pipes and devices. No program stores sockets, so they are not counted.
    pub(super) others: u64,
    pub(super) bytes: u64,
    pub(super) with_acl: u64,
    /// The attributes that carry hidden state.
    pub(super) hidden: u64,
    /// The names that each user and group of the name table owns.
    pub(super) users: BTreeMap<u32, u64>,
    pub(super) groups: BTreeMap<u32, u64>,
}

impl Totals {
    pub(super) fn add(&mut self, inode: &Attributes, hidden: &HiddenState) {
        match inode.kind() {
            InodeKind::Socket => return,
            InodeKind::Directory => self.directories += 1,
            InodeKind::File => {
                (self.files, self.bytes) = (self.files + 1, self.bytes.wrapping_add(inode.size));
            }
            _ => self.others += 1,
        }
        self.with_acl += u64::from(inode.has_acl);
        self.hidden += hidden.xattrs().count() as u64;
        for (id, counts) in [(inode.uid, &mut self.users), (inode.gid, &mut self.groups)] {
            if is_table_id(id) {
                *counts.entry(id).or_default() += 1;
            }
        }
    }

    /// Says how these totals differ from those of the backup, if they do.
    pub(super) fn difference(&self, wanted: &Self) -> Option<String> {
        let counts = [
            ("directories", self.directories, wanted.directories),
            ("files", self.files, wanted.files),
            ("links and special files", self.others, wanted.others),
            ("bytes", self.bytes, wanted.bytes),
            ("names with an ACL", self.with_acl, wanted.with_acl),
            ("attributes `trusted.cairn.*`", self.hidden, wanted.hidden),
        ];
        let differing = counts.into_iter().filter(|it| it.1 != it.2);
        let mut parts = Vec::from_iter(
            differing.map(|(what, is, was)| format!("{is} {what} instead of {was}")),
        );
        if (&self.users, &self.groups) != (&wanted.users, &wanted.groups) {
            parts.push("other owners".to_owned());
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}
