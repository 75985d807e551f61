//! The sealed chunks that have unused bytes, ranked by the share that compaction would free.
//!
//! The first census fills the ranking, and examinations update it. Each rank is a compressed bitmap,
//! so a chunk costs about four bytes at most. Apply does not report a chunk that gains live bytes,
//! so a rank may be too high until the compactor reads the record.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_protocol::ids::ChunkId;
use roaring::RoaringTreemap;

use super::decide::is_sparse;
use crate::store::records::{ChunkRecord, ChunkState};

/// Chunks from this unused share on are compacted however much space there is.
pub(crate) const SPARSE_PERCENT: u8 = 50;

/// A position in the ranking: the emptiest chunks come first, and among equals the oldest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rank {
    pub percent: u8,
    pub chunk: ChunkId,
}

impl Default for Rank {
    fn default() -> Self {
        Self {
            percent: 100,
            chunk: ChunkId(0),
        }
    }
}

/// The percentage at which a chunk is ranked; 0 if it is not.
pub(crate) fn rank_percent(record: &ChunkRecord) -> u8 {
    let percent = record.unused_percent(record.live_bytes);
    match is_sparse(record) {
        true => percent.max(SPARSE_PERCENT),
        false if record.state() != ChunkState::Sealed || record.live_bytes == 0 => 0,
        false => percent.min(SPARSE_PERCENT - 1),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Garbage {
    ranks: BTreeMap<Reverse<u8>, RoaringTreemap>,
    all: RoaringTreemap,
    /// The chunks whose last attempt met an obstacle that will not pass by itself.
    pub blocked: RoaringTreemap,
    /// The lowest share that is compacted now, if it is below [`SPARSE_PERCENT`].
    pub urgent_percent: Option<u8>,
}

impl Garbage {
    /// Ranks a chunk, or with 0 removes it.
    pub fn set(&mut self, id: ChunkId, percent: u8) {
        if self.all.remove(id.0) {
            self.ranks
                .retain(|_, chunks| !(chunks.remove(id.0) && chunks.is_empty()));
        }
        if percent == 0 {
            self.blocked.remove(id.0);
        } else {
            self.all.insert(id.0);
            self.ranks.entry(Reverse(percent)).or_default().insert(id.0);
        }
    }

    /// Adds what the census has found, unless an examination has ranked it since.
    pub(super) fn extend(&mut self, found: Vec<Rank>) {
        for Rank { percent, chunk } in found {
            if !self.all.contains(chunk.0) {
                self.set(chunk, percent);
            }
        }
    }

    /// The chunks from `start` on that reach `percent_min`. Of those that are not sparse, it skips
    /// the ids below `first_unheld`.
    pub fn ranked(
        &self,
        start: Rank,
        percent_min: u8,
        first_unheld: ChunkId,
    ) -> impl Iterator<Item = Rank> {
        let ranks = self.ranks.range(Reverse(start.percent)..);
        let ranks = ranks.take_while(move |(percent, _)| percent.0 >= percent_min);
        ranks.flat_map(move |(&Reverse(percent), chunks)| {
            let bounds = [
                (percent == start.percent).then_some(start.chunk),
                (percent < SPARSE_PERCENT).then_some(first_unheld),
            ];
            let mut ids = chunks.iter();
            ids.advance_to(bounds.into_iter().flatten().max().unwrap_or_default().0);
            ids.map(move |id| Rank {
                percent,
                chunk: ChunkId(id),
            })
        })
    }

    /// The chunks of one rank.
    pub fn at(&self, percent: u8) -> RoaringTreemap {
        self.ranks
            .get(&Reverse(percent))
            .cloned()
            .unwrap_or_default()
    }

    /// The sum of the percentages of all chunks from `first` on.
    pub fn percent_sum(&self, first: ChunkId) -> u64 {
        let below =
            |chunks: &RoaringTreemap| first.0.checked_sub(1).map_or(0, |it| chunks.rank(it));
        let sums = self
            .ranks
            .iter()
            .map(|(percent, chunks)| u64::from(percent.0) * (chunks.len() - below(chunks)));
        sums.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_emptiest_and_then_the_oldest_chunks_come_first() {
        let mut garbage = Garbage::default();
        for (id, percent) in [
            (1, 10),
            (2, 60),
            (3, 20),
            (4, 60),
            (5, 5),
            (1, 20),
            (6, 30),
            (6, 0),
        ] {
            garbage.set(ChunkId(id), percent);
        }
        let ids = |(percent, chunk), percent_min, first_unheld| {
            let start = Rank {
                percent,
                chunk: ChunkId(chunk),
            };
            let ranked = garbage.ranked(start, percent_min, ChunkId(first_unheld));
            Vec::from_iter(ranked.map(|it| it.chunk.0))
        };
        assert_eq!(ids((100, 0), 3, 0), [2, 4, 1, 3, 5]);
        assert_eq!(ids((60, 3), 20, 0), [4, 1, 3]);
        assert_eq!(ids((60, 5), 3, 4), [5]);
        assert_eq!(ids((100, 0), 3, u64::MAX), [2, 4]);
        assert_eq!(Vec::from_iter(garbage.at(20)), [1, 3]);
        assert_eq!([0, 3].map(|it| garbage.percent_sum(ChunkId(it))), [165, 85]);
    }
}
