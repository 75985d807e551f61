//! What a mirror knows from its base: a snapshot of the source and one of the target that are equal.
//!
//! A directory is skipped only if neither side has changed in or below it since the base. So a run
//! relies on nothing that an interrupted run has or has not done.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use anyhow::Result;
use cairn_client::{Attributes, ErrorCode, FileSystem, InodeId, InodeKind, Place, SnapshotInfo};
use cairn_protocol::limits::BUFFER_BYTES;
use cairn_protocol::snapshot::{in_slot, live_inode, slot};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;

use super::copy::metered;
use super::walk::{Item, Visit};
use crate::cluster;
use crate::cluster::lost::is_lost;
use crate::delta::{Delta, extents_of};
use crate::pieces::Piece;
use crate::pieces::SMALL_BYTES;
use crate::report::in_source;
use crate::tree::{Cursor, Entry, FileId, Pieces, Staging};

/// Requests in flight for one file or one search.
const REQUESTS_AT_ONCE: usize = 16;

/// One side of a base.
#[derive(Clone)]
pub(crate) struct BaseSide {
    pub(crate) fs: FileSystem,
    pub(crate) snapshot: SnapshotInfo,
}

impl BaseSide {
    /// The directories in or below which something changed up to a snapshot; `u64::MAX` for now.
    async fn changed_until(&self, id: u64) -> cairn_client::Result<BTreeSet<u64>> {
        if id == self.snapshot.id {
            return Ok(BTreeSet::new());
        }
        let directory = Place::Inode(InodeId(live_inode(self.snapshot.root.inode)));
        self.fs
            .changed_directories(&directory, self.snapshot.id, id)
            .await
    }

    /// The snapshot's version of an inode.
    async fn version_of(&self, inode: u64) -> cairn_client::Result<Option<Attributes>> {
        let inode = InodeId(in_slot(inode, slot(self.snapshot.root.inode)));
        match self.fs.stat_link(inode).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
            found => found.map(Some),
        }
    }

    fn may_hold(&self, inode: &Attributes) -> bool {
        inode.btime_ns / 1_000_000 <= self.snapshot.created_ms
    }
}

/// What the two snapshots have at one path.
#[derive(Clone, Debug)]
pub(super) struct BasePair {
    source: Attributes,
    target: Attributes,
}

impl BasePair {
    pub(super) fn is_of(&self, source: &Entry) -> bool {
        live_inode(self.source.inode) == live_inode(source.attributes.inode)
    }

    pub(super) fn has_target(&self, live: FileId) -> bool {
        live_inode(self.target.inode) == live.inode
    }

    /// Whether both are the inodes of this pair, and neither has changed or is known to be lost.
    pub(super) fn is_untouched(&self, source: &Entry, existing: &Entry) -> bool {
        self.is_of(source)
            && !existing.is_lost
            && self.has_target(existing.id())
            && (self.source.version, self.target.version)
                == (source.attributes.version, existing.attributes.version)
    }
}

pub(crate) struct Base {
    source: BaseSide,
    target: BaseSide,
    pub(super) roots: BasePair,
    changed_in_source: BTreeSet<u64>,
    /// `None` if every directory is to be compared.
    changed_in_target: Option<BTreeSet<u64>>,
    /// The source is the target's own snapshot.
    pub(super) is_rollback: bool,
    /// For each inode in the source's changed directories, that of its copy. It is read for the
    /// first inode that has moved.
    copies: OnceCell<HashMap<u64, u64>>,
}

impl Base {
    /// For a run whose source is the snapshot with the id `newer`.
    pub(crate) async fn new(
        source: BaseSide,
        target: BaseSide,
        newer: u64,
        skips: bool,
    ) -> Result<Self> {
        Ok(Self {
            roots: BasePair {
                source: source.snapshot.root.clone(),
                target: target.snapshot.root.clone(),
            },
            changed_in_source: source.changed_until(newer).await?,
            changed_in_target: match skips {
                true => Some(target.changed_until(u64::MAX).await?),
                false => None,
            },
            is_rollback: newer == source.snapshot.id,
            copies: OnceCell::new(),
            source,
            target,
        })
    }

    /// Keeps these directories of the target from being skipped.
    pub(crate) fn revisit(&mut self, directories: &BTreeSet<u64>) {
        if let Some(changed) = &mut self.changed_in_target {
            changed.extend(directories);
        }
    }

