//! Commits that replace extents with a copy of their bytes.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{
    ChunkGrant, Commit, CommitExtent, CommitPlace, OperationKind,
};
use cairn_protocol::{ErrorCode, level};

use super::cluster::{Cluster, piece};
use super::world::user;
use crate::namespace::chunks::replica_set;
use crate::namespace::command::{
    AdvanceSynced, AllocateCompactionChunk, Command, CommandKind, MergeExtents, SealOpenChunk,
};
use crate::store::records::InodeRecord;
use crate::store::{self, AppliedState, Txn};

/// A file of 50 bytes: extents of 10 bytes at 0, 10, 20 and 40.
struct Fragmented {
    cluster: Cluster,
    grant: ChunkGrant,
    file: InodeId,
    version: u64,
}

impl Fragmented {
    fn at_level(level: u32) -> Self {
        let mut cluster = Cluster::new();
        let file = cluster.create("/file");
        let grant = cluster.allocate(1, 0).unwrap();
        let pieces = [0, 10, 20, 40].map(|at| piece(&grant, 2 * at, at, &[1; 10]));
        let written = cluster.commit(1, file, pieces.to_vec(), CommitPlace::At);
        let mut this = Self {
            version: written.unwrap().attributes.version,
            cluster,
            grant,
            file,
        };
        this.edit(|txn| txn.cluster_mut().feature_level = level);
        this
    }

    fn edit(&mut self, change: impl FnOnce(&mut Txn)) {
        let world = &self.cluster.world;
        let mut txn = world.store.begin();
        change(&mut txn);
        let applied = AppliedState {
            index: world.index,
            ..AppliedState::default()
        };
        txn.commit(applied).unwrap();
    }

    fn inode(&self) -> InodeRecord {
        let snapshot = self.cluster.world.store.snapshot();
        store::inode::get(&snapshot, self.file).unwrap().unwrap()
    }

    fn rewrite(&self, offset: u64, length: usize, synced: bool) -> OperationKind {
        let copy = piece(&self.grant, 1000, offset, &vec![1; length]);
        OperationKind::Commit(Commit {
            location: Location::inode(self.file),
            extents: vec![CommitExtent { synced, ..copy }],
            place: CommitPlace::Rewrite as i32,
            if_version: self.version,
            ..Commit::default()
        })
    }

    /// Has the leader merge these ranges into a new chunk of this length.
    fn merge(&mut self, ranges: &[u64], length: u64) -> Option<ErrorCode> {
        let allocate = AllocateCompactionChunk {
            replication: 3,
            datanodes: vec![1, 2, 3],
            ..AllocateCompactionChunk::default()
        };
        let chunk = self
            .cluster
            .world
            .command(CommandKind::AllocateCompactionChunk(allocate))
            .id;
        let set = replica_set(&self.cluster.chunk(chunk).unwrap());
        let world = &mut self.cluster.world;
        world.command(CommandKind::AdvanceSynced(AdvanceSynced {
            chunk,
            synced_length: length,
            confirmed_incarnations: set.into_iter().flat_map(<[u64; 2]>::from).collect(),
        }));
        world.command(CommandKind::SealOpenChunk(SealOpenChunk {
            chunk,
            epoch: 1,
        }));
        let outcome = world.command(CommandKind::MergeExtents(MergeExtents {
            inode: self.file.0,
            version: self.version,
            chunk,
            ranges: ranges.to_vec(),
        }));
        self.cluster.check();
        ErrorCode::from_number(outcome.code)
    }

    /// Returns the error code and message, and checks that the file is as it was.
    fn refusal(&mut self, uid: u32, rewrite: OperationKind) -> (ErrorCode, String) {
        let before = (self.inode(), self.cluster.extents(self.file));
        let outcome = self.cluster.world.outcome(&user(uid), rewrite);
        assert_eq!((self.inode(), self.cluster.extents(self.file)), before);
        self.cluster.check();
        let code = ErrorCode::from_number(outcome.code).unwrap();
        (code, outcome.message)
    }
}

#[test]
fn a_rewrite_changes_only_the_extents() {
    let mut it = Fragmented::at_level(level::DELEGATIONS);
    let before = it.inode();
    it.cluster.world.now_ns += 1_000_000_000;
    let changes = it.cluster.world.changes.len();
    it.cluster.change(1, it.rewrite(0, 30, true)).unwrap();
    assert_eq!(it.inode(), before);
    assert_eq!(it.cluster.world.changes.len(), changes);
    let (_, extents) = it.cluster.extents(it.file);
    let places = extents.iter().map(|it| (it.offset_in_chunk, it.length));
    assert_eq!(places.collect::<Vec<_>>(), [(1000, 30), (80, 10)]);
    it.cluster.check();
}

