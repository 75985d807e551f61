//! The rules of feature level 3: shared delegations, and exclusive ones that cover files.

use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::lock::{DELEGATION_LOCK_OWNER, LockMode, SetLock, TestLock};
use cairn_protocol::messages::operation::{
    ClaimInode, CloneRange, Commit, Delegate, Link, NoteReads, OperationKind as Op, OutcomeKind,
    Precondition, ReadNote, ReleaseInode, Rename, Rmdir, SetAttributes, SetXattr, Share, Shared,
    Step, Transaction, Truncate, Unlink, WriteBehind,
};
use cairn_protocol::messages::query::{Extents, List, ListXattrs, QueryKind, QueryResult, Stat};
use cairn_protocol::{ErrorCode, level};

use super::world::{World, create, mkdir, user};
use crate::namespace::command::{
    CommandKind, EndDelegations, ExpireSession, Outcome, RaiseLevel, RecallDelegation, RevokeShared,
};
use crate::namespace::invariants::check_all;
use crate::namespace::{Interest, Onlooker};

const SECOND_NS: u64 = 1_000_000_000;
const DELEGATED: u32 = ErrorCode::Delegated as u32;

/// Two sessions, and `/d` with `file`, `linked` (also `/e/linked`) and the empty directory `sub`.
struct Fixture {
    world: World,
    a: u64,
    b: u64,
    d: u64,
    e: u64,
    sub: u64,
    file: u64,
    linked: u64,
}

impl Fixture {
    fn at_level(level: u32) -> Self {
        let mut world = World::new();
        world.command(CommandKind::RaiseLevel(RaiseLevel { level }));
        let mut make = |operation| world.change(&user(1), operation).unwrap().attributes.inode;
        let [d, e, sub] = ["/d", "/e", "/d/sub"].map(|path| make(mkdir(path, 0o755)));
        let [file, linked, _] =
            ["/d/file", "/e/linked", "/e/other"].map(|path| make(Op::Create(create(path))));
        make(link(at(linked), "/d/linked"));
        let (a, b) = (world.session, world.open_session(2));
        Self {
            world,
            a,
            b,
            d,
            e,
            sub,
            file,
            linked,
        }
    }

    fn new() -> Self {
        Self::at_level(level::DELEGATIONS)
    }

    fn send(&mut self, session: u64, operation: Op) -> Outcome {
        self.world.session = session;
        let outcome = self.world.outcome(&user(1), operation);
        assert_eq!(check_all(&self.world.store.snapshot()).unwrap(), []);
        outcome
    }

    fn share(&mut self, session: u64, share: Share) -> Shared {
        shared(self.send(session, Op::Share(share)))
    }

    fn take(&mut self, session: u64, directories: &[u64]) -> Vec<u64> {
        self.share(session, take(directories)).granted
    }

    /// The directory for whose recall the operation must wait; `None` if it succeeds.
    fn blocker(&mut self, session: u64, operation: Op) -> Option<u64> {
        let outcome = self.send(session, operation);
        assert!([0, DELEGATED].contains(&outcome.code), "{outcome:?}");
        (outcome.code == DELEGATED).then_some(outcome.id)
    }

    fn recall(&mut self, directory: u64) -> Outcome {
        let recall = RecallDelegation { directory };
        self.world.command(CommandKind::RecallDelegation(recall))
    }

    fn revoke(&mut self, directory: u64, granted_before: u64) -> u32 {
        let revoke = RevokeShared {
            directory,
            granted_before,
        };
        self.world.command(CommandKind::RevokeShared(revoke)).code
    }

    fn query(&self, session: u64, query: &QueryKind) -> Result<QueryResult, ErrorCode> {
        self.world.query(&Caller { session, ..user(1) }, query)
    }

    /// Whether the lock on `file` is granted.
    fn lock(&mut self, session: u64, owner: u64) -> bool {
        let outcome = self.send(session, Op::SetLock(write_lock(self.file, owner)));
        match outcome.value.unwrap().kind.unwrap() {
            OutcomeKind::Lock(lock) => lock.conflict.is_none(),
            other => panic!("{other:?}"),
        }
    }
}

