use std::collections::BTreeMap;

use cairn_client::{Error, Subject, Tenure};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{Commit, RenameMode};
use tokio::sync::oneshot::Receiver;

use super::names::LINKS_MAX;
use super::{Actor, Behind, Made, Moved, NAMES_MAX, Named, New, Untold, WORKED_IN_MAX};

const SESSION: u64 = 7;
const TENURE: Tenure = Tenure {
    session: SESSION,
    round: 0,
};
const TOP: u64 = 100;

fn directory(inode: u64) -> Attributes {
    Attributes {
        inode,
        kind: InodeKind::Directory as i32,
        mode: 0o755,
        nlink: 2,
        ..Attributes::default()
    }
}

/// With one delegated directory, of these names.
fn delegate(names: &[(&str, u64)]) -> Behind {
    let behind = Behind::default();
    behind.set_working(Some(Actor::default()));
    let names = names.iter().map(|&(name, inode)| {
        let kind = InodeKind::File as i32;
        (name.as_bytes().into(), Named { inode, kind })
    });
    assert!(behind.adopt(TENURE, &directory(TOP), names.collect()));
    behind.reserve(SESSION, 1000..2000);
    behind
}

fn make(behind: &Behind, name: &str) -> u64 {
    let new = New {
        parent: TOP,
        name: name.as_bytes(),
        kind: InodeKind::File,
        mode: 0o644,
        rdev: 0,
        target: b"",
        replication: 3,
    };
    match behind.make(&Default::default(), &new) {
        Made::Here(made) => made.inode,
        other => panic!("{other:?}"),
    }
}

fn commit(behind: &Behind, inode: u64) -> Receiver<Result<(), Untold>> {
    let commit = Commit {
        location: Location {
            inode,
            path: Vec::new(),
        },
        ..Commit::default()
    };
    behind.commit(commit).expect("an own one").0
}

#[test]
fn whoever_committed_hears_whether_that_was_sent_before_the_session_ended() {
    let behind = delegate(&[]);
    let file = make(&behind, "file");
    let mut sent = commit(&behind, file);
    let batch = behind.take_batch().expect("two steps");
    let mut waits = commit(&behind, file);
    let (lost, names) = behind.end(SESSION).unwrap();
    assert_eq!(lost, 3);
    assert_eq!(names, format!("write to inode {file}"));
    assert!(matches!(waits.try_recv(), Ok(Err(Untold::NotSent))));
    assert!(sent.try_recv().is_err(), "it is still on its way");
    behind.lost(batch, Some(42));
    let unknown = sent.try_recv();
    assert!(matches!(unknown, Ok(Err(Untold::Unknown { after: 42 }))));
    assert!(behind.commit_to_gone(file, 0).is_none());
}

#[test]
fn a_session_that_ends_before_a_batch_is_sent_leaves_no_doubt() {
    let behind = delegate(&[]);
    let file = make(&behind, "file");
    let mut told = commit(&behind, file);
    let batch = behind.take_batch().expect("two steps");
    behind.end(SESSION);
    behind.lost(batch, None);
    assert!(matches!(told.try_recv(), Ok(Err(Untold::NotSent))));
}

