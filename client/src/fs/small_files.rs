//! Reads many small files with one query and one request per chunk.

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::query::{LocatedExtents, QueryKind, QueryResult, SmallFiles};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::read::extents::{ExtentPage, FileLocation};
use crate::read::ranges::{self, ExtentRange};

/// The largest file that [`FileSystem::read_small_files`] reads.
#[doc(hidden)]
pub const SMALL_FILE_BYTES_MAX: u64 = limits::SMALL_FILE_BYTES_MAX;

/// Most files of one [`FileSystem::read_small_files`].
#[doc(hidden)]
pub const SMALL_FILES_MAX: usize = limits::SMALL_FILES_MAX;

impl FileSystem {
    /// Locates files of any size with one query, so that their first reads need none. It leaves
    /// out files as [`FileSystem::read_small_files`] does. Cancel-safe.
    #[doc(hidden)]
    pub async fn locate_files(&self, inodes: &[InodeId]) -> Result<Vec<FileLocation>> {
        let pages = self.locate_whole(inodes, true).await?;
        Ok(pages
            .into_iter()
            .map(|page| FileLocation(page.into()))
            .collect())
    }

    /// Reads whole files, each with the attributes of the version that was read, in the order of
    /// `inodes`. Cancel-safe.
    ///
    /// It leaves out a file that is gone, unreadable, too large, fragmented or delegated to another
    /// client, that does not fit into 4 MiB of content in all, or whose read fails.
    /// More than [`SMALL_FILES_MAX`] inodes are an error.
    #[doc(hidden)]
    pub async fn read_small_files(&self, inodes: &[InodeId]) -> Result<Vec<(Attributes, Bytes)>> {
        let pages = self.locate_whole(inodes, false).await?;
        let contents = self.read_pages(&pages).await;
        let files = pages.iter().zip(contents);
        Ok(files
            .filter_map(|(page, content)| Some((page.attributes.clone(), content?)))
            .collect())
    }

    /// The content of each small file, or `None` if its read fails.
    pub(super) async fn read_pages(&self, pages: &[ExtentPage]) -> Vec<Option<Bytes>> {
        let extents = pages.iter().flat_map(ExtentPage::extents);
        let pieces: Vec<_> = extents
            .map(|extent| ExtentRange {
                extent,
                range: 0..extent.extent.length,
            })
            .collect();
        let mut results = ranges::read(self.core(), &pieces).await.into_iter();
        let mut files = Vec::with_capacity(pages.len());
        for page in pages {
            // A copy, because a slice would keep the whole reply in memory.
            let mut content = vec![0; page.attributes.size as usize];
            let mut is_complete = true;
            for (located, result) in page.extents().iter().zip(&mut results) {
                let extent = &located.extent;
                match result {
                    Ok(bytes) if bytes.len() as u64 == extent.length => {
                        content[extent.offset_in_file as usize..][..bytes.len()]
                            .copy_from_slice(&bytes);
                    }
                    _ => is_complete = false,
                }
            }
            files.push(is_complete.then(|| content.into()));
        }
        files
    }

    /// Returns one page for each file, which describes all of it.
    async fn locate_whole(&self, inodes: &[InodeId], any_size: bool) -> Result<Vec<ExtentPage>> {
        let Some(&first) = inodes.first() else {
            return Ok(Vec::new());
        };
        let subject = Subject::Inode(first);
        if inodes.len() > SMALL_FILES_MAX {
            let message = format!("{} files at once, at most {SMALL_FILES_MAX}", inodes.len());
            return Err(Error::invalid(&subject, message));
        }
        let query = QueryKind::SmallFiles(SmallFiles {
            any_size,
            inodes: inodes.iter().map(|inode| inode.0).collect(),
            paths: Vec::new(),
        });
        let files = match self.context.query(&subject, query).await {
            Ok(QueryResult::LocatedFiles(it)) if it.files.len() <= inodes.len() => it.files,
            Ok(_) => return Err(Error::unexpected(&subject)),
            Err(error) => return Err(error),
        };
        let pages: Option<Vec<_>> = files
            .into_iter()
            .map(|it| whole_page(it, any_size))
            .collect();
        pages.ok_or_else(|| Error::unexpected(&subject))
    }
}

/// `None` unless the reply describes all of a file, and nothing beyond its end.
pub(super) fn whole_page(located: LocatedExtents, any_size: bool) -> Option<ExtentPage> {
    let size = located.attributes.size;
    if located.more || (size > SMALL_FILE_BYTES_MAX && !any_size) {
        return None;
    }
    let page = ExtentPage::new(0, located)?;
    let last = page.extents().last().map(|last| &last.extent);
    let end = last.map_or(0, |last| last.offset_in_file + last.length);
    (end <= size).then_some(page)
}