fn shared(outcome: Outcome) -> Shared {
    match outcome.value.unwrap().kind.unwrap() {
        OutcomeKind::Shared(shared) => shared,
        other => panic!("{other:?}"),
    }
}

fn at(inode: u64) -> Location {
    Location::inode(InodeId(inode))
}

fn take(directories: &[u64]) -> Share {
    Share {
        take: directories.to_vec(),
        ..Share::default()
    }
}

fn delegate(directory: u64) -> Op {
    Op::Delegate(Delegate {
        take: vec![directory],
        give_back: Vec::new(),
    })
}

fn link(source: Location, path: &str) -> Op {
    Op::Link(Link {
        source,
        location: Location::path(path),
        ..Link::default()
    })
}

fn rename(source: &str, target: &str) -> Op {
    let (source, target) = (Location::path(source), Location::path(target));
    Op::Rename(Rename {
        source,
        target,
        ..Rename::default()
    })
}

fn chmod(inode: u64, mode: u32) -> Op {
    Op::SetAttributes(SetAttributes {
        location: at(inode),
        mode: Some(mode),
        ..SetAttributes::default()
    })
}

fn truncate(inode: u64) -> Op {
    Op::Truncate(Truncate {
        location: at(inode),
        size: 7,
        ..Truncate::default()
    })
}

fn set_xattr(inode: u64) -> Op {
    Op::SetXattr(SetXattr {
        location: at(inode),
        name: b"user.a".to_vec(),
        ..SetXattr::default()
    })
}

fn transaction(operations: Vec<Op>) -> Op {
    let operations = operations.into_iter().map(Into::into).collect();
    Op::Transaction(Transaction {
        operations,
        ..Transaction::default()
    })
}

fn write_lock(inode: u64, owner: u64) -> SetLock {
    SetLock {
        inode,
        owner,
        mode: LockMode::Write as i32,
        ..SetLock::default()
    }
}

fn note_read(fixture: &mut Fixture) -> Op {
    let before_ns = fixture.world.now_ns;
    fixture.world.now_ns += SECOND_NS;
    let reads = vec![ReadNote {
        inode: fixture.file,
        before_ns,
        atime_ns: before_ns + 1,
    }];
    Op::NoteReads(NoteReads { reads })
}

#[test]
fn shared_delegations_need_level_3_even_where_they_are_nested() {
    let mut it = Fixture::at_level(level::BACKUP);
    let share = Op::Share(take(&[it.d]));
    let refused = ErrorCode::NotSupported as u32;
    assert_eq!(it.send(it.a, share.clone()).code, refused);
    assert_eq!(it.revoke(it.d, 1), refused);
    for operation in [share.clone(), transaction(vec![share])] {
        let command = CommandKind::Client(it.world.next(&user(1), operation));
        assert_eq!(command.level(), level::DELEGATIONS);
    }
}

#[test]
fn a_grant_skips_what_it_cannot_give_and_stays_out_of_the_feed() {
    let mut it = Fixture::new();
    it.send(it.a, chmod(it.sub, 0o300));
    it.send(it.a, delegate(it.e));
    it.world.changes.clear();
    let all = [it.d, it.e, it.sub, it.file, 999];
    assert_eq!(it.take(it.a, &all), [it.d]);
    assert_eq!(it.take(it.a, &all), [it.d]);
    assert_eq!(it.take(it.b, &all), [it.d]);
    assert_eq!(it.world.changes, []);
    it.world.no_growth = true;
    assert!(it.take(it.b, &[InodeId::ROOT.0]).is_empty());
    let too_many = it.send(it.a, Op::Share(take(&[it.d; 1025])));
    assert_eq!(too_many.code, ErrorCode::InvalidArgument as u32);
}

