//! Restores the backups of release 0.5.0. They have totals instead of an index, so the program must
//! bring all metadata back. If the totals are right, its tree is described in an index.

mod manifest;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{Attributes, FileSystem, InodeKind, Place};
use cairn_protocol::messages::backup_job::{HiddenState, MANIFEST_NAME};
use cairn_protocol::names::is_table_id;
use serde::Deserialize;

pub use self::manifest::Manifest;
use super::checksums::Checksums;
use super::index::{Entry, Index, Writer};
use super::names::Translation;
use super::walk::{Found, Walk};
use crate::paths::found;

/// The attributes in which the program's copy has the two parts of a [`HiddenState`].
const OBJECT_XATTR: &[u8] = b"trusted.cairn.object";
const SETTINGS_XATTR: &[u8] = b"trusted.cairn.settings";

/// Counts of the names below a top directory.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
struct Totals {
    directories: u64,
    files: u64,
    /// Symbolic links, pipes and devices. No program stores sockets, so they are not counted.
    others: u64,
    bytes: u64,
    with_acl: u64,
    /// The attributes that carry hidden state.
    hidden: u64,
    /// The names that each user and group of the name table owns.
    users: BTreeMap<u32, u64>,
    groups: BTreeMap<u32, u64>,
}

impl Totals {
    fn add(&mut self, found: &Found) {
        let inode = &found.attributes;
        match inode.kind() {
            InodeKind::Socket => return,
            InodeKind::Directory => self.directories += 1,
            InodeKind::File => {
                (self.files, self.bytes) = (self.files + 1, self.bytes.wrapping_add(inode.size));
            }
            _ => self.others += 1,
        }
        self.with_acl += u64::from(inode.has_acl);
        for name in [OBJECT_XATTR, SETTINGS_XATTR] {
            self.hidden += u64::from(found.xattrs.contains_key(name));
        }
        for (id, counts) in [(inode.uid, &mut self.users), (inode.gid, &mut self.groups)] {
            if is_table_id(id) {
                *counts.entry(id).or_default() += 1;
            }
        }
    }

    /// The totals of a faithful copy whose owners have this cluster's ids.
    fn translated(mut self, translation: &Translation) -> Self {
        let maps = [
            (&mut self.users, &translation.users),
            (&mut self.groups, &translation.groups),
        ];
        for (counts, map) in maps {
            for (id, count) in std::mem::take(counts) {
                if let Some(id) = map.get(&id).filter(|it| is_table_id(**it)) {
                    *counts.entry(*id).or_default() += count;
                }
            }
        }
        self
    }

    /// Says how these totals differ from those of the backup, if they do.
    fn difference(&self, wanted: &Self) -> Option<String> {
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

impl Manifest {
    /// With the files of another backup, the ids would be translated wrongly.
    async fn remove_own_copy(&self, fs: &FileSystem, top: &Attributes) -> Result<()> {
        let place = Place::entry(top.inode.into(), MANIFEST_NAME.as_bytes());
        let Some(bytes) = found(fs.read_file(&place).await)? else {
            bail!("the program has not restored {MANIFEST_NAME} into its working directory");
        };
        let restored = Self::read(&bytes[..]).context("the restored manifest")?;
        ensure!(
            restored == *self,
            "the program has restored the backup {}, but the manifest is that of {}",
            restored.id(),
            self.id()
        );
        Ok(fs.unlink(place).await.map(drop)?)
    }

    /// Some programs do not store the metadata of the top directory.
    fn correct_top(&self, found: &mut Found) {
        let (top, inode) = (&self.top, &mut found.attributes);
        (inode.mode, inode.uid, inode.gid) = (top.mode, top.uid, top.gid);
        inode.mtime_ns = top.mtime_ns;
        let xattrs = top.xattrs.iter();
        found.xattrs = xattrs
            .map(|(name, value)| (name.bytes().to_vec(), value.bytes().to_vec()))
            .collect();
    }

    /// Checks the tree that the program has restored, and describes it. The program's mount has
    /// translated the owners, so the index has this cluster's ids.
    pub(super) async fn index(
        &self,
        fs: &FileSystem,
        top: &Attributes,
        translation: &Translation,
    ) -> Result<Index> {
        self.remove_own_copy(fs, top).await?;
        let directories =
            BTreeMap::from_iter(self.directories.iter().map(|it| (it.path.bytes(), it)));
        let checksums = Checksums::default();
        let (mut walk, mut writer) = (Walk::new(fs, &checksums, top).await?, Writer::new()?);
        let mut totals = Totals::default();
        while let Some(mut found) = walk.next().await? {
            match found.depth {
                0 => self.correct_top(&mut found),
                _ => totals.add(&found),
            }
            found.hidden = HiddenState {
                object: found.xattrs.remove(OBJECT_XATTR).unwrap_or_default(),
                settings: found.xattrs.remove(SETTINGS_XATTR).unwrap_or_default(),
            };
            let mut entry = Entry::describe(self.path.bytes(), &found)?;
            if let Some(directory) = directories.get(&found.path[..]) {
                entry.rules.snapshots = directory.snapshots;
                entry.rules.expiry.clone_from(&directory.expiry);
            }
            if found.depth == 0 {
                translation.apply(&mut entry)?;
            }
            writer.push(&entry)?;
        }
        if let Some(difference) = totals.difference(&self.totals.clone().translated(translation)) {
            bail!(
                "the restored tree has {difference}. For a backup of release 0.5.0, the program must restore \
                 every file, with numeric owners, ACLs and all extended attributes"
            );
        }
        writer.finish(self.common())
    }
}
