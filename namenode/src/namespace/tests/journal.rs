//! Who may replay a session's journal, and for how long. `cluster/mount_journal.rs` tests conflicts.

use cairn_protocol::inode_handle::NamesInodes;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::journal::{JournalBatch, JournalStep};
use cairn_protocol::messages::operation::{
    Create, IfExists, OperationKind, SetAttributes, Step, Truncate, WriteBehind,
};
use cairn_protocol::{ErrorCode, level};

use super::world::{World, create, mkdir, user};
use crate::namespace::command::{
    ClientCommand, CommandKind, ExpireSession, OpenSession, RaiseLevel,
};
use crate::namespace::invariants::check_all;
use crate::namespace::journal::KEPT_MS;

fn send(world: &mut World, session: u64, position: u64, path: &str) -> Option<ErrorCode> {
    send_step(world, session, position, mkdir(path, 0o755))
}

fn send_step(
    world: &mut World,
    session: u64,
    position: u64,
    kind: OperationKind,
) -> Option<ErrorCode> {
    let step = JournalStep {
        position,
        ..JournalStep::default()
    };
    send_expecting(world, session, step, kind)
}

fn send_expecting(
    world: &mut World,
    session: u64,
    step: JournalStep,
    kind: OperationKind,
) -> Option<ErrorCode> {
    send_dated(world, session, step, (kind, 0))
}

fn send_dated(
    world: &mut World,
    session: u64,
    step: JournalStep,
    (kind, at_ns): (OperationKind, u64),
) -> Option<ErrorCode> {
    let unproved = Vec::from_iter(kind.named_inodes());
    let mut journal = JournalBatch::default();
    (journal.session, journal.steps) = (session, vec![step]);
    let steps = vec![Step {
        operation: kind.into(),
        at_ns,
        ..Step::default()
    }];
    let command = CommandKind::Client(ClientCommand {
        journal: Some(journal.into()),
        unproved,
        ..world.next(&user(0), OperationKind::WriteBehind(WriteBehind { steps }))
    });
    assert_eq!(command.level(), level::V0_4);
    let code = world.command(command).code;
    assert_eq!(check_all(&world.store.snapshot()).unwrap(), []);
    ErrorCode::from_number(code)
}

/// Makes a delegated directory, ends the session, and continues in one of `owner`.
fn work_and_end(world: &mut World, owner: &str) -> u64 {
    let session = world.session;
    world.command(CommandKind::RaiseLevel(RaiseLevel { level: level::V0_4 }));
    assert_eq!(send(world, session, 1, &format!("/{session}")), None);
    world.command(CommandKind::ExpireSession(ExpireSession { session }));
    let open = OpenSession {
        nonce: vec![9; 16],
        owner: owner.to_owned(),
        ..OpenSession::default()
    };
    world.session = world.command(CommandKind::OpenSession(open)).id;
    session
}

#[test]
fn a_position_is_remembered_for_thirty_days_after_its_session() {
    let mut world = World::new();
    let ended = work_and_end(&mut world, "");
    world.now_ns += KEPT_MS * 1_000_000;
    work_and_end(&mut world, "");
    for (position, path, is_applied) in [(1, "/a", false), (2, "/b", true), (2, "/c", false)] {
        assert_eq!(send(&mut world, ended, position, path), None);
        assert_eq!(world.stat(&user(0), path).is_ok(), is_applied);
    }
    world.now_ns += 1_000_000;
    work_and_end(&mut world, "");
    assert_eq!(
        send(&mut world, ended, 3, "/d"),
        Some(ErrorCode::InvalidArgument)
    );
}

#[test]
fn another_user_cannot_replay_a_journal() {
    let mut world = World::new();
    let ended = work_and_end(&mut world, "user 5");
    assert_eq!(
        send(&mut world, ended, 2, "/a"),
        Some(ErrorCode::Unauthenticated)
    );
}

#[test]
fn an_applied_step_needs_no_path_to_its_inode() {
    let mut world = World::new();
    let ended = work_and_end(&mut world, "");
    let inode = world.create(&user(0), "/gone").unwrap().attributes.inode;
    world.unlink(&user(0), "/gone").unwrap();
    let set = OperationKind::SetAttributes(SetAttributes {
        location: Location::inode(inode.into()),
        ..SetAttributes::default()
    });
    assert_eq!(send_step(&mut world, ended, 1, set.clone()), None);
    assert_eq!(
        send_step(&mut world, ended, 2, set),
        Some(ErrorCode::NotFound)
    );
}

#[test]
fn a_late_truncation_spares_newer_content_while_the_time_stands_still() {
    let mut world = World::new();
    let ended = work_and_end(&mut world, "");
    world.command(CommandKind::RaiseLevel(RaiseLevel { level: level::V0_6 }));
    let seen = world.create(&user(0), "/file").unwrap().attributes;
    let resize = |size| {
        OperationKind::Truncate(Truncate {
            location: Location::inode(seen.inode.into()),
            size,
            written_ms: 0,
        })
    };
    let newer = world.change(&user(0), resize(5)).unwrap().attributes;
    let conflict = Some(ErrorCode::PreconditionFailed);
    for (version, code, size) in [(seen.version, conflict, 5), (newer.version, None, 0)] {
        let mut step = JournalStep::default();
        (step.position, step.source_version) = (2, version);
        assert_eq!(send_expecting(&mut world, ended, step, resize(0)), code);
        assert_eq!(world.stat(&user(0), "/file").unwrap().size, size);
    }
}

#[test]
fn an_applied_rewrite_is_no_conflict_although_the_clock_of_its_mount_was_ahead() {
    let mut world = World::new();
    let session = world.session;
    world.command(CommandKind::RaiseLevel(RaiseLevel { level: level::V0_6 }));
    assert_eq!(send(&mut world, session, 1, "/held"), None);
    let file = world.create(&user(0), "/file").unwrap().attributes.inode;
    let rewrite = OperationKind::Create(Create {
        location: Location::inode(file.into()),
        if_exists: IfExists::Truncate as i32,
        size: 5,
        ..create("")
    });
    let (mut step, dated) = (
        JournalStep::default(),
        (rewrite, world.now_ns + 1_000_000_000),
    );
    step.position = 2;
    assert_eq!(send_dated(&mut world, session, step, dated.clone()), None);
    world.command(CommandKind::ExpireSession(ExpireSession { session }));
    world.session = world.open_session(9);
    assert_eq!(send_dated(&mut world, session, step, dated), None);
    assert_eq!(world.stat(&user(0), "/file").unwrap().size, 5);
}
