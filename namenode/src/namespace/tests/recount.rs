//! However many uses a chunk has, an entry does not go through them; what it cannot know it counts as live, until the leader has counted.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::operation::{ChunkGrant, CommitExtent, CommitPlace};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::cluster::{Cluster, piece};
use super::level_14::raise;
use super::world::GRACE_NS;
use crate::namespace::command::{CommandKind, Recount};
use crate::namespace::recount;

const LONG: u64 = 1000;
const CLONES: u64 = 2048;

/// A chunk that begins with a long file, the last byte of which another has cloned very often; behind it a file of ten bytes.
struct Crowded {
    cluster: Cluster,
    grant: ChunkGrant,
    long: InodeId,
    clones: InodeId,
    short: InodeId,
}

impl Crowded {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let grant = cluster.allocate(1, 0).unwrap();
        let [long, clones, short] = ["/long", "/clones", "/short"].map(|path| cluster.create(path));
        for (file, offset, length) in [(long, 0, LONG), (short, LONG, 10)] {
            let bytes = vec![piece(&grant, offset, 0, &vec![7; length as usize])];
            cluster.commit(1, file, bytes, CommitPlace::At).unwrap();
        }
        cluster
            .clone_range((long, LONG - 1), 1, (clones, 0))
            .unwrap();
        for count in (0..CLONES.ilog2()).map(|power| 1 << power) {
            cluster
                .clone_range((clones, 0), count, (clones, count))
                .unwrap();
        }
        Self {
            cluster,
            grant,
            long,
            clones,
            short,
        }
    }

    fn live_bytes(&self) -> u64 {
        self.cluster.check();
        self.cluster.chunk(self.grant.chunk).unwrap().live_bytes
    }

    /// What the leader would propose now.
    fn count(&self) -> Recount {
        let snapshot = self.cluster.world.store.snapshot();
        recount(&snapshot, ChunkId(self.grant.chunk))
            .unwrap()
            .unwrap()
    }

    fn propose(&mut self, recount: Recount) -> Option<ErrorCode> {
        ErrorCode::from_number(
            self.cluster
                .world
                .command(CommandKind::Recount(recount))
                .code,
        )
    }

    fn commit(&mut self, file: InodeId, offset_in_chunk: u64, length: usize) {
        let bytes: CommitExtent = piece(&self.grant, offset_in_chunk, 0, &vec![7; length]);
        self.cluster
            .commit(1, file, vec![bytes], CommitPlace::Append)
            .unwrap();
    }
}

#[test]
fn a_release_behind_thousands_of_clones_reads_none_of_them_and_is_counted_later() {
    let mut chunk = Crowded::new();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut perf = PerfContext::default();
    perf.reset();
    chunk.cluster.truncate(chunk.short, 0);
    let read = perf.metric(PerfMetric::IterReadBytes);
    set_perf_stats(PerfStatsLevel::Disable);
    assert!(read < 300, "{read} bytes were read");
    assert_eq!(chunk.live_bytes(), LONG + 10);
    let old = chunk.count();
    chunk.commit(chunk.short, LONG + 10, 5);
    assert_eq!(chunk.propose(old), Some(ErrorCode::PreconditionFailed));
    assert_eq!(chunk.propose(chunk.count()), None);
    assert_eq!(chunk.live_bytes(), LONG + 5);
}

#[test]
fn a_count_of_before_another_doubt_is_refused_also_after_a_recount() {
    let mut chunk = Crowded::new();
    chunk.cluster.truncate(chunk.short, 0);
    let old = chunk.count();
    assert_eq!(chunk.propose(old), None);
    // Bytes that were let go, and some that are in use, named again.
    chunk.commit(chunk.short, LONG - 2, 5);
    assert_eq!(chunk.live_bytes(), LONG + 5);
    assert_eq!(chunk.propose(old), Some(ErrorCode::PreconditionFailed));
    assert_eq!(chunk.propose(chunk.count()), None);
    assert_eq!(chunk.live_bytes(), LONG + 3);
}

#[test]
fn an_upper_bound_counts_although_the_chunk_keeps_losing_bytes() {
    let mut chunk = Crowded::new();
    raise(&mut chunk.cluster.world, cairn_protocol::level::V0_5);
    chunk
        .cluster
        .seal(1, chunk.grant.chunk, chunk.grant.epoch)
        .unwrap();
    chunk.cluster.truncate(chunk.long, 500);
    let bound = Recount {
        is_upper_bound: true,
        ..chunk.count()
    };
    chunk.cluster.truncate(chunk.long, 100);
    assert_eq!(
        chunk.propose(Recount {
            live_bytes: 0,
            ..bound
        }),
        Some(ErrorCode::PreconditionFailed)
    );
    assert_eq!((chunk.propose(bound), chunk.live_bytes()), (None, 511));
    assert_eq!(
        (chunk.propose(chunk.count()), chunk.live_bytes()),
        (None, 111)
    );
}

#[test]
fn an_overcounted_chunk_without_uses_goes_once_it_is_counted() {
    let mut chunk = Crowded::new();
    let id = chunk.grant.chunk;
    chunk.cluster.seal(1, id, chunk.grant.epoch).unwrap();
    for file in [chunk.short, chunk.long, chunk.clones] {
        chunk.cluster.truncate(file, 0);
    }
    chunk.cluster.sweep(4096);
    chunk.cluster.world.now_ns += 2 * GRACE_NS;
    assert_ne!(chunk.cluster.drop_chunk(id).code, 0);
    assert_eq!(chunk.propose(chunk.count()), None);
    assert_eq!(chunk.live_bytes(), 0);
    chunk.cluster.world.now_ns += 2 * GRACE_NS;
    assert_eq!(chunk.cluster.drop_chunk(id).code, 0);
    chunk.cluster.check();
}