    /// Whether anything may have changed in or below a directory or its copy, by their live numbers.
    pub(crate) fn has_changes(&self, source: u64, target: u64) -> bool {
        self.changed_in_source.contains(&source)
            || self
                .changed_in_target
                .as_ref()
                .is_none_or(|it| it.contains(&target))
    }

    pub(super) fn skips_directories(&self) -> bool {
        self.changed_in_target.is_some()
    }

    /// Whether the two directories are known to be equal, with all below them.
    pub(super) fn skips(&self, item: &Item) -> bool {
        let (Some(pair), Some(existing), Some(changed)) =
            (&item.base, &item.existing, &self.changed_in_target)
        else {
            return false;
        };
        pair.is_untouched(&item.source, existing)
            && !self
                .changed_in_source
                .contains(&live_inode(pair.source.inode))
            && !changed.contains(&existing.attributes.inode)
    }

    /// The pair that the source had before it moved, or else the one of its kind at its path.
    pub(super) async fn counterpart(
        &self,
        source: &Entry,
        at_path: Option<BasePair>,
    ) -> Result<Option<BasePair>> {
        let inode = live_inode(source.attributes.inode);
        if !at_path.as_ref().is_some_and(|it| it.is_of(source))
            && self.source.may_hold(&source.attributes)
            && let Some(&copy) = self
                .copies
                .get_or_try_init(|| self.find_copies())
                .await?
                .get(&inode)
        {
            let old = async { in_source(self.source.version_of(inode).await) };
            let (old, copy) =
                tokio::try_join!(old, async { Ok(self.target.version_of(copy).await?) })?;
            if let (Some(source), Some(target)) = (old, copy) {
                return Ok(Some(BasePair { source, target }));
            }
        }
        Ok(at_path.filter(|it| it.source.kind == source.attributes.kind))
    }

    async fn find_copies(&self) -> Result<HashMap<u64, u64>> {
        let (mut copies, mut level) = (HashMap::new(), vec![self.roots.clone()]);
        while !level.is_empty() {
            let directories = stream::iter(std::mem::take(&mut level));
            let mut found = directories
                .map(|it| self.copies_in(it))
                .buffer_unordered(REQUESTS_AT_ONCE);
            while let Some((inodes, changed)) = found.try_next().await? {
                copies.extend(inodes);
                level.extend(changed);
            }
        }
        Ok(copies)
    }

    /// The inodes of a directory with those of their copies, and its changed subdirectories.
    async fn copies_in(&self, directory: BasePair) -> Result<(Vec<(u64, u64)>, Vec<BasePair>)> {
        let (mut copies, mut changed) = (Vec::new(), Vec::new());
        let mut cursor = BaseCursor::new(Some(self), Some(directory)).await?;
        while let Some(name) = cursor.source.name().map(<[u8]>::to_vec) {
            let Some(pair) = cursor.take(&name).await? else {
                continue;
            };
            let inode = live_inode(pair.source.inode);
            copies.push((inode, pair.target.inode));
            changed.extend(self.changed_in_source.contains(&inode).then_some(pair));
        }
        Ok((copies, changed))
    }

    /// Whether an existing file of the right size has the source's contents. `None` if a run has
    /// made it since the base, so that only checksums can say.
    pub(super) async fn has_contents(&self, item: &Item, existing: &Entry) -> Result<Option<bool>> {
        let (new, live) = (&item.source.attributes, &existing.attributes);
        if self.is_rollback {
            let fs = &self.target.fs;
            // The unfinished round may have copied a lost file again.
            let is_mended = async {
                anyhow::Ok(
                    item.source.has_time_of(existing)
                        && !item
                            .base
                            .as_ref()
                            .is_some_and(|it| it.has_target(existing.id()))
                        && is_lost(fs, new).await?
                        && !is_lost(fs, live).await?,
                )
            };
            return Ok(Some(
                have_same_extents(fs, new, live).await? || is_mended.await?,
            ));
        }
        Ok(
            match item.base.as_ref().filter(|it| it.has_target(existing.id())) {
                Some(pair) => Some(
                    in_source(have_same_extents(&self.source.fs, &pair.source, new).await)?
                        && have_same_extents(&self.target.fs, &pair.target, live).await?,
                ),
                None => (self.target.may_hold(live) || !item.source.has_time_of(existing))
                    .then_some(false),
            },
        )
    }

