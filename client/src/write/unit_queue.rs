//! The units of a stream that are not committed yet, in the order in which they must be committed.
//!
//! Several pipelines acknowledge them in any order. Only a prefix is ever committed, so a crash of
//! the writer leaves no gap in the file.

use std::collections::VecDeque;

use cairn_protocol::checksum::combine;
use cairn_protocol::messages::operation::{CommitExtent, CommitPlace};

use super::pipeline::Pipeline;
use super::unit::{COMMIT_EXTENTS, ChunkEpoch, Unit, extents_of};

#[derive(Default)]
pub(super) struct UnitQueue(VecDeque<Entry>);

struct Entry {
    unit: Unit,
    /// The chunk that it was sent to, and its offset there.
    place: Option<(ChunkEpoch, u64)>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Unacknowledged,
    /// All replicas have it.
    Acknowledged,
    /// Its pipeline has ended without a sync, which the commit leaves to the leader.
    Released,
    /// All replicas have synced it.
    Synced,
}

impl Entry {
    fn is_in(&self, chunk: u64) -> bool {
        self.place.is_some_and(|(place, _)| place.chunk == chunk)
    }
}

impl UnitQueue {
    pub(super) fn push(&mut self, unit: Unit) {
        self.0.push_back(Entry {
            unit,
            place: None,
            state: State::Unacknowledged,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The length of the first unit that no pipeline has.
    pub(super) fn next_length(&self) -> Option<u64> {
        let next = self.0.iter().find(|it| it.place.is_none());
        next.map(|it| it.unit.packet.len())
    }

    /// Sends that unit. It asks for its own sync only with `may_sync`.
    pub(super) fn send_next(&mut self, pipeline: &mut Pipeline, may_sync: bool) {
        if let Some(next) = self.0.iter_mut().find(|it| it.place.is_none()) {
            let offset = pipeline.push(&next.unit.packet, next.unit.sync && may_sync);
            let (chunk, epoch) = (pipeline.chunk, pipeline.epoch);
            next.place = Some((ChunkEpoch { chunk, epoch }, offset));
        }
    }

    /// Records how far a pipeline has come. Returns whether it has acknowledged another unit.
    pub(super) fn acknowledge(&mut self, pipeline: &Pipeline) -> bool {
        let mut is_progress = false;
        for entry in self.0.iter_mut().filter(|it| it.is_in(pipeline.chunk)) {
            let end = entry.place.map_or(0, |it| it.1) + entry.unit.packet.len();
            if end <= pipeline.acked_to() {
                is_progress |= entry.state == State::Unacknowledged;
                entry.state = match end <= pipeline.synced_to() {
                    true => State::Synced,
                    false => State::Acknowledged,
                };
            }
        }
        is_progress
    }

    /// Stops waiting for a sync of the acknowledged units in a chunk.
    pub(super) fn release(&mut self, chunk: u64) {
        for entry in self.0.iter_mut().filter(|it| it.is_in(chunk)) {
            if entry.state == State::Acknowledged {
                entry.state = State::Released;
            }
        }
    }

    /// Has the units of a chunk sent again, except those among the first `kept` of the queue.
    pub(super) fn take_back(&mut self, chunk: u64, kept: usize) {
        for entry in self.0.iter_mut().skip(kept).filter(|it| it.is_in(chunk)) {
            (entry.place, entry.state) = (None, State::Unacknowledged);
        }
    }

    pub(super) fn has_units_in(&self, chunk: u64) -> bool {
        self.0.iter().any(|it| it.is_in(chunk))
    }

    fn committable(&self, needs_sync: bool) -> impl Iterator<Item = &Entry> {
        let least = match needs_sync {
            true => State::Released,
            false => State::Acknowledged,
        };
        self.0.iter().take_while(move |it| it.state >= least)
    }

    /// How many units the next commits may cover.
    pub(super) fn committable_count(&self, needs_sync: bool) -> usize {
        self.committable(needs_sync).count()
    }

    /// The bytes of the prefix that all replicas have.
    pub(super) fn acknowledged_bytes(&self) -> u64 {
        self.committable(false).map(|it| it.unit.packet.len()).sum()
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        self.committable_count(false) == self.0.len()
    }

    /// The extents of the next commit, and the number of its units. Neighbours in file and chunk
    /// form one extent.
    pub(super) fn extents(
        &self,
        place: CommitPlace,
        needs_sync: bool,
    ) -> (Vec<CommitExtent>, usize) {
        let first = self.0.front().and_then(|it| it.unit.pieces.first());
        let base = match place {
            CommitPlace::At | CommitPlace::Rewrite => 0,
            CommitPlace::Append => first.map_or(0, |piece| piece.offset_in_file),
        };
        let (mut extents, mut count) = (Vec::<CommitExtent>::new(), 0);
        for Entry { unit, place, state } in self.committable(needs_sync) {
            let Some((ChunkEpoch { chunk, epoch }, offset_in_chunk)) = *place else {
                break;
            };
            // A commit never covers a part of a unit.
            if extents.len() + unit.pieces.len() > COMMIT_EXTENTS && !extents.is_empty() {
                break;
            }
            for mut next in extents_of(&unit.pieces, chunk, epoch, offset_in_chunk) {
                next.offset_in_file -= base;
                next.synced = *state == State::Synced;
                match extents.last_mut() {
                    Some(last) if follows(last, &next) => {
                        last.crc32c = combine(last.crc32c, next.crc32c, next.length);
                        last.length += next.length;
                        last.synced = next.synced;
                    }
                    _ => extents.push(next),
                }
            }
            count += 1;
        }
        (extents, count)
    }

    /// The number of the last of the first `count` units.
    pub(super) fn last_number(&self, count: usize) -> Option<u64> {
        Some(self.0.get(count.checked_sub(1)?)?.unit.number)
    }

    /// Drops the first `count` units, which are committed.
    pub(super) fn remove(&mut self, count: usize) {
        self.0.drain(..count);
    }
}

/// Whether `next` begins where `last` ends, in the file and in the same chunk.
fn follows(last: &CommitExtent, next: &CommitExtent) -> bool {
    last.chunk == next.chunk
        && last.epoch == next.epoch
        && last.offset_in_chunk + last.length == next.offset_in_chunk
        && last.offset_in_file + last.length == next.offset_in_file
}
