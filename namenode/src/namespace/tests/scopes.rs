//! What a client that writes its own requests can do with a scope: numbers, links and nested steps.

use cairn_protocol::ids::InodeId;
use cairn_protocol::inode_handle::NamesInodes;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{
    CloneRange, Delegate, Link, OperationKind, OutcomeKind, Rename, RenameMode, SetAttributes,
    Share, Step, Transaction, WriteBehind,
};
use cairn_protocol::messages::quota::{LimitChange, SetQuota};
use cairn_protocol::messages::scope::Scope;
use cairn_protocol::messages::trash::RestoreTrash;
use cairn_protocol::{ErrorCode, level};

use super::level_14;
use super::world::{self, World, user};
use crate::namespace::command::{CommandKind, IssueUserToken, Outcome, SetSettings};
use crate::store;

fn scoped(path: &str) -> Caller {
    let scope = Scope {
        paths: vec![path.into()],
        is_read_only: false,
    };
    Caller {
        scope: Some(Box::new(scope)),
        ..user(0)
    }
}

fn upgraded() -> World {
    let mut world = World::new();
    level_14::raise(&mut world, level::V0_6);
    for path in ["/a", "/a/in", "/a/inx"] {
        world.mkdir(&user(0), path).unwrap();
    }
    for path in ["/a/in/f", "/a/inx/f"] {
        world.create(&user(0), path).unwrap();
    }
    world
}

/// As the service proposes it for a client that shows no handle.
fn without_handles(world: &mut World, caller: &Caller, operation: OperationKind) -> Outcome {
    let mut command = world.next(caller, operation);
    command.unproved = command.operation.named_inodes().into_iter().collect();
    world.command(CommandKind::Client(command))
}

fn number(world: &World, path: &str) -> InodeId {
    InodeId(world.stat(&user(0), path).unwrap().inode)
}

#[test]
fn no_second_location_and_no_step_leads_outside() {
    let (mut world, caller) = (upgraded(), scoped("/a/in"));
    let (above, beside) = (number(&world, "/a"), number(&world, "/a/inx"));
    let (own, new) = (Location::path("/a/in/f"), Location::path("/a/in/new"));
    for other in [
        Location::path("/a/inx/f"),
        Location::inode(number(&world, "/a/inx/f")),
        Location::entry(beside, "f"),
        Location::entry(above, "inx/f"),
        Location::entry(InodeId::ROOT, "a/inx/f"),
        Location::inode(above),
    ] {
        let rename = |source: &Location, target: &Location| {
            let (source, target) = (source.clone(), target.clone());
            OperationKind::Rename(Rename {
                source,
                target,
                mode: 0,
            })
        };
        for operation in [
            rename(&other, &new),
            rename(&own, &other),
            OperationKind::Link(Link {
                source: other.clone(),
                location: new.clone(),
                if_exists: 0,
            }),
            OperationKind::CloneRange(CloneRange {
                source: other.clone(),
                target: own.clone(),
                ..CloneRange::default()
            }),
            OperationKind::SetAttributes(SetAttributes {
                location: other.clone(),
                mode: Some(0),
                ..SetAttributes::default()
            }),
        ] {
            let step = Step {
                operation: operation.clone().into(),
                caller: Some(user(0)),
                ..Step::default()
            };
            let operations = vec![operation.clone().into()];
            for nested in [
                operation,
                OperationKind::Transaction(Transaction {
                    operations,
                    ..Transaction::default()
                }),
                OperationKind::WriteBehind(WriteBehind { steps: vec![step] }),
            ] {
                let outcome = without_handles(&mut world, &caller, nested.clone());
                // A step by inode also needs a delegation, which it cannot get.
                let lacks_delegation = outcome.message.starts_with("step 0: others may have");
                assert!(
                    outcome.message.contains("scope is /a/in") || lacks_delegation,
                    "{nested:?}: {outcome:?}"
                );
            }
        }
    }
    assert_eq!(
        world
            .rename(&caller, "/a/in", "/a/out", RenameMode::Replace)
            .map(drop),
        Err(ErrorCode::PermissionDenied)
    );
}

#[test]
fn only_links_that_end_inside_are_followed_and_none_probes_for_names() {
    let mut world = upgraded();
    for (path, target) in [
        ("/outer", "a/in"),
        ("/way", "a"),
        ("/a/in/up", "../in/f"),
        ("/a/in/hit", "../inx/../in/f"),
        ("/a/in/miss", "../none/../in/f"),
    ] {
        world.symlink(&user(0), target, path).unwrap();
    }
    let follow = |scope, path| {
        world
            .stat_at(&scoped(scope), Location::path(path), true)
            .map(drop)
    };
    for path in ["/outer/f", "/a/in/up"] {
        assert_eq!(follow("/a/in", path), Ok(()), "{path}");
    }
    for (scope, path) in [
        ("/a/in", "/a/in/hit"),
        ("/a/in", "/a/in/miss"),
        ("/outer", "/outer/f"),
        ("/way/in", "/way/in/f"),
    ] {
        assert_eq!(
            follow(scope, path),
            Err(ErrorCode::PermissionDenied),
            "{path}"
        );
    }
}