    /// Stages a clone of the target's old version, with the ranges that have changed in the source.
    /// `None` if the two versions share nothing, or the old one is lost.
    pub(super) async fn patch(
        &self,
        visit: &Visit,
        source: &Entry,
        pair: &BasePair,
        staging: &Staging,
    ) -> Result<Option<Entry>> {
        let (new, run) = (&source.attributes, &visit.run);
        if (pair.target.kind(), pair.target.size) != (InodeKind::File, pair.source.size) {
            return Ok(None);
        }
        let delta = in_source(delta(&self.source.fs, &pair.source, new).await)?;
        if delta.shared_bytes == 0
            || (!self.is_rollback && is_lost(&self.target.fs, &pair.target).await?)
        {
            return Ok(None);
        }
        let length: u64 = delta.data.iter().map(|it| it.end - it.start).sum();
        let (_memory, _turn) = match length <= SMALL_BYTES {
            true => (
                Some(run.limits.small_bytes.acquire_many(length as u32).await?),
                None,
            ),
            false => (None, Some(run.limits.large_files.acquire().await?)),
        };
        run.report.observer().advance(new.size - length);
        let pieces = metered(
            run,
            self.read_ranges(new, delta.data.clone()).await?,
            Some(length),
        );
        let target = visit.writable().await?;
        let staged = target.stage_patch(staging, &pair.target, new.size, &delta, pieces);
        staged.await.map(Some)
    }

    async fn read_ranges(&self, file: &Attributes, ranges: Vec<Range<u64>>) -> Result<Pieces> {
        if ranges.is_empty() {
            return Ok(stream::empty().boxed());
        }
        let reader = Arc::new(in_source(self.source.fs.open(InodeId(file.inode)).await)?);
        let slices = ranges.into_iter().flat_map(|range| {
            let end = range.end;
            range
                .step_by(BUFFER_BYTES)
                .map(move |start| (start, (end - start).min(BUFFER_BYTES as u64)))
        });
        let read = move |(start, length): (u64, u64)| {
            let reader = reader.clone();
            async move { Ok(Piece::Bytes(reader.read_at(start, length as usize).await?)) }
        };
        Ok(stream::iter(slices)
            .map(read)
            .buffered(REQUESTS_AT_ONCE)
            .boxed())
    }

    /// Whether one of these source inodes has the same version in the base, so that directories
    /// with its names may have been skipped.
    pub(super) async fn is_any_unchanged(&self, inodes: Vec<(u64, u64)>) -> Result<bool> {
        if !self.skips_directories() {
            return Ok(false);
        }
        let is_unchanged = async |(inode, version)| {
            let old = self.source.version_of(inode).await?;
            anyhow::Ok(old.is_some_and(|it| it.version == version))
        };
        let results = stream::iter(inodes)
            .map(is_unchanged)
            .buffer_unordered(REQUESTS_AT_ONCE);
        results.try_any(async |it| it).await
    }
}

async fn delta(fs: &FileSystem, old: &Attributes, new: &Attributes) -> cairn_client::Result<Delta> {
    let (old_extents, new_extents) =
        tokio::try_join!(extents_of(fs, old.inode), extents_of(fs, new.inode))?;
    Ok(Delta::new(&old_extents, &new_extents, new.size))
}

async fn have_same_extents(
    fs: &FileSystem,
    a: &Attributes,
    b: &Attributes,
) -> cairn_client::Result<bool> {
    let is_same_version = (live_inode(a.inode), a.version) == (live_inode(b.inode), b.version);
    Ok(a.size == b.size && (is_same_version || delta(fs, a, b).await?.is_empty()))
}

/// The listings of a pair of directories.
pub(super) struct BaseCursor {
    source: Cursor,
    target: Cursor,
}

impl BaseCursor {
    pub(super) async fn new(base: Option<&Base>, pair: Option<BasePair>) -> Result<Self> {
        let (source, target) = match base.zip(pair) {
            Some((base, pair)) if pair.target.kind() == InodeKind::Directory => tokio::try_join!(
                async {
                    in_source(Cursor::new(cluster::list(&base.source.fs, &pair.source)).await)
                },
                Cursor::new(cluster::list(&base.target.fs, &pair.target)),
            )?,
            _ => (Cursor::empty(), Cursor::empty()),
        };
        Ok(Self { source, target })
    }

    /// Names must come in rising order.
    pub(super) async fn take(&mut self, name: &[u8]) -> Result<Option<BasePair>> {
        let source = in_source(self.source.take(name).await)?;
        let both = source.zip(self.target.take(name).await?);
        Ok(both.map(|(source, target)| BasePair {
            source: source.attributes,
            target: target.attributes,
        }))
    }
}
