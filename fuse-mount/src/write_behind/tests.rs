//! Tests the write-behind state without a cluster or a kernel.
use cairn_protocol::ids::InodeId;
use std::collections::BTreeMap;

use cairn_client::{Error, Subject, Tenure};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{Commit, RenameMode};
use tokio::sync::oneshot::Receiver;

use super::namespace::LINKS_MAX;
use super::policy::WORKED_IN_MAX;
use super::{Actor, Dirent, FlushError, LocalChange, LocalCreate, NewInode, WriteBehind};

const CAPACITY: usize = 1 << 15;
const NAMES_MAX: usize = 4 * CAPACITY;
const SESSION: u64 = 7;
const TENURE: Tenure = Tenure {
    session: SESSION,
    round: 0,
};
const TOP: InodeId = InodeId(100);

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
    assert!(write_behind.adopt(TENURE, &directory(TOP), names.collect()));
    write_behind.reserve(SESSION, 1000..2000);
    write_behind
}

fn make(write_behind: &WriteBehind, name: &str) -> InodeId {
    let new = NewInode {
        parent: TOP,
        name: name.as_bytes(),
        kind: InodeKind::File,
        mode: 0o644,
        rdev: 0,
        target: b"",
        replication: 3,
        is_covered: true,
    };
    match write_behind.make(&Default::default(), &new) {
        LocalCreate::Done(made) => InodeId(made.inode),
        other => panic!("{other:?}"),
    }
}

fn commit(write_behind: &WriteBehind, inode: InodeId) -> Receiver<Result<(), FlushError>> {
    let commit = Commit {
        location: Location {
            inode: inode.0,
            path: Vec::new(),
        },
        ..Commit::default()
    };
    write_behind.commit(commit).expect("an own one").0
}

#[test]
fn whoever_committed_hears_whether_that_was_sent_before_the_session_ended() {
    let write_behind = delegate(&[]);
    let file = make(&write_behind, "file");
    let mut sent = commit(&write_behind, file);
    let batch = write_behind.take_batch().expect("two steps");
    let mut waits = commit(&write_behind, file);
    let (lost, names) = write_behind.end(SESSION).unwrap();
    assert_eq!(lost, 3);
    assert_eq!(names, format!("write to inode {file}"));
    assert!(matches!(waits.try_recv(), Ok(Err(FlushError::NotSent))));
    assert!(sent.try_recv().is_err(), "it is still on its way");
    write_behind.lost(batch, Some(42));
    let unknown = sent.try_recv();
    assert!(matches!(
        unknown,
        Ok(Err(FlushError::Unknown { after: 42 }))
    ));
    assert!(write_behind.commit_to_gone(file, 0).is_none());
}

#[test]
fn a_session_that_ends_before_a_batch_is_sent_leaves_no_doubt() {
    let write_behind = delegate(&[]);
    let file = make(&write_behind, "file");
    let mut completion = commit(&write_behind, file);
    let batch = write_behind.take_batch().expect("two steps");
    write_behind.end(SESSION);
    write_behind.lost(batch, None);
    assert!(matches!(
        completion.try_recv(),
        Ok(Err(FlushError::NotSent))
    ));
}

#[test]
fn names_are_counted_and_when_there_are_too_many_all_are_given_back() {
    let write_behind = delegate(&[("a", 1), ("b", 2), ("c", 3)]);
    let names = || write_behind.lock().names;
    make(&write_behind, "d");
    assert_eq!(names(), 4);
    let open = |_| false;
    let (a, b) = ((TOP, &b"a"[..]), (TOP, &b"b"[..]));
    let moved = write_behind.rename(Default::default(), a, b, RenameMode::Replace, open);
    assert_eq!(moved, LocalChange::Done(InodeId(1)));
    assert_eq!(
        write_behind.unlink(Default::default(), TOP, b"c", open),
        LocalChange::Done(InodeId(3))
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
        assert!(write_behind.adopt(TENURE, &directory(inode), many.clone()));
        write_behind.forget_directory(inode);
        assert!(write_behind.adopt(TENURE, &directory(inode), many.clone()));
        assert!(write_behind.adopt(TENURE, &directory(inode), many));
        assert_eq!(names(), total);
        if total > NAMES_MAX {
            break;
        }
    }
    assert!(!write_behind.accepts_delegations());
    write_behind.end(SESSION);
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
    assert_eq!(
        write_behind.unlink(Default::default(), TOP, b"a", |_| false),
        LocalChange::Done(InodeId(50))
    );
    assert!(write_behind.has_pending(InodeId(50)));
    let batch = write_behind.take_batch().expect("one step");
    write_behind.flushed(batch);
    assert!(!write_behind.has_pending(InodeId(50)));
}

