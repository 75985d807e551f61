//! Tests the write-behind state without a cluster or a kernel.
use cairn_protocol::ids::InodeId;
use std::collections::BTreeMap;

use cairn_client::Tenure;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::RenameMode;
use cairn_protocol::messages::query::{Listing, ListingEntry};

use super::batch::BATCH_MAX;
use super::namespace::LINKS_MAX;
use super::policy::{QUICK_RECALL, WORKED_IN_MAX};
use super::{Actor, Dirent, LocalChange, LocalCreate, NewInode, WriteBehind};
use crate::journal::format::Version;
use crate::journal::store::JournalStore;
use crate::journal::writer::JournalWriter;
use crate::ledger::{Decision, Fence, Ledger, Permit, Publication};

const CAPACITY: usize = 1 << 15;
const NAMES_MAX: usize = 4 * CAPACITY;
const SESSION: u64 = 7;
const TENURE: (Tenure, Option<u64>) = (
    Tenure {
        session: SESSION,
        round: 0,
    },
    Some(1),
);
const TOP: InodeId = InodeId(100);

fn permit() -> Permit {
    match Ledger::default().decide(Publication::NOTHING, std::iter::once, None) {
        Decision::Proceed(permit) => permit,
        other => panic!("{other:?}"),
    }
}

fn directory(inode: InodeId) -> Attributes {
    Attributes {
        inode: inode.0,
        kind: InodeKind::Directory as i32,
        mode: 0o755,
        nlink: 2,
        ..Attributes::default()
    }
}

/// Returns a state with one delegated directory that has these entries.
fn delegate(names: &[(&str, u64)]) -> WriteBehind {
    let write_behind = WriteBehind::new(CAPACITY);
    write_behind.set_actor(Some(Actor::default()));
    let names = names.iter().map(|&(name, inode)| {
        let kind = InodeKind::File as i32;
        (
            name.as_bytes().into(),
            Dirent {
                inode: InodeId(inode),
                kind,
            },
        )
    });
    assert!(write_behind.adopt(
        TENURE,
        (&directory(TOP), Default::default()),
        names.collect()
    ));
    write_behind.reserve(SESSION, 1000..2000);
    write_behind
}

fn make(write_behind: &WriteBehind, name: &str) -> InodeId {
    let new = NewInode {
        parent: TOP,
        name: name.as_bytes(),
        kind: InodeKind::File,
        mode: 0o644,
        umask: 0,
        rdev: 0,
        target: b"",
        replication: 3,
        opens: name.starts_with("open"),
    };
    match write_behind.make(permit(), &Default::default(), &new) {
        LocalCreate::Done(made, _) => InodeId(made.inode),
        other => panic!("{other:?}"),
    }
}

#[test]
fn names_are_counted_and_when_there_are_too_many_all_are_given_back() {
    let write_behind = delegate(&[("a", 1), ("b", 2), ("c", 3)]);
    let names = || write_behind.lock().names;
    make(&write_behind, "d");
    assert_eq!(names(), 4);
    let open = |_| false;
    let (a, b) = ((TOP, &b"a"[..]), (TOP, &b"b"[..]));
    let moved = write_behind.rename(
        permit(),
        Default::default(),
        a,
        b,
        RenameMode::Replace,
        open,
    );
    assert!(matches!(moved, LocalChange::Done(it, _) if it == InodeId(1)));
    assert!(
        matches!(write_behind.unlink(permit(), Default::default(), TOP, b"c", open), LocalChange::Done(it, _) if it == InodeId(3))
    );
    assert_eq!(names(), 2);
    let kind = InodeKind::File as i32;
    for _ in 0..2 {
        write_behind.note_name(
            TOP,
            b"e",
            Some(Dirent {
                inode: InodeId(5),
                kind,
            }),
        );
        assert_eq!(names(), 3);
    }
    write_behind.note_name(TOP, b"e", None);
    write_behind.note_name(TOP, b"e", None);
    assert_eq!(names(), 2);
    let mut total = names();
    for inode in (TOP.0 + 1..).map(InodeId) {
        assert!(write_behind.accepts_delegations());
        let many = (0..20_000_u32).map(|name| {
            let name = name.to_be_bytes().into();
            (
                name,
                Dirent {
                    inode: InodeId(9),
                    kind,
                },
            )
        });
        let many: BTreeMap<Box<[u8]>, Dirent> = many.collect();
        total += many.len();
        // Adopting a directory again does not count its names twice.
        assert!(write_behind.adopt(
            TENURE,
            (&directory(inode), Default::default()),
            many.clone()
        ));
        write_behind.forget_directory(inode);
        assert!(write_behind.adopt(
            TENURE,
            (&directory(inode), Default::default()),
            many.clone()
        ));
        assert!(write_behind.adopt(TENURE, (&directory(inode), Default::default()), many));
        assert_eq!(names(), total);
        if total > NAMES_MAX {
            break;
        }
    }
    assert!(!write_behind.accepts_delegations());
    assert!(!write_behind.end(SESSION), "operations are pending");
    flush(&write_behind);
    assert!(write_behind.end(SESSION));
    assert_eq!(names(), 0);
}

