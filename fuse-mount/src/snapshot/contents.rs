//! Reads the files of a snapshot. Small ones are fetched with those that follow them in their
//! directory, as long as the program reads those too.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cairn_client::{Error, InodeId, InodeKind, OpenFile, SMALL_FILE_BYTES_MAX, SMALL_FILES_MAX};
use lru::LruCache;

use super::backup::INDEX;
use super::{Entry, SnapshotFs, lock};
use crate::errno::{Errno, Outcome};

const OPEN_FILES_MAX: NonZeroUsize = NonZeroUsize::new(16).expect("it is not 0");
/// Two batches, because the threads of a program do not read in strict order.
const FETCHED_MAX: NonZeroUsize = NonZeroUsize::new(2 * SMALL_FILES_MAX).expect("it is not 0");

/// A job's run fails after this many files in a row have waited for datanodes in vain.
const TIMEOUTS_IN_A_ROW_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Contents {
    timeouts_in_a_row: AtomicUsize,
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
            timeouts_in_a_row: AtomicUsize::new(0),
        }
    }
}

fn is_small(entry: &Entry) -> bool {
    let file = &entry.attributes;
    file.kind() == InodeKind::File
        && file.inode != INDEX
        && (1..=SMALL_FILE_BYTES_MAX).contains(&file.size)
}

impl SnapshotFs {
    pub(crate) async fn read(&self, number: u64, offset: u64, length: usize) -> Outcome<Bytes> {
        let (page, index) = self.find(number).await?;
        let Some(backup) = &self.backup else {
            return self.check(number, self.read_file(&page[index..], offset, length).await);
        };
        if number == INDEX {
            return backup.read_index(offset, length).map_err(|_| Errno::EIO);
        } else if lock(&self.damage).contains_key(&number) {
            return Err(Errno::EIO);
        }
        let read = match backup.pieces(number, offset, length) {
            Some(pieces) => self.read_pieces(number, pieces).await,
            None => self.read_file(&page[index..], offset, length).await,
        };
        self.note_read(number, read)
    }

    /// Lost data fails only its own file.
    fn note_read(&self, number: u64, read: cairn_client::Result<Bytes>) -> Outcome<Bytes> {
        let timeouts = &self.contents.timeouts_in_a_row;
        match read {
            Ok(bytes) => {
                timeouts.store(0, Ordering::Relaxed);
                self.has_served_data.store(true, Ordering::Relaxed);
                Ok(bytes)
            }
            Err(ref error @ Error::DataLost { ref failure, .. })
                if !failure.code.is_retryable()
                    || timeouts.fetch_add(1, Ordering::Relaxed) < TIMEOUTS_IN_A_ROW_MAX =>
            {
                lock(&self.damage).insert(number, error.clone());
                Err(Errno::EIO)
            }
            failed => self.check(number, failed),
        }
    }

    /// Reads from the first entry.
    async fn read_file(
        &self,
        entries: &[Entry],
        offset: u64,
        length: usize,
    ) -> cairn_client::Result<Bytes> {
        if is_small(&entries[0])
            && let Some(whole) = self.read_small(entries).await
        {
            let start = whole.len().min(offset as usize);
            return Ok(whole.slice(start..whole.len().min(start + length)));
        }
        let known = &entries[0].attributes;
        let open = || Arc::new(self.client.open_file_known(known));
        let file = lock(&self.contents.open)
            .get_or_insert(known.inode, open)
            .clone();
        file.read(offset, length).await
    }

    async fn read_pieces(
        &self,
        number: u64,
        pieces: Vec<(u64, usize)>,
    ) -> cairn_client::Result<Bytes> {
        let (file, mut bytes) = (self.client.open_file(self.inode(number)).await?, Vec::new());
        for (offset, length) in pieces {
            bytes.extend_from_slice(&file.read(offset, length).await?);
        }
        Ok(bytes.into())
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
