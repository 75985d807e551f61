//! The limit of extents that the steps of one WriteBehind share.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{
    Commit, CommitPlace, Create, OperationKind, PunchHole, Step, WriteBehind,
};

use super::cluster::{Cluster, piece};
use super::world::{create, user};
use crate::namespace::command::{ClientCommand, CommandKind};

/// A step that cuts two extents of a file.
#[derive(Clone, Copy)]
enum Cut {
    Commit,
    Create,
    Hole,
}

/// Why a new cluster refuses these steps, if it does.
fn refusal(cuts: &[Cut], extents_max: u64, counts_writes: bool) -> Option<ErrorCode> {
    let mut cluster = Cluster::new();
    let grant = cluster.allocate(1, 0).unwrap();
    let mut steps = Vec::new();
    for (index, cut) in (0..).zip(cuts) {
        let file = cluster.create(&format!("/{index}"));
        let start = index * 5;
        let old = vec![
            piece(&grant, start, 0, b"a"),
            piece(&grant, start + 1, 2, b"b"),
        ];
        cluster
            .commit(1, file, old.clone(), CommitPlace::At)
            .unwrap();
        let over = vec![piece(&grant, start + 2, 0, b"new")];
        let kind = match cut {
            Cut::Commit => OperationKind::Commit(Commit {
                location: Location::inode(file),
                extents: over,
                place: CommitPlace::At as i32,
                ..Commit::default()
            }),
            Cut::Create => OperationKind::Create(Create {
                extents: [old, over].concat(),
                ..create(&format!("/new{index}"))
            }),
            Cut::Hole => OperationKind::PunchHole(PunchHole {
                location: Location::inode(file),
                length: 3,
                ..PunchHole::default()
            }),
        };
        steps.push(Step {
            operation: kind.into(),
            ..Step::default()
        });
    }
    let before = cluster.world.stat(&user(0), "/0").unwrap();
    let operation = OperationKind::WriteBehind(WriteBehind { steps });
    let command = ClientCommand {
        extents_max,
        counts_writes,
        ..cluster.world.next(&user(0), operation)
    };
    let outcome = cluster.world.command(CommandKind::Client(command));
    cluster.check();
    let refusal = ErrorCode::from_number(outcome.code);
    if refusal.is_some() {
        assert_eq!(cluster.world.stat(&user(0), "/0").unwrap(), before);
    }
    refusal
}

#[test]
fn steps_of_all_kinds_share_the_limit() {
    let all = [Cut::Commit, Cut::Create, Cut::Hole];
    assert_eq!(refusal(&all, 6, true), None);
    assert_eq!(refusal(&all, 5, true), Some(ErrorCode::TooLarge));
}

#[test]
fn a_step_that_comes_alone_is_not_held_to_the_shared_limit() {
    for cut in [Cut::Commit, Cut::Create, Cut::Hole] {
        assert_eq!(refusal(&[cut], 1, true), None);
    }
}

#[test]
fn entries_from_before_writes_counted_keep_their_outcome() {
    let all = [Cut::Commit, Cut::Create, Cut::Hole];
    assert_eq!(refusal(&all, 2, false), None);
    assert_eq!(refusal(&[Cut::Hole], 1, false), Some(ErrorCode::TooLarge));
}