#[test]
fn directories_that_others_want_are_remembered_within_bounds() {
    let write_behind = WriteBehind::new(CAPACITY);
    for directory in 0..2 * WORKED_IN_MAX as u64 {
        write_behind.contend(InodeId(directory));
    }
    assert!(write_behind.lock().policy.contended.len() <= WORKED_IN_MAX);
}

#[test]
fn a_change_to_a_shared_inode_is_pending_until_it_is_flushed() {
    let write_behind = delegate(&[("a", 50)]);
    assert!(!write_behind.has_pending(InodeId(50)));
    assert!(
        matches!(write_behind.unlink(permit(), Default::default(), TOP, b"a", |_| false), LocalChange::Done(it, _) if it == InodeId(50))
    );
    assert!(write_behind.has_pending(InodeId(50)));
    flush(&write_behind);
    assert!(!write_behind.has_pending(InodeId(50)));
}

fn link(write_behind: &WriteBehind, inode: InodeId, parent: InodeId, name: &str) -> LocalCreate {
    write_behind.link(permit(), inode, parent, name.as_bytes())
}

#[test]
fn a_file_goes_with_its_last_name_however_it_loses_them() {
    let write_behind = delegate(&[]);
    let file = make(&write_behind, "a");
    let links = || write_behind.attributes(file).map(|it| it.nlink);
    for name in ["b", "c"] {
        assert!(matches!(
            link(&write_behind, file, TOP, name),
            LocalCreate::Done(..)
        ));
    }
    assert!(matches!(
        link(&write_behind, file, TOP, "c"),
        LocalCreate::Exists
    ));
    assert_eq!(links(), Some(3));
    assert!(
        matches!(write_behind.unlink(permit(), Default::default(), TOP, b"a", |_| false), LocalChange::Done(it, _) if it == file)
    );
    make(&write_behind, "other");
    let (from, to) = ((TOP, &b"other"[..]), (TOP, &b"b"[..]));
    write_behind.rename(
        permit(),
        Default::default(),
        from,
        to,
        RenameMode::Replace,
        |_| false,
    );
    assert_eq!(links(), Some(1));
    assert!(!write_behind.is_gone(file));
    assert!(
        matches!(write_behind.unlink(permit(), Default::default(), TOP, b"c", |_| false), LocalChange::Done(it, _) if it == file)
    );
    assert!(links().is_none() && write_behind.is_gone(file));
}

#[test]
fn links_that_could_be_refused_are_left_to_the_cluster() {
    let write_behind = delegate(&[("common", 50)]);
    let (file, other) = (make(&write_behind, "file"), make(&write_behind, "other"));
    let long = "x".repeat(256);
    let left = [
        (InodeId(50), TOP, "a"),
        (TOP, TOP, "a"),
        (file, InodeId(TOP.0 + 1), "a"),
        (file, other, "a"),
        (file, TOP, long.as_str()),
    ];
    for (inode, parent, name) in left {
        let made = link(&write_behind, inode, parent, name);
        assert!(matches!(made, LocalCreate::NotLocal), "{inode} in {parent}");
    }
    for count in 2..=LINKS_MAX {
        let made = link(&write_behind, file, TOP, &count.to_string());
        assert!(matches!(made, LocalCreate::Done(it, _) if it.nlink == count));
    }
    assert!(matches!(
        link(&write_behind, file, TOP, "a"),
        LocalCreate::NotLocal
    ));
}

