//! Compares the extents of two versions of a file. Chunks are append-only, so bytes at the same
//! place in the same chunk are equal.

use std::ops::Range;

use cairn_client::{FileSystem, InodeId, Result};
use cairn_protocol::checksum::{Crc32c, append_zeros, combine};
use cairn_protocol::messages::common::Extent;

/// What turns the old version into the new one, once that has its size.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Delta {
    /// Where the new version has other data.
    pub(crate) data: Vec<Range<u64>>,
    /// Where only the old version has data.
    pub(crate) holes: Vec<Range<u64>>,
    /// How many bytes of data both versions share.
    pub(crate) shared_bytes: u64,
}

impl Delta {
    /// Compares the first `size` bytes.
    pub(crate) fn new(old: &[Extent], new: &[Extent], size: u64) -> Self {
        let (mut delta, mut offset) = (Self::default(), 0);
        while offset < size {
            let ((was, old_end), (is, new_end)) = (position(old, offset), position(new, offset));
            let range = offset..size.min(old_end).min(new_end);
            offset = range.end;
            match (was, is) {
                (None, None) => {}
                _ if was == is => delta.shared_bytes += range.end - range.start,
                (_, Some(_)) => push(&mut delta.data, range),
                (_, None) => push(&mut delta.holes, range),
            }
        }
        delta
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.data.is_empty() && self.holes.is_empty()
    }
}

fn end(extent: &Extent) -> u64 {
    extent.offset_in_file + extent.length
}

/// The extents that end after an offset.
fn from(extents: &[Extent], offset: u64) -> &[Extent] {
    &extents[extents.partition_point(|it| end(it) <= offset)..]
}

/// The chunk and the offset in it of a byte, unless it is in a hole, and where that run ends.
fn position(extents: &[Extent], offset: u64) -> (Option<(u64, u64)>, u64) {
    match from(extents, offset).first() {
        Some(it) if it.offset_in_file <= offset => (
            Some((it.chunk, it.offset_in_chunk + (offset - it.offset_in_file))),
            end(it),
        ),
        Some(it) => (None, it.offset_in_file),
        None => (None, u64::MAX),
    }
}

fn push(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    match ranges.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}

pub(crate) async fn extents_of(fs: &FileSystem, inode: u64) -> Result<Vec<Extent>> {
    let mut all: Vec<Extent> = Vec::new();
    loop {
        let (page, more) = fs
            .extent_page(InodeId(inode), all.last().map_or(0, end))
            .await?;
        let is_last = !more || page.is_empty();
        all.extend(page);
        if is_last {
            return Ok(all);
        }
    }
}

/// Where the first hole begins.
pub(crate) fn gapless_length(extents: &[Extent]) -> u64 {
    let extend = |length, it: &Extent| match it.offset_in_file == length {
        true => end(it),
        false => length,
    };
    extents.iter().fold(0, extend)
}

/// The CRC32C of the bytes of these ranges, one after another. It reads only those parts of the
/// ranges whose checksum the namenode does not know.
pub(crate) async fn checksum_of(fs: &FileSystem, inode: u64, ranges: &[Range<u64>]) -> Result<u32> {
    let (extents, mut crc) = (extents_of(fs, inode).await?, 0);
    for range in ranges {
        let mut offset = range.start;
        for extent in from(&extents, offset)
            .iter()
            .take_while(|it| it.offset_in_file < range.end)
        {
            let part = offset.max(extent.offset_in_file)..range.end.min(end(extent));
            let length = part.end - part.start;
            crc = append_zeros(crc, part.start - offset);
            offset = part.end;
            let of_part = match extent.crc_known && length == extent.length {
                true => extent.crc32c,
                false => read_checksum(fs, inode, part).await?,
            };
            crc = combine(crc, of_part, length);
        }
        crc = append_zeros(crc, range.end - offset);
    }
    Ok(crc)
}

async fn read_checksum(fs: &FileSystem, inode: u64, range: Range<u64>) -> Result<u32> {
    let mut stream = fs
        .open(InodeId(inode))
        .await?
        .stream(range.start)
        .up_to(range.end);
    let mut crc = Crc32c::new();
    while let Some(bytes) = stream.next().await? {
        crc.update(&bytes);
    }
    Ok(crc.value())
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{Delta, Extent};

    /// Extents, and for each byte its place in a chunk.
    fn file(rng: &mut StdRng, size: u64) -> (Vec<Extent>, Vec<Option<(u64, u64)>>) {
        let (mut extents, mut bytes) = (Vec::new(), Vec::new());
        while (bytes.len() as u64) < size {
            let offset_in_file = bytes.len() as u64;
            let length = rng.random_range(1..8).min(size - offset_in_file);
            let (chunk, offset_in_chunk) = (
                rng.random_range(0..3),
                offset_in_file + rng.random_range(0..2),
            );
            bytes.extend(
                (0..length).map(|at| (chunk != 0).then_some((chunk, offset_in_chunk + at))),
            );
            let extent = Extent {
                offset_in_file,
                chunk,
                offset_in_chunk,
                length,
                ..Extent::default()
            };
            extents.extend((chunk != 0).then_some(extent));
        }
        (extents, bytes)
    }

    #[test]
    fn a_delta_names_exactly_the_bytes_that_differ() {
        let mut rng = StdRng::seed_from_u64(51);
        for _ in 0..2000 {
            let (old_size, size) = (rng.random_range(0..40), rng.random_range(0..40));
            let ((old, was), (new, is)) = (file(&mut rng, old_size), file(&mut rng, size));
            let delta = Delta::new(&old, &new, size);
            let mut shared = 0;
            for (at, is) in (0..).zip(is) {
                let differs = was.get(at as usize).copied().flatten() != is;
                assert_eq!(
                    delta.data.iter().any(|it| it.contains(&at)),
                    differs && is.is_some()
                );
                assert_eq!(
                    delta.holes.iter().any(|it| it.contains(&at)),
                    differs && is.is_none()
                );
                shared += u64::from(!differs && is.is_some());
            }
            assert_eq!(delta.shared_bytes, shared);
        }
    }
}