#[test]
fn a_directory_without_a_handle_is_granted_only_if_the_caller_can_reach_it() {
    let mut it = Fixture::new();
    let request = |it: &mut Fixture| {
        it.world.session = it.b;
        let mut command = it.world.next(&user(2), Op::Share(take(&[it.sub, it.e])));
        command.unproved = vec![it.sub];
        shared(it.world.command(CommandKind::Client(command))).granted
    };
    assert_eq!(request(&mut it), [it.sub, it.e]);
    it.send(it.a, chmod(it.d, 0o700));
    assert_eq!(request(&mut it), [it.e]);
    it.send(it.a, chmod(it.d, 0o755));
    it.send(it.a, delegate(it.d));
    assert_eq!(request(&mut it), [it.e]);
}

#[test]
fn a_directory_has_at_most_64_holders_and_stale_ones_make_room() {
    let mut it = Fixture::new();
    assert_eq!(it.take(it.a, &[it.d]), [it.d]);
    for nonce in 10..73 {
        let session = it.world.open_session(nonce);
        assert_eq!(it.take(session, &[it.d]), [it.d]);
    }
    assert!(it.take(it.b, &[it.d]).is_empty());
    it.share(
        it.a,
        Share {
            give_back_all: true,
            ..Share::default()
        },
    );
    assert_eq!(it.take(it.b, &[it.d]), [it.d]);
}

#[test]
fn every_change_to_a_shared_directory_recalls_it_unless_the_holder_makes_it() {
    let changes: [fn(&Fixture) -> Op; 13] = [
        |_| Op::Create(create("/d/new")),
        |_| {
            Op::Unlink(Unlink {
                location: Location::path("/d/linked"),
            })
        },
        |_| rename("/d/file", "/e/file"),
        |_| rename("/e/other", "/d/file"),
        |_| rename("/d", "/moved"),
        |it| chmod(it.d, 0o700),
        |it| set_xattr(it.d),
        |it| chmod(it.file, 0o600),
        |it| set_xattr(it.file),
        |it| truncate(it.file),
        |it| link(at(it.file), "/e/second"),
        |it| transaction(vec![truncate(it.linked), truncate(it.file)]),
        |it| delegate(it.d),
    ];
    for change in changes {
        let mut it = Fixture::new();
        it.take(it.a, &[it.d]);
        it.world.changes.clear();
        let change = change(&it);
        assert_eq!(it.blocker(it.b, change.clone()), Some(it.d), "{change:?}");
        assert_eq!(it.world.changes, []);
        assert_eq!(it.blocker(it.a, change.clone()), None, "{change:?}");
    }
}

#[test]
fn removing_or_replacing_a_shared_directory_recalls_it() {
    let mut it = Fixture::new();
    it.take(it.a, &[it.sub]);
    let rmdir = Op::Rmdir(Rmdir {
        location: Location::path("/d/sub"),
    });
    for change in [rmdir, rename("/e", "/d/sub")] {
        assert_eq!(it.blocker(it.b, change), Some(it.sub));
    }
}

#[test]
fn reads_failures_and_changes_to_what_is_not_covered_recall_nothing() {
    let mut it = Fixture::new();
    it.take(it.a, &[it.d]);
    let harmless = [
        note_read(&mut it),
        truncate(it.linked),
        Op::Unlink(Unlink {
            location: Location::path("/e/linked"),
        }),
        truncate(it.linked),
        Op::Create(create("/d/sub/new")),
        chmod(it.sub, 0o700),
        Op::SetLock(write_lock(it.file, 1)),
    ];
    for operation in harmless {
        assert_eq!(it.blocker(it.b, operation.clone()), None, "{operation:?}");
    }
    let failed = it.send(it.b, Op::Create(create("/d/file")));
    assert_eq!(failed.code, ErrorCode::AlreadyExists as u32);
    let list = List {
        location: at(it.d),
        attributes: true,
        ..List::default()
    };
    let Ok(QueryResult::Listing(listing)) = it.query(it.b, &QueryKind::List(list)) else {
        panic!("no listing");
    };
    let covered = listing.entries.iter().map(|entry| entry.covered);
    assert_eq!(Vec::from_iter(covered), [true, false, false]);
}

