//! Digests of sets of replicas, with which a datanode and a new leader skip what they agree on.
//!
//! The digest of a set is the wrapping sum of its members' digests. It detects accidents, not a
//! datanode that lies: such a datanode could lie in a full report too.

use crate::messages::datanode::{RangeDigest, ReplicaReportRequest, ReplicaState};

/// The most replicas that one page of a report lists.
pub const PAGE_REPLICAS_MAX: usize = 2_000;

/// The digest of an intact, sealed replica. It is part of the wire protocol.
pub fn sealed_replica(chunk: u64, incarnation: u64, epoch: u64, length: u64) -> u64 {
    let fields = [chunk, incarnation, epoch, length];
    fields.into_iter().fold(0, |hash, field| mix(hash ^ field))
}

/// The digest of a datanode's replicas; `None` unless all of them are intact and sealed.
pub fn of_replicas(replicas: &[ReplicaState]) -> Option<u64> {
    replicas.iter().try_fold(0_u64, |sum, it| {
        let digest = sealed_replica(it.chunk, it.incarnation, it.epoch, it.length);
        (it.sealed && !it.bad && !it.gone).then(|| sum.wrapping_add(digest))
    })
}

/// Splits the report of `replicas`, which are in ascending order, into pages that cover every
/// chunk id once. The caller fills in `datanode` and `boot_nonce`.
///
/// A range whose digest matches is named in one page, and its replicas are not listed. Unless the
/// ranges of `digests` are ascending and disjoint, all of them are ignored.
pub fn report_pages(
    replicas: &[ReplicaState],
    digests: &[RangeDigest],
) -> Vec<ReplicaReportRequest> {
    let is_ordered = digests.iter().all(|it| it.first_chunk <= it.last_chunk)
        && digests.is_sorted_by(|left, right| left.last_chunk < right.first_chunk);
    let mut pages = Pages::default();
    let mut rest = replicas;
    for range in if is_ordered { digests } else { &[] } {
        let start = rest.partition_point(|it| it.chunk < range.first_chunk);
        let (before, from) = rest.split_at(start);
        let end = from.partition_point(|it| it.chunk <= range.last_chunk);
        let (within, after) = from.split_at(end);
        if of_replicas(within) == Some(range.digest) {
            pages.list(before);
            pages.open.matched.push(*range);
            rest = after;
        }
    }
    pages.list(rest);
    pages.close(u64::MAX);
    pages.closed
}

#[derive(Default)]
struct Pages {
    closed: Vec<ReplicaReportRequest>,
    open: ReplicaReportRequest,
}

impl Pages {
    /// A page ends just before a listed replica, and so never inside a matched range.
    fn list(&mut self, replicas: &[ReplicaState]) {
        for replica in replicas {
            if self.open.replicas.len() == PAGE_REPLICAS_MAX {
                self.close(replica.chunk.saturating_sub(1));
                self.open.first_chunk = replica.chunk;
            }
            self.open.replicas.push(replica.clone());
        }
    }

    fn close(&mut self, last_chunk: u64) {
        self.open.last_chunk = last_chunk;
        self.closed.push(std::mem::take(&mut self.open));
    }
}

/// One step of the SplitMix64 generator: each input bit affects every output bit.
fn mix(value: u64) -> u64 {
    let mut value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    for (shift, factor) in [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb)] {
        value = (value ^ (value >> shift)).wrapping_mul(factor);
    }
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn replica(chunk: u64) -> ReplicaState {
        ReplicaState {
            chunk,
            incarnation: 2,
            epoch: 3,
            length: 4,
            sealed: true,
            ..ReplicaState::default()
        }
    }

    fn range(first_chunk: u64, last_chunk: u64, digest: u64) -> RangeDigest {
        RangeDigest {
            first_chunk,
            last_chunk,
            digest,
        }
    }

    #[test]
    fn digests_have_their_golden_values() {
        assert_eq!(sealed_replica(1, 2, 3, 4), 0xd55c_cd4a_eb3c_cafb);
        assert_eq!(
            of_replicas(&[replica(1), replica(u64::MAX)]),
            Some(0x5c91_1d63_436a_8d43)
        );
        assert_eq!(of_replicas(&[]), Some(0));
    }

    #[test]
    fn a_replica_that_differs_in_any_way_is_listed() {
        let changes: [fn(&mut ReplicaState); 7] = [
            |it| it.chunk += 1,
            |it| it.incarnation += 1,
            |it| it.epoch += 1,
            |it| it.length += 1,
            |it| it.sealed = false,
            |it| it.bad = true,
            |it| it.gone = true,
        ];
        let digests = [range(0, u64::MAX, sealed_replica(1, 2, 3, 4))];
        assert_eq!(report_pages(&[replica(1)], &digests)[0].matched, digests);
        for change in changes {
            let mut replicas = [replica(1)];
            change(&mut replicas[0]);
            assert_eq!(report_pages(&replicas, &digests)[0].replicas, replicas);
        }
    }

    #[test]
    fn disordered_digests_are_ignored() {
        for second in [range(0, 1, 0), range(6, 7, 0), range(9, 8, 0)] {
            assert_eq!(
                report_pages(&[], &[range(5, 6, 0), second]),
                report_pages(&[], &[])
            );
        }
    }

    #[test]
    fn pages_cover_every_id_once_and_list_what_does_not_match() {
        for seed in 0..30 {
            let mut rng = StdRng::seed_from_u64(seed);
            let (mut all, mut listed) = (Vec::new(), Vec::new());
            let (mut digests, mut matched) = (Vec::new(), Vec::new());
            for first in (0..seed).map(|index| index * 3000) {
                let count = rng.random_range(0..=6) * 500;
                let held = Vec::from_iter((first..first + count).map(replica));
                let mut digest = range(first, first + 2999, of_replicas(&held).unwrap());
                all.extend_from_slice(&held);
                if rng.random() {
                    matched.push(digest);
                    digests.push(digest);
                } else {
                    listed.extend(held);
                    digest.digest ^= 1;
                    digests.extend(rng.random_bool(0.5).then_some(digest));
                }
            }
            let pages = report_pages(&all, &digests);
            let mut next = Some(0);
            for page in &pages {
                assert_eq!(Some(page.first_chunk), next, "seed {seed}");
                next = page.last_chunk.checked_add(1);
                assert!(page.replicas.len() <= PAGE_REPLICAS_MAX);
                let ends = page
                    .matched
                    .iter()
                    .flat_map(|it| [it.first_chunk, it.last_chunk]);
                let mut ids = ends.chain(page.replicas.iter().map(|it| it.chunk));
                assert!(ids.all(|id| (page.first_chunk..=page.last_chunk).contains(&id)));
            }
            assert_eq!(next, None, "seed {seed}");
            assert!(pages.iter().flat_map(|it| &it.replicas).eq(&listed));
            assert!(pages.iter().flat_map(|it| &it.matched).eq(&matched));
        }
    }
}
