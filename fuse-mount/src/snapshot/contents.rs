//! Reads the files of a snapshot. Small ones are fetched with those that follow them in their
//! directory, as long as the program reads those too.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cairn_client::{InodeId, InodeKind, OpenFile, SMALL_FILE_BYTES_MAX, SMALL_FILES_MAX};
use lru::LruCache;

use super::{Entry, MANIFEST, SnapshotFs, lock};
use crate::errno::Outcome;

const OPEN_FILES_MAX: NonZeroUsize = NonZeroUsize::new(16).expect("it is not 0");
/// Two batches, because the threads of a program do not read in strict order.
const FETCHED_MAX: NonZeroUsize = NonZeroUsize::new(2 * SMALL_FILES_MAX).expect("it is not 0");

#[derive(Debug)]
pub(super) struct Contents {
    /// The kernel sends no open and no close, so the files that were read last stay open.
    open: Mutex<LruCache<u64, Arc<OpenFile>>>,
    /// Held during a fetch, so that the next file's reader waits for it instead of repeating it.
    small: tokio::sync::Mutex<SmallFiles>,
}

#[derive(Debug)]
struct SmallFiles {
    fetched: LruCache<u64, Bytes>,
    /// The reads since the last fetch that it has served.
    hits: usize,
}

impl Default for Contents {
    fn default() -> Self {
        let small = SmallFiles {
            fetched: LruCache::new(FETCHED_MAX),
            hits: 0,
        };
        Self {
            open: Mutex::new(LruCache::new(OPEN_FILES_MAX)),
            small: small.into(),
        }
    }
}

fn is_small(entry: &Entry) -> bool {
    let file = &entry.attributes;
    file.kind() == InodeKind::File
        && file.inode != MANIFEST
        && (1..=SMALL_FILE_BYTES_MAX).contains(&file.size)
}

impl SnapshotFs {
    pub(crate) async fn read(&self, number: u64, offset: u64, length: usize) -> Outcome<Bytes> {
        let (page, index) = self.find(number).await?;
        let whole = match &self.manifest {
            Some(manifest) if number == MANIFEST => Some(manifest.clone()),
            _ if is_small(&page[index]) => self.read_small(&page[index..]).await,
            _ => None,
        };
        if let Some(whole) = whole {
            let start = whole.len().min(offset as usize);
            return Ok(whole.slice(start..whole.len().min(start + length)));
        }
        let open = || Arc::new(self.client.open_file_known(&page[index].attributes));
        let file = lock(&self.contents.open)
            .get_or_insert(number, open)
            .clone();
        self.check(number, file.read(offset, length).await)
    }

    /// The contents of the first entry. After `None` the caller reads it alone, and learns any cause.
    async fn read_small(&self, entries: &[Entry]) -> Option<Bytes> {
        let (mut small, inode) = (
            self.contents.small.lock().await,
            entries[0].attributes.inode,
        );
        if let Some(bytes) = small.fetched.peek(&inode).cloned() {
            small.hits += 1;
            return Some(bytes);
        }
        let count = (2 * std::mem::take(&mut small.hits) + 2).min(SMALL_FILES_MAX);
        let wanted = entries.iter().filter(|it| is_small(it)).take(count);
        let wanted = Vec::from_iter(wanted.map(|it| InodeId(it.attributes.inode)));
        for (file, bytes) in self.client.read_small_files(&wanted).await.ok()? {
            small.fetched.put(file.inode, bytes);
        }
        small.fetched.peek(&inode).cloned()
    }
}
