//! Visits a tree in the order of an index, with all that describes each name. It keeps one page of
//! each directory above the current name. Any failure to read metadata ends it.

use std::collections::{BTreeMap, VecDeque};

use anyhow::{Context, Result};
use cairn_client::{Attributes, FileSystem, InodeId, InodeKind};
use cairn_protocol::messages::backup_job::HiddenState;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};

use super::REQUESTS_MAX;
use super::checksums::Checksums;
use super::index::below;
use crate::text::escape;

/// Bounds the subdirectories whose first pages are fetched together, by their number and their names.
const AHEAD_DIRECTORIES_MAX: usize = 32;
const AHEAD_NAMES_MAX: u64 = 4000;

/// Larger extended attributes of one name are read only when it is visited.
const AHEAD_XATTR_BYTES_MAX: usize = 4096;

type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) struct Found {
    /// Below the top, without a leading slash. Within a page it is only the name.
    pub(super) path: Vec<u8>,
    /// 0 for the top.
    pub(super) depth: usize,
    pub(super) attributes: Attributes,
    pub(super) hidden: HiddenState,
    pub(super) xattrs: Xattrs,
    has_large_xattrs: bool,
    /// Of a file, unless it needs bytes that cannot be read.
    pub(super) crc32c: Option<u32>,
    /// The first page of a directory, if it has been fetched ahead.
    first_page: Option<Page>,
}

impl Found {
    pub(super) fn inode(&self) -> InodeId {
        self.attributes.inode.into()
    }

    fn is_directory(&self) -> bool {
        self.attributes.kind() == InodeKind::Directory
    }
}

struct Page {
    directory: InodeId,
    names: VecDeque<Found>,
    /// The name after which the next page begins.
    next: Option<Vec<u8>>,
}

#[derive(Clone, Copy)]
struct Source<'a> {
    fs: &'a FileSystem,
    checksums: &'a Checksums,
}

pub(super) struct Walk<'a> {
    source: Source<'a>,
    /// Each directory above the next name, with the length of its path.
    open: Vec<(Page, usize)>,
    path: Vec<u8>,
}

impl<'a> Walk<'a> {
    pub(super) async fn new(
        fs: &'a FileSystem,
        checksums: &'a Checksums,
        top: &Attributes,
    ) -> Result<Self> {
        let source = Source { fs, checksums };
        let above = Page {
            directory: top.parent.into(),
            names: describe(source, vec![(Vec::new(), top.clone(), true)]).await?,
            next: None,
        };
        Ok(Self {
            source,
            open: vec![(above, 0)],
            path: Vec::new(),
        })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Found>> {
        let found = self.advance().await;
        found.with_context(|| format!("list ./{}", escape(&self.path)))
    }

    async fn advance(&mut self) -> Result<Option<Found>> {
        while let depth = self.open.len()
            && let Some((page, path_len)) = self.open.last_mut()
        {
            self.path.truncate(*path_len);
            let is_unfetched = |it: &Found| it.is_directory() && it.first_page.is_none();
            if page.names.front().is_some_and(is_unfetched) {
                fetch_ahead(self.source, &mut page.names).await?;
            }
            if let Some(mut found) = page.names.pop_front() {
                (found.path, found.depth) = (below(&self.path, &found.path), depth - 1);
                if found.has_large_xattrs {
                    let all = read_xattrs(self.source.fs, &found.attributes, true, usize::MAX);
                    found.xattrs = all.await?.unwrap_or_default();
                }
                if let Some(page) = found.first_page.take() {
                    self.path.clone_from(&found.path);
                    self.open.push((page, found.path.len()));
                }
                return Ok(Some(found));
            }
            match page.next.take() {
                Some(after) => *page = fetch(self.source, page.directory, after).await?,
                None => drop(self.open.pop()),
            }
        }
        Ok(None)
    }
}

/// Fetches the first page of the next directory, and of some that follow it.
async fn fetch_ahead(source: Source<'_>, names: &mut VecDeque<Found>) -> Result<()> {
    let mut count = 0;
    let directories = names.iter_mut().filter(|it| it.is_directory());
    let next = directories.take(AHEAD_DIRECTORIES_MAX).take_while(|it| {
        let has_room = count < AHEAD_NAMES_MAX;
        count += it.attributes.size;
        has_room
    });
    let fetch_first = async |it: &mut Found| {
        it.first_page = Some(fetch(source, it.inode(), Vec::new()).await?);
        anyhow::Ok(())
    };
    try_join_all(next.map(fetch_first)).await.map(drop)
}

async fn fetch(source: Source<'_>, directory: InodeId, after: Vec<u8>) -> Result<Page> {
    let marked = source.fs.list_marked(directory, after).await?;
    let (listed, more) = (marked.listing.entries, marked.listing.more);
    let next = listed.last().filter(|_| more).map(|it| it.name.clone());
    let mut names = Vec::new();
    for (entry, may_have_xattrs) in listed.into_iter().zip(marked.has_xattrs) {
        let attributes = entry.attributes.context("Permission denied")?;
        names.push((entry.name, attributes, may_have_xattrs));
    }
    Ok(Page {
        directory,
        names: describe(source, names).await?,
        next,
    })
}

/// Each name comes with its attributes, and with whether it may have extended attributes.
async fn describe(
    Source { fs, checksums }: Source<'_>,
    names: Vec<(Vec<u8>, Attributes, bool)>,
) -> Result<VecDeque<Found>> {
    let inodes = Vec::from_iter(names.iter().map(|it| it.1.inode));
    let all = Vec::from_iter(names.iter().map(|it| &it.1));
    let xattrs = stream::iter(&names)
        .map(|(_, inode, may_have)| read_xattrs(fs, inode, *may_have, AHEAD_XATTR_BYTES_MAX))
        .buffered(REQUESTS_MAX);
    let (states, checksums, xattrs): (_, _, Vec<Option<Xattrs>>) = tokio::try_join!(
        fs.internal().hidden_states(&inodes),
        checksums.of(fs, &all),
        xattrs.try_collect(),
    )?;
    let parts = names.into_iter().zip(states).zip(checksums).zip(xattrs);
    let found = parts.map(
        |((((path, attributes, _), hidden), crc32c), xattrs)| Found {
            path,
            depth: 0,
            attributes,
            hidden,
            has_large_xattrs: xattrs.is_none(),
            xattrs: xattrs.unwrap_or_default(),
            crc32c,
            first_page: None,
        },
    );
    Ok(found.collect())
}

/// `None` if they exceed `bytes_max`.
async fn read_xattrs(
    fs: &FileSystem,
    attributes: &Attributes,
    may_have: bool,
    bytes_max: usize,
) -> cairn_client::Result<Option<Xattrs>> {
    let (inode, mut all, mut bytes) = (InodeId(attributes.inode), Xattrs::new(), 0);
    if may_have || attributes.has_acl {
        for name in fs.list_xattrs(inode, false).await? {
            let value = fs.get_xattr(inode, name.clone(), false).await?;
            bytes += name.len() + value.len();
            if bytes > bytes_max {
                return Ok(None);
            }
            all.insert(name, value);
        }
    }
    Ok(Some(all))
}
