//! Renames the target's directories as the source's were, so that they keep the target's quotas,
//! snapshots, storage policies and replication factors.
//!
//! The base says which inode is the copy of which, so it does not matter where an interrupted run
//! has left one. Directories are placed from the top down, so none is ever moved into itself.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_client::{Attributes, FileSystem, InodeId, InodeKind, Place, RenameMode};
use cairn_protocol::snapshot::live_inode;
use futures::{StreamExt, TryStreamExt, stream};

use crate::cluster;
use crate::engine::base::Base;
use crate::observer::Change;
use crate::paths::found;
use crate::report::{Report, in_source};
use crate::staging::staging_prefix;
use crate::tree::FILLING;

const LISTINGS_AT_ONCE: usize = 16;

/// A parent, and a name in it. All inodes in this file have their live numbers.
type Position = (u64, Vec<u8>);

/// Each array has the source first, and then the target.
pub(super) struct Trees<'a> {
    pub(super) clusters: [&'a FileSystem; 2],
    /// The tops of the base.
    pub(super) old: [&'a Attributes; 2],
    /// The tops of the new snapshot and of the live target.
    pub(super) new: [&'a Attributes; 2],
}

pub(super) struct Moves {
    /// The source's directories, each after its parent.
    wanted: Vec<(u64, Position)>,
    /// For a directory of the source, that of the target.
    copies: BTreeMap<u64, u64>,
    /// Where the target's directories are.
    positions: BTreeMap<u64, Position>,
}

impl Moves {
    /// Lists only directories that have subdirectories and changes. `None` if none has moved.
    pub(super) async fn find(trees: Trees<'_>, base: &Base) -> Result<Option<Self>> {
        let (mut copies, [source, target]) = (trees.pair(base).await?, trees.clusters);
        let unchanged = copies
            .iter()
            .filter(|(old, copy)| !base.has_changes(**old, **copy));
        let (in_source_tree, in_target_tree): (BTreeSet<u64>, BTreeSet<u64>) = unchanged.unzip();
        let wanted = in_source(positions(source, trees.new[0], &in_source_tree).await)?;
        let positions =
            BTreeMap::from_iter(positions(target, trees.new[1], &in_target_tree).await?);
        copies.retain(|_, copy| positions.contains_key(copy) || *copy == trees.new[1].inode);
        let has_moved = wanted.iter().any(|(inode, (parent, name))| {
            let now = copies.get(inode).and_then(|copy| positions.get(copy));
            now.is_some_and(|now| (Some(&now.0), &now.1) != (copies.get(parent), name))
        });
        Ok(has_moved.then_some(Self {
            wanted,
            copies,
            positions,
        }))
    }

    /// Makes the missing parents too. The engine then corrects all metadata.
    pub(super) async fn apply(
        mut self,
        fs: &FileSystem,
        report: &Report,
    ) -> cairn_client::Result<()> {
        let (mut needed, mut claimed) = (BTreeSet::new(), BTreeSet::<u64>::new());
        for (inode, (parent, _)) in self.wanted.iter().rev() {
            claimed.extend(self.copies.get(inode));
            if self.copies.contains_key(inode) || needed.contains(inode) {
                needed.extend([*inode, *parent]);
            }
        }
        for (inode, (parent, name)) in self.wanted.into_iter().filter(|it| needed.contains(&it.0)) {
            let to = (self.copies[&parent], name);
            let from = self
                .copies
                .get(&inode)
                .map(|copy| self.positions[copy].clone());
            if from.as_ref() == Some(&to) {
                continue;
            }
            match found(fs.stat_link(place(&to)).await)? {
                Some(it) if it.kind() != InodeKind::Directory => {
                    fs.internal().remove_listed(&place(&to), &it, false).await?
                }
                Some(it)
                    if !claimed.contains(&it.inode)
                        && stays(fs, it.inode, self.copies.get(&inode).copied()).await? =>
                {
                    self.copies.insert(inode, it.inode);
                    continue;
                }
                Some(it) => {
                    // It waits for its turn, or for the engine to delete it.
                    let aside = (
                        to.0,
                        format!("{}{:016x}", staging_prefix(&to.1), it.inode).into_bytes(),
                    );
                    fs.rename(place(&to), place(&aside), RenameMode::NoReplace)
                        .await?;
                    self.positions.insert(it.inode, aside);
                }
                None => {}
            }
            if let Some(from) = from {
                fs.rename(place(&from), place(&to), RenameMode::NoReplace)
                    .await?;
                report.change(Change::Update, &to.1);
            } else {
                self.copies
                    .insert(inode, fs.mkdir(place(&to), FILLING).await?.inode);
            }
        }
        Ok(())
    }
}

impl Trees<'_> {
    /// The directories of the base with their copies, down to the unchanged ones.
    async fn pair(&self, base: &Base) -> Result<BTreeMap<u64, u64>> {
        let (mut copies, mut level) = (BTreeMap::new(), vec![self.old.map(Attributes::clone)]);
        while !level.is_empty() {
            level.retain(|pair| {
                let [old, copy] = pair.each_ref().map(|it| live_inode(it.inode));
                copies.insert(old, copy);
                base.has_changes(old, copy)
            });
            let listings = stream::iter(level).map(|pair| self.pairs_in(pair));
            level = listings.buffered(LISTINGS_AT_ONCE).try_concat().await?;
        }
        Ok(copies)
    }

    async fn pairs_in(&self, [old, copy]: [Attributes; 2]) -> Result<Vec<[Attributes; 2]>> {
        let sources = in_source(subdirectories(self.clusters[0], old).await)?;
        let mut copies = BTreeMap::from_iter(subdirectories(self.clusters[1], copy).await?);
        Ok(sources
            .into_iter()
            .filter_map(|(name, it)| Some([it, copies.remove(&name)?]))
            .collect())
    }
}

/// Whether a directory whose source was replaced becomes the copy of the new one. It does if that
/// has no copy yet, or if a rename would drop the only settings of the two.
async fn stays(fs: &FileSystem, directory: u64, copy: Option<u64>) -> cairn_client::Result<bool> {
    let has_settings = |inode| fs.internal().has_settings(InodeId(inode));
    Ok(match copy {
        Some(copy) => has_settings(directory).await? && !has_settings(copy).await?,
        None => true,
    })
}

fn place((parent, name): &Position) -> Place {
    Place::entry(InodeId(*parent), name.as_slice())
}

/// The directories below `top`, each after its parent, down to the unchanged ones.
async fn positions(
    fs: &FileSystem,
    top: &Attributes,
    unchanged: &BTreeSet<u64>,
) -> Result<Vec<(u64, Position)>> {
    let (mut all, mut level) = (Vec::new(), vec![top.clone()]);
    while !level.is_empty() {
        level.retain(|it| !unchanged.contains(&live_inode(it.inode)));
        let listings = stream::iter(std::mem::take(&mut level)).map(|it| subdirectories(fs, it));
        for (name, it) in listings.buffered(LISTINGS_AT_ONCE).try_concat().await? {
            all.push((live_inode(it.inode), (live_inode(it.parent), name)));
            level.push(it);
        }
    }
    Ok(all)
}

async fn subdirectories(
    fs: &FileSystem,
    directory: Attributes,
) -> Result<Vec<(Vec<u8>, Attributes)>> {
    let (mut entries, mut found) = (cluster::list(fs, &directory), Vec::new());
    // A directory has two links, and one for each subdirectory.
    while found.len() + 2 < directory.nlink as usize
        && let Some(entry) = entries.try_next().await?
    {
        if entry.is_directory() {
            found.push((entry.name, entry.attributes));
        }
    }
    Ok(found)
}
