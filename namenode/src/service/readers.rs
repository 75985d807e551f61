//! Tracks whether other clients still read a directory that they recalled.
//!
//! A mount requests a recalled directory again once it has worked there for a while. It cannot see
//! reads, so the leader refuses the request if the next read would probably recall it again.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::{InodeId, SessionId};
use tokio::time::Instant;

/// Readers have left after this long without a read, however long they were active.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Beyond this the table starts anew, which costs at most one recall for each directory.
const DIRECTORIES_MAX: usize = 16_384;

/// No other lock is taken while this one is held.
#[derive(Default)]
pub(super) struct Readers(Mutex<BTreeMap<InodeId, Recalled>>);

struct Recalled {
    holder: SessionId,
    /// The first and the latest read by another session since the recall.
    reads: Option<(Instant, Instant)>,
}

impl Readers {
    fn table(&self) -> MutexGuard<'_, BTreeMap<InodeId, Recalled>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note_recall(&self, directory: InodeId, holder: SessionId) {
        let mut table = self.table();
        if table.len() >= DIRECTORIES_MAX {
            table.clear();
        }
        let reads = None;
        table.insert(directory, Recalled { holder, reads });
    }

    pub(super) fn note_read(&self, directory: InodeId, reader: SessionId) {
        if let Some(recalled) = self.table().get_mut(&directory)
            && recalled.holder != reader
        {
            let now = Instant::now();
            recalled.reads = Some((recalled.reads.map_or(now, |(first, _)| first), now));
        }
    }

    /// Whether a session may have a directory. Its former holder may not while the readers have
    /// been silent for less time than they were active.
    pub(super) fn admit(&self, directory: InodeId, session: SessionId) -> bool {
        let mut table = self.table();
        let is_in_use = table
            .get(&directory)
            .filter(|recalled| recalled.holder == session)
            .and_then(|recalled| recalled.reads)
            .is_some_and(|(first, latest)| latest.elapsed() < SILENCE_MAX.min(latest - first));
        if !is_in_use {
            table.remove(&directory);
        }
        !is_in_use
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::{Duration, InodeId, Readers, SessionId};

    const DIRECTORY: InodeId = InodeId(5);
    const HOLDER: SessionId = SessionId(1);
    const OTHER: SessionId = SessionId(2);

    /// Whether the holder is admitted after a session has read for a while and then been silent.
    async fn is_admitted(reader: SessionId, active_ms: u64, silent_ms: u64) -> bool {
        let readers = Readers::default();
        readers.note_recall(DIRECTORY, HOLDER);
        for pause_ms in [active_ms, silent_ms] {
            readers.note_read(DIRECTORY, reader);
            advance(Duration::from_millis(pause_ms)).await;
        }
        readers.admit(DIRECTORY, HOLDER)
    }

    #[tokio::test(start_paused = true)]
    async fn a_recalled_directory_is_refused_only_while_others_keep_reading_it() {
        assert!(!is_admitted(OTHER, 60, 2).await);
        assert!(!is_admitted(OTHER, 60_000, 900).await);
        assert!(is_admitted(OTHER, 0, 0).await, "a single read");
        assert!(is_admitted(OTHER, 5, 60).await, "a short visit");
        assert!(is_admitted(OTHER, 60_000, 1_000).await, "a reader left");
        assert!(is_admitted(HOLDER, 60, 2).await, "its own reads");
    }
}