#[test]
fn a_link_knows_where_the_other_names_are_by_then() {
    let write_behind = delegate(&[]);
    for inode in (TOP.0 + 1..TOP.0 + 4).map(InodeId) {
        assert!(write_behind.adopt(
            TENURE,
            (&directory(inode), Default::default()),
            BTreeMap::new()
        ));
    }
    let file = make(&write_behind, "a");
    let (from, to) = ((TOP, &b"a"[..]), (InodeId(TOP.0 + 1), &b"a"[..]));
    write_behind.rename(
        permit(),
        Default::default(),
        from,
        to,
        RenameMode::Replace,
        |_| false,
    );
    link(&write_behind, file, InodeId(TOP.0 + 2), "b");
    flush(&write_behind);
    link(&write_behind, file, InodeId(TOP.0 + 3), "c");
    assert_eq!(
        write_behind.take_batch()[0].sources,
        [InodeId(TOP.0 + 1), InodeId(TOP.0 + 2)]
    );
}

#[test]
fn an_append_that_is_uncommitted_at_a_return_is_abandoned() {
    let write_behind = delegate(&[]);
    let [committed, dirty] = ["committed", "dirty"].map(|name| make(&write_behind, name));
    for file in [committed, dirty] {
        assert_eq!(write_behind.begin_append(file), Some(0));
    }
    write_behind.request_return();
    assert_eq!(write_behind.begin_append(dirty), None);
    assert_eq!(write_behind.take_appended(), [committed, dirty].into());
    let ledger = Ledger::default();
    ledger.fence(dirty, Fence::NextCommit);
    assert_eq!(
        [committed, dirty, dirty].map(|it| ledger.check_commit(it).is_some()),
        [false, true, false]
    );
}

/// Completes the next batch, and returns its length.
fn flush(write_behind: &WriteBehind) -> usize {
    let batch = write_behind.take_batch();
    let length = batch.len();
    write_behind.complete(batch, &Ok(()), false);
    length
}

fn with_journal() -> (tempfile::TempDir, WriteBehind) {
    let (parent, write_behind) = (tempfile::tempdir().unwrap(), delegate(&[]));
    let store = JournalStore::create(parent.path()).unwrap();
    let writer = JournalWriter::new(
        store
            .create_journal(Version::V2, Default::default())
            .unwrap(),
    );
    writer.begin(SESSION, 1);
    write_behind.set_journal(writer);
    (parent, write_behind)
}

fn close(write_behind: &WriteBehind, inode: InodeId, length: usize) -> bool {
    let is_journaled = write_behind
        .add_content(inode, vec![1; length].into(), length as u64)
        .is_some();
    write_behind.end_hold(inode);
    is_journaled
}