#[test]
fn a_file_whose_bytes_were_lost_is_known_for_one_who_asks() {
    let write_behind = delegate(&[]);
    let (kept, lost) = (make(&write_behind, "kept"), make(&write_behind, "lost"));
    assert!(write_behind.close_soon(kept, 0) && write_behind.close_soon(lost, 0));
    write_behind.closed(kept, Some(0));
    write_behind.closed(lost, Some(1));
    assert!(!write_behind.take_lost(kept));
    assert!(write_behind.is_lost(lost) && write_behind.take_lost(lost));
    assert!(!write_behind.take_lost(lost));
}

#[tokio::test]
async fn a_loss_is_kept_for_what_it_concerns_whoever_hears_of_it_first() {
    for is_refused in [true, false] {
        let write_behind = delegate(&[]);
        let stored = make(&write_behind, "stored");
        write_behind.flushed(write_behind.take_batch().unwrap());
        let lost = make(&write_behind, "lost");
        let batch = write_behind.take_batch().unwrap();
        if is_refused {
            let (subject, failure) = (Subject::Cluster, ErrorCode::NoSpace.into());
            write_behind.failed(batch, &Error::Refused { subject, failure });
        } else {
            write_behind.end(SESSION);
        }
        assert!(!write_behind.wait_flushed().await);
        let failed_inodes = || [TOP, lost, stored].map(|inode| write_behind.take_error(inode));
        assert_eq!(failed_inodes(), [true, true, false]);
        assert_eq!(failed_inodes(), [false; 3]);
    }
}

#[test]
fn a_batch_is_halved_in_order_and_each_half_answers_for_its_own_steps() {
    let write_behind = delegate(&[]);
    let mut early = commit(&write_behind, make(&write_behind, "early"));
    let mut late = commit(&write_behind, make(&write_behind, "late"));
    let mut batch = write_behind.take_batch().unwrap();
    let steps = batch.steps.clone();
    let rest = batch.split_off_rest();
    assert_eq!(batch.steps, steps[..2]);
    assert_eq!(rest.steps, steps[2..]);
    write_behind.flushed(batch);
    assert!(matches!(early.try_recv(), Ok(Ok(()))));
    assert!(late.try_recv().is_err());
    write_behind.flushed(rest);
    assert!(matches!(late.try_recv(), Ok(Ok(()))));
}

fn link(write_behind: &WriteBehind, inode: InodeId, parent: InodeId, name: &str) -> LocalCreate {
    write_behind.link(&Default::default(), inode, parent, name.as_bytes())
}

#[test]
fn a_file_goes_with_its_last_name_however_it_loses_them() {
    let write_behind = delegate(&[]);
    let file = make(&write_behind, "a");
    let links = || write_behind.attributes(file).map(|it| it.nlink);
    for name in ["b", "c"] {
        assert!(matches!(
            link(&write_behind, file, TOP, name),
            LocalCreate::Done(_)
        ));
    }
    assert!(matches!(
        link(&write_behind, file, TOP, "c"),
        LocalCreate::Exists
    ));
    assert_eq!(links(), Some(3));
    assert!(write_behind.close_soon(file, 0));
    assert_eq!(
        write_behind.unlink(Default::default(), TOP, b"a", |_| false),
        LocalChange::Done(file)
    );
    make(&write_behind, "other");
    let (from, to) = ((TOP, &b"other"[..]), (TOP, &b"b"[..]));
    write_behind.rename(Default::default(), from, to, RenameMode::Replace, |_| false);
    assert_eq!(links(), Some(1));
    assert!(write_behind.is_closing(file) && !write_behind.is_gone(file));
    assert_eq!(
        write_behind.unlink(Default::default(), TOP, b"c", |_| false),
        LocalChange::Done(file)
    );
    assert!(links().is_none() && write_behind.is_gone(file));
}