#[test]
fn names_are_counted_and_when_there_are_too_many_all_are_given_back() {
    let behind = delegate(&[("a", 1), ("b", 2), ("c", 3)]);
    let names = || behind.lock().names;
    make(&behind, "d");
    assert_eq!(names(), 4);
    let open = |_| false;
    let (a, b) = ((TOP, &b"a"[..]), (TOP, &b"b"[..]));
    let moved = behind.rename(a, b, RenameMode::Replace, open);
    assert_eq!(moved, Moved::Here(1));
    assert_eq!(behind.unlink(TOP, b"c", open), Moved::Here(3));
    assert_eq!(names(), 2);
    let kind = InodeKind::File as i32;
    for _ in 0..2 {
        behind.note_name(TOP, b"e", Some(Named { inode: 5, kind }));
        assert_eq!(names(), 3);
    }
    behind.note_name(TOP, b"e", None);
    behind.note_name(TOP, b"e", None);
    assert_eq!(names(), 2);
    let mut total = names();
    for inode in TOP + 1.. {
        assert!(behind.works());
        let many = (0..20_000_u32).map(|name| {
            let name = name.to_be_bytes().into();
            (name, Named { inode: 9, kind })
        });
        let many: BTreeMap<Box<[u8]>, Named> = many.collect();
        total += many.len();
        // Once more: then it is the same.
        assert!(behind.adopt(TENURE, &directory(inode), many.clone()));
        behind.forget_directory(inode);
        assert!(behind.adopt(TENURE, &directory(inode), many.clone()));
        assert!(behind.adopt(TENURE, &directory(inode), many));
        assert_eq!(names(), total);
        if total > NAMES_MAX {
            break;
        }
    }
    assert!(!behind.works());
    behind.end(SESSION);
    assert_eq!(names(), 0);
}

#[test]
fn directories_that_others_want_are_remembered_within_bounds() {
    let behind = Behind::default();
    for directory in 0..2 * WORKED_IN_MAX as u64 {
        behind.contend(directory);
    }
    assert!(behind.lock().contended.len() <= WORKED_IN_MAX);
}

#[test]
fn what_is_done_to_an_inode_of_others_is_untold_until_it_is_told() {
    let behind = delegate(&[("a", 50)]);
    assert!(!behind.has_untold(50));
    assert_eq!(behind.unlink(TOP, b"a", |_| false), Moved::Here(50));
    assert!(behind.has_untold(50));
    let batch = behind.take_batch().expect("one step");
    behind.told(batch);
    assert!(!behind.has_untold(50));
}

#[test]
fn a_file_whose_bytes_were_lost_is_known_for_one_who_asks() {
    let behind = delegate(&[]);
    let (kept, lost) = (make(&behind, "kept"), make(&behind, "lost"));
    assert!(behind.close_soon(kept, 0) && behind.close_soon(lost, 0));
    behind.closed(kept, Some(0));
    behind.closed(lost, Some(1));
    assert!(!behind.take_lost(kept));
    assert!(behind.is_lost(lost) && behind.take_lost(lost));
    assert!(!behind.take_lost(lost));
}

#[tokio::test]
async fn a_loss_is_kept_for_what_it_concerns_whoever_hears_of_it_first() {
    for is_refused in [true, false] {
        let behind = delegate(&[]);
        let stored = make(&behind, "stored");
        behind.told(behind.take_batch().unwrap());
        let lost = make(&behind, "lost");
        let batch = behind.take_batch().unwrap();
        if is_refused {
            let (subject, failure) = (Subject::Cluster, ErrorCode::NoSpace.into());
            behind.failed(batch, &Error::Refused { subject, failure });
        } else {
            behind.end(SESSION);
        }
        assert!(!behind.wait_told().await);
        let harmed = || [TOP, lost, stored].map(|inode| behind.take_harmed(inode));
        assert_eq!(harmed(), [true, true, false]);
        assert_eq!(harmed(), [false; 3]);
    }
}

#[test]
fn a_batch_is_halved_in_order_and_each_half_answers_for_its_own_steps() {
    let behind = delegate(&[]);
    let mut early = commit(&behind, make(&behind, "early"));
    let mut late = commit(&behind, make(&behind, "late"));
    let mut batch = behind.take_batch().unwrap();
    let steps = batch.steps.clone();
    let rest = batch.split_off_rest();
    assert_eq!(batch.steps, steps[..2]);
    assert_eq!(rest.steps, steps[2..]);
    behind.told(batch);
    assert!(matches!(early.try_recv(), Ok(Ok(()))));
    assert!(late.try_recv().is_err());
    behind.told(rest);
    assert!(matches!(late.try_recv(), Ok(Ok(()))));
}

fn link(behind: &Behind, inode: u64, parent: u64, name: &str) -> Made {
    behind.link(&Default::default(), inode, parent, name.as_bytes())
}

