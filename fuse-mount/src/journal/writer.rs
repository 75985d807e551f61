//! Appends to this process's journal, without fsync, and deletes segments that are committed.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use super::format::{self, Checkpoint, Entry, Field, PREAMBLE};
use super::store::{Journal, SEGMENT_EXTENSION, append_private};

/// A new segment begins beyond this size.
pub(super) const SEGMENT_BYTES: u64 = 4 << 20;
/// More than one entry of the Raft log can commit. Positions that start at a multiple of its index
/// therefore exceed those of a session's earlier processes.
const POSITIONS_PER_INDEX: u64 = 1 << 20;

/// After the first error it accepts no more entries.
#[derive(Debug)]
pub(crate) struct JournalWriter {
    journal: Journal,
    state: Checkpoint,
    /// The newest segment and its length. `None` while no entries are accepted.
    tail: Option<(File, u64)>,
    /// Each segment, with the position of its last entry.
    segments: VecDeque<(PathBuf, u64)>,
    segment_count: u64,
    has_failed: bool,
    buffer: Vec<u8>,
}

impl JournalWriter {
    pub(crate) fn new(journal: Journal) -> Self {
        Self {
            journal,
            state: Checkpoint::default(),
            tail: None,
            segments: VecDeque::new(),
            segment_count: 0,
            has_failed: false,
            buffer: Vec::new(),
        }
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    pub(crate) fn accepts_entries(&self) -> bool {
        self.tail.is_some()
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.state.committed < self.state.last
    }

    /// Starts to accept the entries of a session, which got a delegation at or before this index.
    pub(crate) fn begin(&mut self, session: u64, log_index: u64) {
        assert!(
            !self.has_pending(),
            "a journal holds the operations of one session"
        );
        let last = self.state.last.max(log_index * POSITIONS_PER_INDEX);
        self.state = Checkpoint {
            session,
            committed: last,
            last,
        };
        if !self.has_failed {
            self.start_segment();
        }
    }

    /// Deletes all segments, because the mount has committed everything and holds no delegations.
    pub(crate) fn end(&mut self) {
        self.tail = None;
        self.delete_committed();
    }

    /// Writes an entry and sets its position. The position stays 0 if the entry is not accepted.
    pub(crate) fn append(&mut self, entry: &mut Entry) {
        if self.tail.as_ref().is_some_and(|it| it.1 > SEGMENT_BYTES) {
            self.start_segment();
        }
        entry.expected.position = self.state.last + 1;
        if !self.write(Field::Entry, entry) {
            entry.expected.position = 0;
        } else if let Some((_, last)) = self.segments.back_mut() {
            self.state.last += 1;
            *last = self.state.last;
        }
    }

    /// Records that the entries up to this position are no longer needed.
    pub(crate) fn commit(&mut self, position: u64) {
        self.state.committed = position;
        let state = self.state;
        // Without the checkpoint, a missing segment would look like a gap.
        if self.write(Field::Checkpoint, &state) || !self.has_pending() {
            self.delete_committed();
        }
    }

    fn delete_committed(&mut self) {
        let committed = self.state.committed;
        while self.segments.len() > usize::from(self.accepts_entries())
            && let Some((path, _)) = self.segments.pop_front_if(|it| it.1 <= committed)
        {
            if let Err(error) = fs::remove_file(path) {
                self.fail(&error);
            }
        }
    }

    fn start_segment(&mut self) {
        self.segment_count += 1;
        let name = format!("{:012}.{SEGMENT_EXTENSION}", self.segment_count);
        let path = self.journal.store.locate(&self.journal.name).join(name);
        match append_private(&path) {
            Ok(file) => {
                let state = self.state;
                self.tail = Some((file, 0));
                self.segments.push_back((path, state.last));
                self.write(Field::Checkpoint, &state);
            }
            Err(error) => self.fail(&error),
        }
    }

    /// Returns whether the record is in the journal.
    fn write(&mut self, field: Field, value: &impl prost::Message) -> bool {
        let Some((file, length)) = &mut self.tail else {
            return false;
        };
        self.buffer.clear();
        if *length == 0 {
            self.buffer.extend(PREAMBLE);
        }
        format::encode(field, value, &mut self.buffer);
        if let Err(error) = file.write_all(&self.buffer) {
            // If this fails too, a replay reports the partial record as damage.
            let _ = file.set_len(*length);
            self.fail(&error);
            return false;
        }
        *length += self.buffer.len() as u64;
        true
    }

    fn fail(&mut self, error: &io::Error) {
        self.tail = None;
        if !std::mem::replace(&mut self.has_failed, true) {
            let path = self.journal.path();
            tracing::warn!(%error, ?path, "cannot write the journal; from now on the mount commits at each close");
        }
    }
}