#[test]
fn links_that_could_be_refused_are_left_to_the_cluster() {
    let write_behind = delegate(&[("common", 50)]);
    let (file, lost) = (make(&write_behind, "file"), make(&write_behind, "lost"));
    assert!(write_behind.close_soon(lost, 0));
    write_behind.closed(lost, Some(1));
    let long = "x".repeat(256);
    let left = [
        (InodeId(50), TOP, "a"),
        (TOP, TOP, "a"),
        (lost, TOP, "a"),
        (file, InodeId(TOP.0 + 1), "a"),
        (file, lost, "a"),
        (file, TOP, long.as_str()),
    ];
    for (inode, parent, name) in left {
        let made = link(&write_behind, inode, parent, name);
        assert!(matches!(made, LocalCreate::NotLocal), "{inode} in {parent}");
    }
    for count in 2..=LINKS_MAX {
        let made = link(&write_behind, file, TOP, &count.to_string());
        assert!(matches!(made, LocalCreate::Done(it) if it.nlink == count));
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
        assert!(write_behind.begin(TENURE, &directory(inode)));
    }
    let file = make(&write_behind, "a");
    let (from, to) = ((TOP, &b"a"[..]), (InodeId(TOP.0 + 1), &b"a"[..]));
    write_behind.rename(Default::default(), from, to, RenameMode::Replace, |_| false);
    link(&write_behind, file, InodeId(TOP.0 + 2), "b");
    write_behind.flushed(write_behind.take_batch().unwrap());
    link(&write_behind, file, InodeId(TOP.0 + 3), "c");
    let batch = write_behind.take_batch().unwrap();
    let sources = batch.sources(ErrorCode::AlreadyExists);
    assert_eq!(sources, [InodeId(TOP.0 + 1), InodeId(TOP.0 + 2)].into());
}

#[test]
fn nothing_counts_on_a_name_being_free_that_could_not_be_removed() {
    let write_behind = delegate(&[("a", 50)]);
    write_behind.unlink(Default::default(), TOP, b"a", |_| false);
    let batch = write_behind.take_batch().unwrap();
    assert_eq!(batch.sources(ErrorCode::PreconditionFailed), [TOP].into());
    assert!(batch.sources(ErrorCode::NotFound).is_empty());
}

#[test]
fn linked_files_are_known_until_they_are_stored_and_their_loss_until_it_is_heard() {
    let write_behind = delegate(&[]);
    let [early, late, plain] = ["early", "late", "plain"].map(|name| make(&write_behind, name));
    link(&write_behind, early, TOP, "before its close");
    for file in [early, late, plain] {
        assert!(write_behind.close_soon(file, 0));
    }
    link(&write_behind, late, TOP, "after its close");
    assert_eq!(write_behind.linked(), [early, late].into());
    write_behind.closed(early, Some(0));
    write_behind.closed(plain, Some(1));
    assert!(!write_behind.take_linked_lost());
    write_behind.closed(late, Some(1));
    assert!(write_behind.linked().is_empty());
    assert!(write_behind.take_linked_lost() && !write_behind.take_linked_lost());
}

#[test]
fn an_append_that_is_uncommitted_at_a_return_is_abandoned() {
    let write_behind = delegate(&[]);
    let [committed, dirty] = ["committed", "dirty"].map(|name| make(&write_behind, name));
    for file in [committed, dirty] {
        assert_eq!(write_behind.begin_append(file), Some(0));
        assert!(!write_behind.close_soon(file, 0), "a close commits appends");
    }
    write_behind.request_return();
    assert_eq!(write_behind.begin_append(dirty), None);
    write_behind.abandon_appends(|file| file == dirty);
    assert!(!write_behind.take_abandoned(committed));
    assert!(write_behind.take_abandoned(dirty) && !write_behind.take_abandoned(dirty));
}