#[test]
fn a_holder_stands_until_it_returns_the_directory_or_its_round_or_session_ends() {
    let ends: [fn(&mut Fixture); 3] = [
        |it| {
            drop(it.share(
                it.a,
                Share {
                    give_back: vec![it.d],
                    ..Share::default()
                },
            ))
        },
        |it| {
            assert_eq!(
                it.share(
                    it.a,
                    Share {
                        give_back_all: true,
                        ..Share::default()
                    }
                )
                .round,
                1
            )
        },
        |it| {
            drop(
                it.world
                    .command(CommandKind::ExpireSession(ExpireSession { session: it.a })),
            )
        },
    ];
    for end in ends {
        let mut it = Fixture::new();
        it.take(it.a, &[it.d]);
        let silent = EndDelegations { session: it.a };
        it.world.command(CommandKind::EndDelegations(silent));
        assert_eq!(it.blocker(it.b, truncate(it.file)), Some(it.d));
        end(&mut it);
        assert_eq!(it.blocker(it.b, truncate(it.file)), None);
    }
}

#[test]
fn a_recall_reaches_its_holders_and_suspends_grants_for_30_seconds() {
    let mut it = Fixture::new();
    it.take(it.a, &[it.d]);
    it.recall(it.d);
    let snapshot = it.world.store.snapshot();
    let recalls_of = |session| {
        let interest = Interest {
            recalls_of: Some(SessionId(session)),
            below: Some(InodeId(it.e)),
            ..Interest::default()
        };
        let stranger = user(9);
        let mut onlooker = Onlooker::new(&snapshot, &stranger, &interest);
        let sets = onlooker.see(it.world.changes.iter()).unwrap().into_iter();
        Vec::from_iter(sets.map(|set| (set.changes[0].inode, set.recalled)))
    };
    assert_eq!(recalls_of(it.a), [(it.d, vec![it.a])]);
    assert_eq!(recalls_of(it.b), []);
    drop(snapshot);
    it.world.now_ns += 29 * SECOND_NS;
    assert!(it.take(it.b, &[it.d]).is_empty());
    it.world.now_ns += SECOND_NS;
    assert_eq!(it.take(it.b, &[it.d]), [it.d]);
}

#[test]
fn a_revocation_ends_the_round_of_the_recalled_holders_only() {
    let mut it = Fixture::new();
    let (punctual, late) = (it.world.open_session(3), it.world.open_session(4));
    it.take(it.a, &[it.d, it.e]);
    it.take(punctual, &[it.d]);
    let granted_before = it.recall(it.d).id;
    it.share(
        punctual,
        Share {
            give_back: vec![it.d],
            ..Share::default()
        },
    );
    it.world.now_ns += 30 * SECOND_NS;
    it.take(late, &[it.d]);
    for _ in 0..2 {
        assert_eq!(it.revoke(it.d, granted_before), 0);
    }
    let rounds = [it.a, punctual, late].map(|session| it.share(session, Share::default()).round);
    assert_eq!(rounds, [1, 0, 0]);
    assert_eq!(it.blocker(it.b, chmod(it.e, 0o700)), None);
    assert_eq!(it.blocker(it.b, chmod(it.d, 0o700)), Some(it.d));
}

