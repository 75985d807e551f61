//! The tails of files, in the races that the leader's syncs cannot exclude, and their formats.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::{ChunkGrant, CommitPlace};
use cairn_protocol::{ErrorCode, level};
use prost::Message;

use super::cluster::{Cluster, piece};
use super::level_14::raise;
use crate::namespace::chunks::replica_set;
use crate::namespace::command::{
    AdvanceSynced, Command, CommandKind, DeclareLost, SettleTail, ShortenFile,
};
use crate::store::tail::{self, Shortening, Tail, TailCommit};
use crate::store::{Pair, inode};

/// A file whose appends all go into one chunk.
struct Log {
    cluster: Cluster,
    file: InodeId,
    grant: ChunkGrant,
}

impl Log {
    fn new(appends: &[usize]) -> Self {
        let mut cluster = Cluster::new();
        raise(&mut cluster.world, level::V0_5);
        let (file, grant) = (cluster.create("/log"), cluster.allocate(1, 0).unwrap());
        let mut log = Self {
            cluster,
            file,
            grant,
        };
        appends.iter().for_each(|length| log.append(*length));
        log
    }

    fn append(&mut self, length: usize) {
        let at = self.cluster.chunk(self.grant.chunk).unwrap().length;
        let extents = vec![piece(&self.grant, at, 0, &vec![7; length])];
        self.cluster
            .commit(1, self.file, extents, CommitPlace::Append)
            .unwrap();
    }

    /// Writes five bytes through another chunk.
    fn write(&mut self, file: InodeId, offset: u64, place: CommitPlace) -> Option<ErrorCode> {
        let extents = vec![piece(
            &self.cluster.allocate(1, 0).unwrap(),
            0,
            offset,
            b"other",
        )];
        self.cluster.commit(1, file, extents, place).err()
    }

    fn replicas(&self) -> Vec<u64> {
        let set = replica_set(&self.cluster.chunk(self.grant.chunk).unwrap());
        set.into_iter().flat_map(<[u64; 2]>::from).collect()
    }

    /// Returns the file's size after the chunk has lost all but `held_length` bytes.
    fn lose(&mut self, held_length: u64) -> u64 {
        let (chunk, epoch, decided_on) = (self.grant.chunk, self.grant.epoch, self.replicas());
        self.cluster.seal(1, chunk, epoch).unwrap();
        let (world, inode) = (&mut self.cluster.world, self.file.0);
        let lost = DeclareLost {
            chunk,
            epoch,
            held_length,
            decided_on,
        };
        assert_eq!(world.command(CommandKind::DeclareLost(lost)).code, 0);
        world.command(CommandKind::ShortenFile(ShortenFile {
            inode,
            path: Vec::new(),
        }));
        self.cluster.check();
        self.cluster.extents(self.file).0
    }
}

#[test]
fn a_file_is_cut_at_the_start_of_its_first_damaged_append() {
    for (held, size) in [(0, 0), (9, 0), (10, 10), (29, 10), (30, 30), (59, 30)] {
        assert_eq!(
            Log::new(&[10, 20, 30]).lose(held),
            size,
            "{held} bytes held"
        );
    }
    let mut log = Log::new(&[10, 20]);
    log.cluster.truncate(log.file, 5);
    log.append(30);
    assert_eq!(log.lose(40), 5, "the append at 10 no longer counts");
}

#[test]
fn a_loss_below_the_synced_length_shortens_nothing() {
    for (held, size) in [(29, 60), (30, 30)] {
        let mut log = Log::new(&[10, 20, 30]);
        let synced = AdvanceSynced {
            chunk: log.grant.chunk,
            synced_length: 30,
            confirmed_incarnations: log.replicas(),
        };
        log.cluster
            .world
            .command(CommandKind::AdvanceSynced(synced));
        assert_eq!(log.lose(held), size);
    }
}

#[test]
fn a_shortening_undoes_nothing_but_appends() {
    for (offset, size) in [(5, 10), (6, 30), (30, 35)] {
        let mut log = Log::new(&[10, 20]);
        assert_eq!(log.write(log.file, offset, CommitPlace::At), None);
        assert_eq!(log.lose(15), size, "after a write at {offset}");
    }
    let mut log = Log::new(&[10, 20]);
    log.cluster.truncate(log.file, 99);
    assert_eq!(log.lose(15), 99);
    let mut log = Log::new(&[10, 20]);
    let source = log.cluster.create("/source");
    assert_eq!(log.write(source, 0, CommitPlace::At), None);
    log.cluster
        .concat(log.file, &["/source".to_owned()])
        .unwrap();
    assert_eq!(log.lose(15), 35);
}

#[test]
fn an_older_session_cannot_continue_behind_the_lost_bytes() {
    let mut log = Log::new(&[10, 20]);
    assert_eq!(log.lose(15), 10);
    let refused = Some(ErrorCode::PreconditionFailed);
    for (offset, result) in [(30, refused), (35, refused), (10, None), (30, refused)] {
        assert_eq!(log.write(log.file, offset, CommitPlace::At), result);
    }
    assert_eq!(log.write(log.file, 0, CommitPlace::Append), None);
}

#[test]
fn settling_takes_steps_and_keeps_the_later_appends() {
    let mut log = Log::new(&[1; 1030]);
    let file = inode::get(&log.cluster.world.store.snapshot(), log.file);
    let settle = SettleTail {
        inode: log.file.0,
        version: file.unwrap().unwrap().version,
    };
    log.append(5);
    let world = &mut log.cluster.world;
    let steps = [(); 2].map(|()| world.command(CommandKind::SettleTail(settle)).more);
    assert_eq!(steps, [true, false]);
    let rows = tail::commits(&world.store.snapshot(), log.file, 0, 9).unwrap();
    assert_eq!(
        rows,
        [(
            settle.version,
            TailCommit {
                start: 1030,
                end: 1035
            }
        )]
    );
    assert_eq!(log.lose(1029), 1035);
}

#[test]
fn the_formats_are_as_documented() {
    let fields = [1_u64, 2].map(u64::to_be_bytes).concat();
    assert_eq!(
        tail::COMMITS.encode(Pair(InodeId(1), 2)),
        [&[0x15], &fields[..]].concat()
    );
    assert_eq!(
        tail::SHORTENED.encode(Pair(1, InodeId(2))),
        [&[0x16], &fields[..]].concat()
    );
    let numbers = [8, 1, 16, 2, 24, 3, 32, 4, 40, 5, 48, 6];
    assert_eq!(
        TailCommit { start: 1, end: 2 }.encode_to_vec(),
        numbers[..4]
    );
    assert_eq!(
        Tail {
            start: 1,
            version: 2,
            floor: 3
        }
        .encode_to_vec(),
        numbers[..6]
    );
    let cut = Shortening {
        version: 1,
        size: 2,
        lost_bytes: 3,
        time_ms: 4,
        next_session: 5,
        lease_holder: 6,
    };
    assert_eq!(cut.encode_to_vec(), numbers);
    let settle = Command::from(CommandKind::SettleTail(SettleTail {
        inode: 1,
        version: 2,
    }));
    assert_eq!(settle.encode_to_vec(), [162, 31, 4, 8, 1, 16, 2]);
    let shorten = Command::from(CommandKind::ShortenFile(ShortenFile {
        inode: 1,
        path: vec![2],
    }));
    assert_eq!(shorten.encode_to_vec(), [170, 31, 5, 8, 1, 18, 1, 2]);
}