#[test]
fn the_way_down_can_be_made_and_is_neither_delegated_nor_given_a_handle() {
    let (mut world, caller) = (upgraded(), scoped("/a/b/c"));
    let steps = vec![Step {
        operation: world::mkdir("/a/b", 0o755).into(),
        ..Step::default()
    }];
    let made = world.change(&caller, OperationKind::WriteBehind(WriteBehind { steps }));
    let made = made.unwrap().attributes;
    assert!(!made.handle.is_empty());
    let record = store::inode::get(&world.store.snapshot(), InodeId(made.inode)).unwrap();
    assert_eq!(record.unwrap().delegated_to, 0);
    assert!(
        world
            .mkdir(&caller, "/a/b/c")
            .unwrap()
            .attributes
            .handle
            .is_empty()
    );
    assert_eq!(world.names(&caller, "/a"), Ok(vec!["b".to_owned()]));

    let take = vec![made.inode];
    let exclusive = OperationKind::Delegate(Delegate {
        take: take.clone(),
        give_back: Vec::new(),
    });
    assert_eq!(
        world.outcome(&caller, exclusive).code,
        ErrorCode::PermissionDenied as u32
    );
    let shared = world.outcome(
        &caller,
        OperationKind::Share(Share {
            take,
            ..Share::default()
        }),
    );
    let kind = shared.value.and_then(|it| it.kind);
    assert!(matches!(kind, Some(OutcomeKind::Shared(it)) if it.granted.is_empty()));
}

#[test]
fn only_names_that_were_inside_come_back_from_the_trash() {
    let (mut world, caller) = (upgraded(), scoped("/a/in"));
    let mut settings = world::settings();
    settings.trash_retention_ms = 3_600_000;
    let set = CommandKind::SetSettings(SetSettings { settings });
    assert_eq!(world.command(set).code, 0);
    for path in ["/a/inx/f", "/a/in/f"] {
        world.unlink(&user(0), path).unwrap();
    }
    world.rmdir(&user(0), "/a/in").unwrap();
    world.mkdir(&caller, "/a/in").unwrap();
    let mut restore = |entry| {
        let location = Location::path("/a/in/back");
        world
            .change(
                &caller,
                OperationKind::RestoreTrash(RestoreTrash { entry, location }),
            )
            .map(drop)
    };
    assert_eq!([restore(1), restore(2)], [Err(ErrorCode::NotFound), Ok(())]);
}

#[test]
fn a_scope_and_a_quota_for_each_child_need_level_17() {
    let issue = IssueUserToken {
        bearer: scoped("/a"),
        ..IssueUserToken::default()
    };
    assert_eq!(CommandKind::IssueUserToken(issue).level(), level::V0_6);
    let set = SetQuota {
        each_child_names: Some(LimitChange { limit: Some(1) }),
        ..SetQuota::default()
    };
    let command = World::new().next(&user(0), OperationKind::SetQuota(set));
    assert_eq!(CommandKind::Client(command).level(), level::V0_6);
}

#[test]
fn a_quota_for_each_child_writes_no_record_of_a_child() {
    let mut world = upgraded();
    for number in 0..100 {
        world.mkdir(&user(0), &format!("/a/{number}")).unwrap();
    }
    let before = world.dump();
    let set = SetQuota {
        location: Location::path("/a"),
        each_child_names: Some(LimitChange { limit: Some(2) }),
        ..SetQuota::default()
    };
    world
        .change(&user(0), OperationKind::SetQuota(set))
        .unwrap();
    let written = world.dump().into_iter().filter(|it| !before.contains(it));
    assert!(written.count() < 10);
    world.create(&user(0), "/a/7/first").unwrap();
    assert_eq!(
        world.create(&user(0), "/a/7/second"),
        Err(ErrorCode::QuotaExceeded)
    );
}

#[test]
fn a_quota_error_shows_no_path_outside_the_scope() {
    let mut world = upgraded();
    let set = SetQuota {
        location: Location::path("/a/inx"),
        // The directory itself counts, so no new name fits, whether or not the totals are settled.
        names: Some(LimitChange { limit: Some(1) }),
        ..SetQuota::default()
    };
    world
        .change(&user(0), OperationKind::SetQuota(set))
        .unwrap();
    let refusal = |world: &mut World, caller: &Caller, path: &str| {
        let outcome = world.outcome(caller, world::mkdir(path, 0o755));
        assert_eq!(outcome.code, ErrorCode::QuotaExceeded as u32);
        outcome.message
    };
    assert!(refusal(&mut world, &scoped("/a/inx"), "/a/inx/new").contains("/a/inx"));
    let rename = Rename {
        source: Location::path("/a/inx"),
        target: Location::path("/a/in/moved"),
        mode: RenameMode::NoReplace as i32,
    };
    world
        .change(&user(0), OperationKind::Rename(rename))
        .unwrap();
    assert!(refusal(&mut world, &user(0), "/a/in/moved/new").contains("/a/inx"));
    let message = refusal(&mut world, &scoped("/a/in"), "/a/in/moved/new");
    assert!(!message.contains("inx"), "{message}");
}