#[test]
fn from_level_3_on_an_exclusive_delegation_covers_files_that_are_named_by_inode() {
    for level in [level::BACKUP, level::DELEGATIONS] {
        let mut it = Fixture::at_level(level);
        it.send(it.a, delegate(it.d));
        let is_covered = level == level::DELEGATIONS;
        let (location, lock) = (at(it.file), write_lock(it.file, 1));
        for query in [
            QueryKind::Stat(Stat {
                location: location.clone(),
                follow: false,
            }),
            QueryKind::Extents(Extents {
                location: location.clone(),
                ..Extents::default()
            }),
            QueryKind::ListXattrs(ListXattrs {
                location: location.clone(),
                follow: false,
            }),
            QueryKind::TestLock(TestLock { session: 0, lock }),
        ] {
            let expected = is_covered.then_some(ErrorCode::Delegated);
            assert_eq!(it.query(it.b, &query).err(), expected, "{query:?}");
            assert_eq!(it.query(it.a, &query).err(), None, "{query:?}");
        }
        let precondition = Precondition {
            location: location.clone(),
            ..Precondition::default()
        };
        let operations = |name| {
            [
                Op::Commit(Commit {
                    location: location.clone(),
                    ..Commit::default()
                }),
                truncate(it.file),
                chmod(it.file, 0o600),
                set_xattr(it.file),
                Op::SetLock(lock),
                Op::CloneRange(CloneRange {
                    source: location.clone(),
                    target: at(it.linked),
                    ..CloneRange::default()
                }),
                Op::Transaction(Transaction {
                    preconditions: vec![precondition.clone()],
                    operations: Vec::new(),
                }),
                link(location.clone(), name),
            ]
        };
        let (of_other, of_holder) = (operations("/e/b"), operations("/e/a"));
        for operation in of_other {
            let is_blocked = it.send(it.b, operation.clone()).code == DELEGATED;
            assert_eq!(is_blocked, is_covered, "{operation:?}");
        }
        for operation in of_holder {
            assert_ne!(it.send(it.a, operation).code, DELEGATED);
        }
    }
}

#[test]
fn claims_access_times_unlocks_and_files_with_other_names_are_not_covered() {
    let mut it = Fixture::new();
    it.send(it.a, delegate(it.d));
    let unlock = SetLock {
        inode: it.file,
        ..SetLock::default()
    };
    for operation in [
        Op::ClaimInode(ClaimInode { inode: it.file }),
        Op::ReleaseInode(ReleaseInode { inode: it.file }),
        note_read(&mut it),
        Op::SetLock(unlock),
        truncate(it.linked),
    ] {
        assert_eq!(it.blocker(it.b, operation.clone()), None, "{operation:?}");
    }
}

#[test]
fn from_level_3_on_the_delegation_lock_owner_conflicts_only_with_other_sessions() {
    for level in [level::BACKUP, level::DELEGATIONS] {
        for (first, second) in [(DELEGATION_LOCK_OWNER, 1), (1, DELEGATION_LOCK_OWNER)] {
            let mut it = Fixture::at_level(level);
            assert!(it.lock(it.a, first));
            assert!(!it.lock(it.b, first) && !it.lock(it.b, second));
            assert_eq!(it.lock(it.a, second), level == level::DELEGATIONS);
            assert!(!it.lock(it.a, 2));
        }
    }
}

#[test]
fn a_late_change_of_attributes_does_not_undo_another_clients() {
    for is_changed_meanwhile in [false, true] {
        let mut fixture = Fixture::new();
        let (a, b, file) = (fixture.a, fixture.b, fixture.file);
        let chmod = |mode| {
            Op::SetAttributes(SetAttributes {
                location: at(file),
                mode: Some(mode),
                ..SetAttributes::default()
            })
        };
        let step = Step {
            operation: chmod(0o644).into(),
            at_ns: fixture.world.now_ns,
            ..Step::default()
        };
        fixture.world.now_ns += SECOND_NS;
        fixture
            .world
            .command(CommandKind::EndDelegations(EndDelegations { session: a }));
        fixture.world.now_ns += SECOND_NS;
        if is_changed_meanwhile {
            assert_eq!(fixture.send(b, chmod(0o600)).code, 0);
        }
        let late = fixture.send(a, Op::WriteBehind(WriteBehind { steps: vec![step] }));
        let expected = if is_changed_meanwhile {
            ErrorCode::PreconditionFailed as u32
        } else {
            0
        };
        assert_eq!(late.code, expected);
    }
}
