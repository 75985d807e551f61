//! The CRC32C of a whole file, combined from those of its extents. Data is read only where an overwrite has cut an extent.

use cairn_protocol::checksum::{Crc32c, append_zeros, combine};
use cairn_protocol::messages::common::Extent;
use cairn_protocol::messages::query::Extents;

#[cfg(feature = "internal")]
use super::extents::ExtentPage;
use super::reader::Reader;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::path::Place;

/// Extents per request.
const PAGE_EXTENTS: u32 = 4096;

/// What [`crate::FileSystem::checksum`] tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileChecksum {
    /// CRC32C (Castagnoli) of all bytes, holes as zeros.
    pub crc32c: u32,
    /// How many bytes.
    pub length: u64,
}

/// Starts again if the file changes meanwhile.
pub(crate) async fn checksum(context: &Context, place: &Place) -> Result<FileChecksum> {
    loop {
        // Opened first, so that its inode is what all pages are about, whatever happens to the name.
        let reader = Reader::open(context, place).await?;
        if let Some(checksum) = checksum_of(context, &reader).await? {
            return Ok(checksum);
        }
    }
}

/// From a page that describes a whole file; `None` if an extent is cut.
#[cfg(feature = "internal")]
pub(crate) fn known_checksum(page: &ExtentPage) -> Option<u32> {
    let (mut crc, mut offset) = (0, 0);
    for extent in page.extents().iter().map(|it| &it.extent) {
        let own = extent.crc_known.then_some(extent.crc32c)?;
        crc = combine(
            append_zeros(crc, extent.offset_in_file - offset),
            own,
            extent.length,
        );
        offset = extent.offset_in_file + extent.length;
    }
    Some(append_zeros(crc, page.attributes.size - offset))
}

/// `None` if the file changed meanwhile.
async fn checksum_of(context: &Context, reader: &Reader) -> Result<Option<FileChecksum>> {
    let attributes = reader.attributes();
    let (mut crc, mut offset) = (0, 0);
    while offset < attributes.size {
        let (location, _) = Place::Inode(reader.inode()).resolve()?;
        let query = Extents {
            location,
            offset,
            length: attributes.size - offset,
            limit: PAGE_EXTENTS,
            without_locations: true,
        };
        let page = context.located_extents(reader.subject(), query).await?;
        if page.attributes.version != attributes.version {
            return Ok(None);
        }
        for located in &page.extents {
            let extent = &located.extent;
            let end = extent.offset_in_file.checked_add(extent.length);
            let end = end.filter(|&end| end <= attributes.size);
            let (Some(end), true) = (end, extent.offset_in_file >= offset) else {
                return Err(Error::unexpected(reader.subject()));
            };
            crc = append_zeros(crc, extent.offset_in_file - offset);
            crc = combine(crc, extent_crc(reader, extent).await?, extent.length);
            offset = end;
        }
        if !page.more {
            crc = append_zeros(crc, attributes.size - offset);
            offset = attributes.size;
        } else if page.extents.is_empty() {
            return Err(Error::unexpected(reader.subject()));
        }
    }
    Ok(Some(FileChecksum {
        crc32c: crc,
        length: attributes.size,
    }))
}

async fn extent_crc(reader: &Reader, extent: &Extent) -> Result<u32> {
    if extent.crc_known {
        return Ok(extent.crc32c);
    }
    let mut crc = Crc32c::new();
    let mut done = 0;
    while done < extent.length {
        let offset = extent.offset_in_file + done;
        let piece = reader
            .read_piece(offset, extent.length - done, true)
            .await?;
        if piece.is_empty() {
            // Truncated meanwhile: the version will differ too.
            break;
        }
        crc.update(&piece);
        done += piece.len() as u64;
    }
    Ok(crc.value())
}