#[tokio::test(start_paused = true)]
async fn content_leaves_with_its_creation_or_is_not_accepted() {
    let (_parent, log) = with_journal();
    for index in 0..BATCH_MAX - 2 {
        make(&log, &index.to_string());
    }
    let (first, second) = (make(&log, "open 1"), make(&log, "open 2"));
    assert!(close(&log, first, 1) && close(&log, second, 2));
    let slow = make(&log, "open 3");
    assert_eq!(flush(&log), BATCH_MAX - 2);
    let batch = log.take_batch();
    assert_eq!(
        Vec::from_iter(batch.iter().map(|it| it.entry.content_bytes())),
        [1, 2, 0, 0]
    );
    log.complete(batch, &Ok(()), false);
    assert_eq!(flush(&log), 0);
    tokio::time::sleep_until(log.group_deadline().unwrap()).await;
    assert_eq!(flush(&log), 1);
    assert!(
        !close(&log, slow, 3),
        "other clients may have seen it empty"
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_or_overdue_log_acknowledges_nothing_early() {
    let (_parent, log) = with_journal();
    let fits = |index: &u32| close(&log, make(&log, &format!("open {index}")), 4 << 20);
    assert_eq!((0..99).take_while(fits).count(), 16);
    flush(&log);
    let batch = log.take_batch();
    tokio::time::advance(std::time::Duration::from_secs(1)).await;
    assert!(!fits(&100));
    assert_eq!(log.authority(TOP, true), super::Authority::Busy);
    assert_eq!(log.authority(TOP, false), super::Authority::Local(TENURE.0));
    log.complete(batch, &Ok(()), false);
    assert!(fits(&101));
}

#[test]
fn a_stranded_mount_knows_only_what_is_pending() {
    let write_behind = delegate(&[("a", 1), ("c", 2), ("e", 3)]);
    let flushed = make(&write_behind, "flushed");
    write_behind.complete(write_behind.take_batch(), &Ok(()), false);
    let pending = make(&write_behind, "b");
    make(&write_behind, "z");
    let unlink = |name| write_behind.unlink(permit(), Default::default(), TOP, name, |_| false);
    assert!(matches!(unlink(b"c"), LocalChange::Done(..)));
    assert!(!write_behind.strand(SESSION, false) && write_behind.strand(SESSION, true));

    assert!(!write_behind.is_exclusive(flushed) && write_behind.is_exclusive(pending));
    assert!(!write_behind.is_delegated(TOP) && write_behind.directories(SESSION) == [TOP]);
    let page = |after: &str, names: &str, more| {
        let entry = |name: &str| ListingEntry {
            name: name.into(),
            ..ListingEntry::default()
        };
        let entries = names.split_whitespace().map(entry).collect();
        let mut page = Listing { entries, more };
        write_behind.overlay(TOP).apply(after.as_bytes(), &mut page);
        String::from_iter(page.entries.iter().map(|it| char::from(it.name[0])))
    };
    assert_eq!(page("", "a c", true), "ab");
    assert_eq!(page("b", "c d e", false), "dez");
    assert!(matches!(unlink(b"a"), LocalChange::Busy));
    assert!(matches!(unlink(b"z"), LocalChange::Done(..)));
    assert_eq!(page("e", "", false), "");

    write_behind.complete(write_behind.take_batch(), &Ok(()), false);
    assert!(!write_behind.is_exclusive(pending) && write_behind.find_pending(TOP, b"b").is_none());
}

#[test]
fn a_recalled_directory_is_released_early_only_if_nothing_concerns_it() {
    let write_behind = delegate(&[]);
    let file = make(&write_behind, "file");
    assert!(write_behind.note_recalls(&[TOP].into()) && write_behind.begin_return().is_some());
    assert_eq!(write_behind.release_unconcerned(|_| false), []);
    write_behind.complete(write_behind.take_batch(), &Ok(()), false);
    assert_eq!(write_behind.release_unconcerned(|it| it == file), []);
    assert_eq!(write_behind.release_unconcerned(|_| false), [file, TOP]);
    assert!(write_behind.is_stray(TOP) && !write_behind.is_exclusive(file));
}

/// Makes changes in the cluster until the mount wants the directory, and returns their number.
fn changes_until_request(write_behind: &WriteBehind, directory: InodeId) -> Option<u32> {
    (1..10_000).find(|_| write_behind.note_change_in(directory, directory))
}

#[tokio::test(start_paused = true)]
async fn each_quick_recall_doubles_the_changes_before_the_next_request() {
    let write_behind = delegate(&[]);
    let mut counts = Vec::new();
    for held in [0, 0, 0, 1, 0] {
        tokio::time::advance(QUICK_RECALL * held).await;
        for _ in 0..2 {
            assert!(write_behind.note_recalls(&[TOP].into()));
        }
        assert!(write_behind.end(SESSION));
        counts.extend(changes_until_request(&write_behind, TOP));
        assert!(write_behind.adopt(
            TENURE,
            (&directory(TOP), Default::default()),
            BTreeMap::new()
        ));
    }
    assert_eq!(counts, [32, 64, 128, 32, 64]);
    assert!(write_behind.end(SESSION));
    write_behind.back_off(TOP);
    assert_eq!(changes_until_request(&write_behind, TOP), Some(128));
}

#[tokio::test(start_paused = true)]
async fn a_large_directory_is_loaded_once_the_changes_made_alone_have_cost_as_much() {
    let write_behind = WriteBehind::new(100_000);
    write_behind.set_actor(Some(Actor::default()));
    assert!(write_behind.admit_names(TOP, 20_000));
    for _ in 0..2 {
        assert!(!write_behind.admit_names(TOP, 25_600));
        assert_eq!(changes_until_request(&write_behind, TOP), Some(50));
        assert!(write_behind.admit_names(TOP, 25_600));
        assert!(!write_behind.note_recalls(&[TOP].into()));
    }
    assert!(!write_behind.admit_names(TOP, 50_001));
    assert_eq!(changes_until_request(&write_behind, TOP), None);
}