#[test]
fn a_file_goes_with_its_last_name_however_it_loses_them() {
    let behind = delegate(&[]);
    let file = make(&behind, "a");
    let links = || behind.attributes(file).map(|it| it.nlink);
    for name in ["b", "c"] {
        assert!(matches!(link(&behind, file, TOP, name), Made::Here(_)));
    }
    assert!(matches!(link(&behind, file, TOP, "c"), Made::Exists));
    assert_eq!(links(), Some(3));
    assert!(behind.close_soon(file, 0));
    assert_eq!(behind.unlink(TOP, b"a", |_| false), Moved::Here(file));
    make(&behind, "other");
    let (from, to) = ((TOP, &b"other"[..]), (TOP, &b"b"[..]));
    behind.rename(from, to, RenameMode::Replace, |_| false);
    assert_eq!(links(), Some(1));
    assert!(behind.is_closing(file) && !behind.is_gone(file));
    assert_eq!(behind.unlink(TOP, b"c", |_| false), Moved::Here(file));
    assert!(links().is_none() && behind.is_gone(file));
}

#[test]
fn links_that_could_be_refused_are_left_to_the_cluster() {
    let behind = delegate(&[("common", 50)]);
    let (file, lost) = (make(&behind, "file"), make(&behind, "lost"));
    assert!(behind.close_soon(lost, 0));
    behind.closed(lost, Some(1));
    let long = "x".repeat(256);
    let left = [
        (50, TOP, "a"),
        (TOP, TOP, "a"),
        (lost, TOP, "a"),
        (file, TOP + 1, "a"),
        (file, lost, "a"),
        (file, TOP, long.as_str()),
    ];
    for (inode, parent, name) in left {
        let made = link(&behind, inode, parent, name);
        assert!(matches!(made, Made::Elsewhere), "{inode} in {parent}");
    }
    for count in 2..=LINKS_MAX {
        let made = link(&behind, file, TOP, &count.to_string());
        assert!(matches!(made, Made::Here(it) if it.nlink == count));
    }
    assert!(matches!(link(&behind, file, TOP, "a"), Made::Elsewhere));
}

#[test]
fn a_link_knows_where_the_other_names_are_by_then() {
    let behind = delegate(&[]);
    for inode in TOP + 1..TOP + 4 {
        assert!(behind.begin(TENURE, &directory(inode)));
    }
    let file = make(&behind, "a");
    let (from, to) = ((TOP, &b"a"[..]), (TOP + 1, &b"a"[..]));
    behind.rename(from, to, RenameMode::Replace, |_| false);
    link(&behind, file, TOP + 2, "b");
    behind.told(behind.take_batch().unwrap());
    link(&behind, file, TOP + 3, "c");
    let batch = behind.take_batch().unwrap();
    let sources = batch.sources(ErrorCode::AlreadyExists);
    assert_eq!(sources, [TOP + 1, TOP + 2].into());
}

#[test]
fn nothing_counts_on_a_name_being_free_that_could_not_be_removed() {
    let behind = delegate(&[("a", 50)]);
    behind.unlink(TOP, b"a", |_| false);
    let batch = behind.take_batch().unwrap();
    assert_eq!(batch.sources(ErrorCode::PreconditionFailed), [TOP].into());
    assert!(batch.sources(ErrorCode::NotFound).is_empty());
}

#[test]
fn linked_files_are_known_until_they_are_stored_and_their_loss_until_it_is_heard() {
    let behind = delegate(&[]);
    let [early, late, plain] = ["early", "late", "plain"].map(|name| make(&behind, name));
    link(&behind, early, TOP, "before its close");
    for file in [early, late, plain] {
        assert!(behind.close_soon(file, 0));
    }
    link(&behind, late, TOP, "after its close");
    assert_eq!(behind.linked(), [early, late].into());
    behind.closed(early, Some(0));
    behind.closed(plain, Some(1));
    assert!(!behind.take_linked_lost());
    behind.closed(late, Some(1));
    assert!(behind.linked().is_empty());
    assert!(behind.take_linked_lost() && !behind.take_linked_lost());
}
