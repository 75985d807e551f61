//! Writes the contents of a copy in a cluster, and verifies them.
//!
//! A staged file has no name, and goes with the session. It has a hidden name if it must outlive
//! the run, or needs a block size at level 16, where only the creation of a named file sets one.

use std::ops::Range;
use std::slice::from_ref;

use anyhow::{Result, ensure};
use cairn_client::{Attributes, Error, FileChecksum, IfExists};
use cairn_protocol::level;
use futures::TryStreamExt;

use super::{ClusterDirectory, PRIVATE, entry, inode, write_options};
use crate::delta::{Delta, checksum_of};
use crate::pieces::Piece;
use crate::staging::or_discard;
use crate::tree::existing;
use crate::tree::{Directory, EMPTY, Entry, Pieces, Staging, extended};

/// The holder of the lease that a file with a block size has for a moment.
const HOLDER: u64 = 1;

impl ClusterDirectory {
    pub(super) fn needs_name(&self, staging: &Staging) -> bool {
        staging.is_resumable || self.needs_lease(staging)
    }

    fn needs_lease(&self, staging: &Staging) -> bool {
        self.fs.feature_level() < level::V0_6 && !self.is_default_block_size(staging.block_size)
    }

    pub(super) async fn stage_unnamed(
        &self,
        staging: &Staging,
        mut pieces: Pieces,
    ) -> Result<Entry> {
        let mut writer = self
            .fs
            .create_writer(self.place(&staging.name), write_options(staging))?;
        let mut sum = EMPTY;
        while let Some(piece) = pieces.try_next().await? {
            sum = extended(sum, &piece);
            piece.write_to(&mut writer).await?;
        }
        Ok(entry(b"", writer.close_unnamed(sum).await?, false))
    }

    pub(super) async fn stage_named(&self, staging: &Staging, pieces: Pieces) -> Result<Entry> {
        let staged = match staging.offset {
            0 => self.create(staging).await?,
            _ => existing(self.stat(&staging.name).await?)?,
        };
        let written = self
            .write(&staged, from_ref(&(staging.offset..u64::MAX)), pieces)
            .await;
        let sum = match staging.is_resumable {
            true => written?,
            false => or_discard(self, &staged, written).await?,
        };
        let size = staging.offset + sum.length;
        match self
            .complete(&staged, size, from_ref(&(staging.offset..size)), sum)
            .await
        {
            Err(error)
                if staging.is_resumable
                    && matches!(error.downcast_ref(), Some(Error::Unreachable { .. })) =>
            {
                Err(error)
            }
            completed => or_discard(self, &staged, completed).await,
        }
    }

    pub(super) async fn patch_clone(
        &self,
        staging: &Staging,
        old: &Attributes,
        size: u64,
        delta: &Delta,
        pieces: Pieces,
    ) -> Result<Entry> {
        let staged = self.create(staging).await?;
        let patched = async {
            let (old_inode, length) = (cairn_client::InodeId(old.inode), old.size.min(size));
            let cloned = self
                .fs
                .clone_range(old_inode, 0, length, inode(&staged), 0)
                .await?;
            ensure!(
                cloned == length,
                "only {cloned} of {length} bytes were cloned from the base snapshot"
            );
            for hole in &delta.holes {
                self.fs
                    .punch_hole(inode(&staged), hole.start, hole.end - hole.start, false)
                    .await?;
            }
            if delta.data.is_empty() && length == size {
                return Ok(staged.clone());
            }
            let sum = self.write(&staged, &delta.data, pieces).await?;
            self.complete(&staged, size, &delta.data, sum).await
        };
        or_discard(self, &staged, patched.await).await
    }

    async fn create(&self, staging: &Staging) -> Result<Entry> {
        let (fs, place) = (&self.fs, self.place(&staging.name));
        if !self.needs_name(staging) {
            return Ok(entry(
                b"",
                fs.create_unnamed(self.inode(), PRIVATE).await?,
                false,
            ));
        }
        let made = if !self.needs_lease(staging) {
            fs.create(place, PRIVATE, IfExists::Fail).await?.0
        } else {
            fs.create_leased(&place, &write_options(staging), HOLDER, staging.block_size)
                .await?;
            fs.release_lease(place, HOLDER, 0, None).await?
        };
        Ok(entry(&staging.name, made, false))
    }

    /// Fills the ranges in order. No piece may span two of them.
    async fn write(
        &self,
        staged: &Entry,
        ranges: &[Range<u64>],
        mut pieces: Pieces,
    ) -> Result<FileChecksum> {
        let (file, mut sum) = (self.fs.open_file(inode(staged)).await?, EMPTY);
        for range in ranges {
            let mut offset = range.start;
            while offset < range.end
                && let Some(piece) = pieces.try_next().await?
            {
                let length = piece.len();
                sum = extended(sum, &piece);
                if let Piece::Bytes(bytes) = piece {
                    file.write(offset, bytes).await?;
                }
                offset += length;
            }
        }
        file.flush().await?;
        Ok(sum)
    }

    /// Sets the size, compares the ranges with the checksum of what was read, and syncs.
    async fn complete(
        &self,
        staged: &Entry,
        size: u64,
        ranges: &[Range<u64>],
        sum: FileChecksum,
    ) -> Result<Entry> {
        let attributes = self.fs.truncate(inode(staged), size).await?;
        let stored = checksum_of(&self.fs, attributes.inode, ranges).await?;
        ensure!(
            stored == sum.crc32c,
            "the copy has the CRC32C {stored:08x} instead of {:08x}, and was discarded",
            sum.crc32c
        );
        self.fs.sync(inode(staged)).await?;
        Ok(entry(&staged.name, attributes, false))
    }
}
