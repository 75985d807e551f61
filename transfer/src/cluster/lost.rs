//! Finds lost files: those with bytes that no live replica or fragment can supply.
//!
//! The namenode keeps their sizes and checksums, so no comparison notices them.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cairn_client::{Attributes, FileSystem, InodeKind};
use futures::{StreamExt, TryStreamExt, stream};

use crate::tree::{Entry, Listing};

const FILES_PER_REQUEST: usize = 1000;

/// Whether the cluster has no lost file at all. The cost does not depend on its files or chunks.
pub async fn is_all_readable(fs: &FileSystem) -> Result<bool> {
    Ok(fs.internal().find_lost_files(&[], 0).await?.is_all_readable)
}

/// Whether some bytes of a file cannot be read now.
pub async fn is_lost(fs: &FileSystem, file: &Attributes) -> Result<bool> {
    Ok(!among(fs, vec![file]).await?.is_empty())
}

/// Sets [`Entry::is_lost`] in a listing.
pub(crate) fn mark(fs: &FileSystem, listing: Listing) -> Listing {
    let fs = fs.clone();
    let pages = listing
        .try_chunks(FILES_PER_REQUEST)
        .map_err(|error| error.1);
    let pages = pages.and_then(move |page| mark_page(fs.clone(), page));
    pages
        .map_ok(|page| stream::iter(page).map(Ok))
        .try_flatten()
        .boxed()
}

async fn mark_page(fs: FileSystem, mut page: Vec<Entry>) -> Result<Vec<Entry>> {
    let files = page.iter().map(|it| &it.attributes).collect();
    let lost = among(&fs, files).await?;
    for entry in &mut page {
        entry.is_lost = lost.contains(&entry.attributes.inode);
    }
    Ok(page)
}

async fn among(fs: &FileSystem, mut files: Vec<&Attributes>) -> Result<BTreeSet<u64>> {
    files.retain(|it| it.kind() == InodeKind::File && it.size > 0);
    let (mut lost, mut rest, mut offset) = (BTreeSet::new(), &files[..], 0);
    while !rest.is_empty() {
        let page = fs.internal().find_lost_files(rest, offset).await?;
        if page.is_all_readable {
            break;
        }
        ensure!(
            page.finished > 0 || page.offset > offset,
            "the search for lost files makes no progress"
        );
        (rest, offset) = (
            rest.get(page.finished as usize..).unwrap_or_default(),
            page.offset,
        );
        lost.extend(page.lost);
    }
    Ok(lost)
}
