//! Searches one side of a mirror for lost files. In a healthy cluster that takes one request.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Result;
use cairn_client::{Attributes, Error, ErrorCode, FileSystem, InodeId, counted};
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};

use crate::cluster::{self, lost};
use crate::text::escape;
use crate::tree::below;

const LISTINGS_AT_ONCE: usize = 32;
const NAMED_MAX: usize = 10;

/// The files of a tree that cannot be read now.
#[derive(Debug, Default)]
pub struct Damage {
    /// How many names they have.
    pub count: u64,
    /// A few of those, relative to the top.
    paths: Vec<String>,
    /// The directories above them.
    pub(super) directories: BTreeSet<u64>,
}

struct Unlisted {
    attributes: Attributes,
    path: Vec<u8>,
    /// The inodes from the top down to this directory.
    chain: Vec<u64>,
}

impl Damage {
    /// Searches the tree below `top`.
    pub async fn find(fs: &FileSystem, top: InodeId) -> Result<Self> {
        let mut all = Self::default();
        if lost::is_all_readable(fs).await? {
            return Ok(all);
        }
        let mut unlisted = vec![Unlisted {
            attributes: fs.stat(top).await?,
            path: Vec::new(),
            chain: vec![top.0],
        }];
        let mut listings = FuturesUnordered::new();
        loop {
            while listings.len() < LISTINGS_AT_ONCE
                && let Some(directory) = unlisted.pop()
            {
                listings.push(Self::in_directory(fs, directory));
            }
            let (found, subdirectories) = match listings.next().await {
                Some(Err(error))
                    if error.downcast_ref().map(Error::code) == Some(ErrorCode::NotFound) =>
                {
                    continue;
                }
                Some(listed) => listed?,
                None => return Ok(all),
            };
            unlisted.extend(subdirectories);
            all.count += found.count;
            all.directories.extend(found.directories);
            all.paths.extend(found.paths);
            all.paths.truncate(NAMED_MAX);
        }
    }

    async fn in_directory(fs: &FileSystem, directory: Unlisted) -> Result<(Self, Vec<Unlisted>)> {
        let (mut found, mut subdirectories) = (Self::default(), Vec::new());
        let mut entries = lost::mark(fs, cluster::list(fs, &directory.attributes));
        while let Some(entry) = entries.try_next().await? {
            let path = below(&directory.path, &entry.name);
            if entry.is_directory() {
                let chain = [&directory.chain[..], &[entry.attributes.inode]].concat();
                subdirectories.push(Unlisted {
                    attributes: entry.attributes,
                    path,
                    chain,
                });
            } else if entry.is_lost {
                found.count += 1;
                found
                    .paths
                    .extend((found.paths.len() < NAMED_MAX).then(|| escape(&path)));
                found.directories.extend(&directory.chain);
            }
        }
        Ok((found, subdirectories))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let more = if self.count > NAMED_MAX as u64 {
            "; `dfs fsck` lists all"
        } else {
            ""
        };
        let files = counted(self.count, "file is", "files are");
        write!(
            f,
            "{files} lost or unavailable ({}{more})",
            self.paths.join(", ")
        )
    }
}