#[test]
fn a_rewrite_never_replaces_a_later_write() {
    let mut it = Fragmented::at_level(level::DELEGATIONS);
    let write = vec![piece(&it.grant, 500, 5, &[2])];
    let written = it.cluster.commit(1, it.file, write, CommitPlace::At);
    written.unwrap();
    let (code, _) = it.refusal(0, it.rewrite(0, 30, true));
    assert_eq!(code, ErrorCode::PreconditionFailed);
}

#[test]
fn a_rewrite_is_synced_and_covers_only_extents() {
    let mut it = Fragmented::at_level(level::DELEGATIONS);
    for (offset, length, synced, expected) in [
        (0, 30, false, ErrorCode::PreconditionFailed),
        (0, 31, true, ErrorCode::InvalidArgument),
        (40, 11, true, ErrorCode::InvalidArgument),
    ] {
        let (code, _) = it.refusal(0, it.rewrite(offset, length, synced));
        assert_eq!(code, expected, "{length} bytes at {offset}");
    }
}

#[test]
fn a_rewrite_needs_write_permission_and_spares_set_id_files() {
    let mut it = Fragmented::at_level(level::DELEGATIONS);
    for (mode, expected) in [
        (0o644, ErrorCode::PermissionDenied),
        (0o4777, ErrorCode::NotPermitted),
    ] {
        let (file, inode) = (it.file, InodeRecord { mode, ..it.inode() });
        it.edit(|txn| store::inode::put_unnoticed(txn, file, &inode));
        assert_eq!(it.refusal(7, it.rewrite(0, 30, true)).0, expected);
    }
}

#[test]
fn below_its_level_a_rewrite_fails_as_in_older_software() {
    let mut it = Fragmented::at_level(level::BACKUP);
    let (code, message) = it.refusal(0, it.rewrite(0, 30, true));
    assert_eq!(code, ErrorCode::InvalidArgument);
    assert_eq!(message, "unknown place 2 of a commit");
}

#[test]
fn a_merge_changes_only_the_extents_and_keeps_their_checksum() {
    let mut it = Fragmented::at_level(level::V0_5);
    let (before, changes) = (it.inode(), it.cluster.world.changes.len());
    assert_eq!(it.merge(&[0, 30, 40, 50], 40), None);
    assert_eq!(
        (it.inode(), it.cluster.world.changes.len()),
        (before, changes)
    );
    let (_, extents) = it.cluster.extents(it.file);
    let places = extents
        .iter()
        .map(|it| (it.offset_in_file, it.offset_in_chunk, it.length));
    assert_eq!(places.collect::<Vec<_>>(), [(0, 0, 30), (40, 30, 10)]);
    assert_eq!(
        extents[0].crc32c,
        Some(cairn_protocol::checksum::crc32c(&[1; 30]))
    );
    assert_eq!(it.cluster.chunk(it.grant.chunk).unwrap().live_bytes, 0);
}

#[test]
fn a_merge_needs_whole_extents_a_whole_copy_and_the_same_version() {
    let mut it = Fragmented::at_level(level::V0_5);
    let (before, refused) = (
        it.cluster.extents(it.file),
        Some(ErrorCode::PreconditionFailed),
    );
    for (ranges, length) in [
        (&[0, 50][..], 50),
        (&[5, 30], 25),
        (&[0, 25], 25),
        (&[0, 30, 40, 50], 39),
    ] {
        assert_eq!(it.merge(ranges, length), refused, "{ranges:?}");
        assert_eq!(it.cluster.extents(it.file), before);
    }
    let write = vec![piece(&it.grant, 500, 0, &[2; 10])];
    it.cluster
        .commit(1, it.file, write, CommitPlace::At)
        .unwrap();
    assert_eq!(it.merge(&[0, 30], 30), refused);
    let mut old = Fragmented::at_level(level::V0_4);
    assert_eq!(old.merge(&[0, 30], 30), Some(ErrorCode::NotSupported));
}

#[test]
fn the_bytes_of_a_merge_are_locked() {
    let merge = Command::from(CommandKind::MergeExtents(MergeExtents {
        inode: 1,
        version: 2,
        chunk: 3,
        ranges: vec![4, 5],
    }));
    assert_eq!(
        prost::Message::encode_to_vec(&merge),
        [178, 31, 10, 8, 1, 16, 2, 24, 3, 34, 2, 4, 5]
    );
}
