//! Listings, access, space, extended attributes, and what may be removed with a tree.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{
    OperationKind, RemoveTree, RemoveXattr, Rename, RenameMode, SetXattr, XattrMode,
};
use cairn_protocol::messages::query::{
    Access, GetXattr, List, ListXattrs, Listing, QueryKind, QueryResult, Statfs,
};

use super::world::{World, create, mkdir, user};
use crate::namespace::command::{Command, CommandKind};
use crate::namespace::{OpError, check_remove_tree};

fn list(world: &World, who: &Caller, after: &str, limit: u32) -> Result<Listing, ErrorCode> {
    let list = List {
        location: Location::path("/d"),
        start_after: after.into(),
        limit,
        attributes: true,
    };
    let QueryResult::Listing(listing) = world.query(who, &QueryKind::List(list))? else {
        panic!("not a listing");
    };
    Ok(listing)
}

#[test]
fn pages_of_a_directory_follow_one_another() {
    let mut world = World::new();
    world.mkdir(&user(1), "/d").unwrap();
    for name in ["b", "a", "d", "c", "a.b"] {
        world.create(&user(1), &format!("/d/{name}")).unwrap();
    }
    let mut names = Vec::new();
    let mut after = String::new();
    loop {
        let page = list(&world, &user(2), &after, 2).unwrap();
        let page_names = page
            .entries
            .iter()
            .map(|e| String::from_utf8(e.name.clone()).unwrap());
        names.extend(page_names);
        assert!(page.entries.iter().all(|entry| entry.attributes.is_some()));
        if !page.more {
            break;
        }
        after.clone_from(names.last().unwrap());
    }
    assert_eq!(names, ["a", "a.b", "b", "c", "d"]);
    assert_eq!(world.stat(&user(1), "/d").unwrap().size, 5);
}

#[test]
fn listing_needs_read_and_attributes_need_search() {
    let mut world = World::new();
    world.change(&user(1), mkdir("/d", 0o754)).unwrap();
    world.create(&user(1), "/d/f").unwrap();
    let seen = list(&world, &user(2), "", 0).unwrap();
    assert_eq!(seen.entries[0].attributes, None);
    world.change(&user(1), mkdir("/d/closed", 0o711)).unwrap();
    let closed = world.names(&user(1), "/d/closed").unwrap();
    assert_eq!(closed, Vec::<String>::new());
    assert_eq!(
        world.names(&user(2), "/d/closed"),
        Err(ErrorCode::PermissionDenied)
    );
    assert_eq!(
        world.names(&user(1), "/d/f").unwrap(),
        [""],
        "a file lists as itself"
    );
}

#[test]
fn access_answers_for_the_caller() {
    let mut world = World::new();
    world.create(&user(1), "/f").unwrap();
    let ask = |who: u32, mask: u32| {
        let access = Access {
            location: Location::path("/f"),
            mask,
        };
        world
            .query(&user(who), &QueryKind::Access(access))
            .map(|_| ())
    };
    assert_eq!(ask(1, 6), Ok(()));
    assert_eq!(ask(2, 4), Ok(()));
    assert_eq!(ask(2, 2), Err(ErrorCode::PermissionDenied));
    assert_eq!(
        ask(0, 1),
        Err(ErrorCode::PermissionDenied),
        "nobody may execute it"
    );
    assert_eq!(ask(0, 8), Err(ErrorCode::InvalidArgument));
}

#[test]
fn the_file_system_counts_its_inodes() {
    let mut world = World::new();
    world.create(&user(1), "/f").unwrap();
    let QueryResult::Space(space) = world
        .query(&user(1), &QueryKind::Statfs(Statfs {}))
        .unwrap()
    else {
        panic!("not space");
    };
    assert_eq!((space.inode_count, space.replication), (2, 3));
}

fn set(name: &str, value: &[u8], mode: XattrMode) -> OperationKind {
    OperationKind::SetXattr(SetXattr {
        location: Location::path("/f"),
        follow: true,
        name: name.into(),
        value: value.to_vec(),
        mode: mode as i32,
    })
}

fn get(world: &World, who: u32, name: &str) -> Result<Vec<u8>, ErrorCode> {
    let query = GetXattr {
        location: Location::path("/f"),
        follow: true,
        name: name.into(),
    };
    let QueryResult::Value(value) = world.query(&user(who), &QueryKind::GetXattr(query))? else {
        panic!("not a value");
    };
    Ok(value.value)
}

fn names(world: &World, who: u32) -> Vec<String> {
    let query = ListXattrs {
        location: Location::path("/f"),
        follow: true,
    };
    let result = world
        .query(&user(who), &QueryKind::ListXattrs(query))
        .unwrap();
    let QueryResult::Names(names) = result else {
        panic!("not names")
    };
    names
        .names
        .into_iter()
        .map(|name| String::from_utf8(name).unwrap())
        .collect()
}

#[test]
fn extended_attributes_come_and_go() {
    let mut world = World::new();
    world.create(&user(1), "/f").unwrap();
    let me = user(1);
    assert_eq!(
        world.change(&me, set("user.a", b"1", XattrMode::Replace)),
        Err(ErrorCode::NoAttribute)
    );
    world
        .change(&me, set("user.a", b"1", XattrMode::Create))
        .unwrap();
    assert_eq!(
        world.change(&me, set("user.a", b"2", XattrMode::Create)),
        Err(ErrorCode::AlreadyExists)
    );
    world
        .change(&me, set("user.a", b"", XattrMode::Set))
        .unwrap();
    world
        .change(&me, set("user.b", b"x", XattrMode::Set))
        .unwrap();
    assert_eq!(get(&world, 2, "user.a"), Ok(Vec::new()));
    assert_eq!(names(&world, 2), ["user.a", "user.b"]);
    let remove = |name: &str| {
        OperationKind::RemoveXattr(RemoveXattr {
            location: Location::path("/f"),
            follow: true,
            name: name.into(),
        })
    };
    assert_eq!(
        world.change(&user(2), remove("user.a")),
        Err(ErrorCode::PermissionDenied)
    );
    world.change(&me, remove("user.a")).unwrap();
    assert_eq!(
        world.change(&me, remove("user.a")),
        Err(ErrorCode::NoAttribute)
    );
    assert_eq!(names(&world, 2), ["user.b"]);
}

#[test]
fn namespaces_of_attributes_have_their_rules() {
    let mut world = World::new();
    world.create(&user(1), "/f").unwrap();
    let cases = [
        ("trusted.x", 1, Err(ErrorCode::NotPermitted)),
        ("security.x", 1, Err(ErrorCode::NotPermitted)),
        ("system.posix_acl_access", 2, Err(ErrorCode::NotPermitted)),
        ("system.posix_acl_access", 1, Ok(())),
        ("system.other", 0, Err(ErrorCode::NotSupported)),
        ("unknown", 0, Err(ErrorCode::NotSupported)),
        ("user.", 0, Err(ErrorCode::InvalidArgument)),
        ("user.x", 2, Err(ErrorCode::PermissionDenied)),
        ("trusted.x", 0, Ok(())),
        ("security.x", 0, Ok(())),
    ];
    for (name, who, expected) in cases {
        // user::rw-, group::r--, group:5:rw-, mask::rw-, other::---
        let acl = b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x04\0\x04\0\xff\xff\xff\xff\
            \x08\0\x06\0\x05\0\0\0\x10\0\x06\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
        let value = if name.contains("acl") { &acl[..] } else { b"v" };
        let found = world
            .change(&user(who), set(name, value, XattrMode::Set))
            .map(|_| ());
        assert_eq!(found, expected, "{name} by {who}");
    }
    assert_eq!(get(&world, 1, "trusted.x"), Err(ErrorCode::NoAttribute));
    assert_eq!(get(&world, 0, "trusted.x"), Ok(b"v".to_vec()));
    assert_eq!(get(&world, 2, "security.x"), Ok(b"v".to_vec()));
    assert_eq!(names(&world, 1), ["security.x", "system.posix_acl_access"]);
}

#[test]
fn attributes_have_limits_and_give_their_room_back() {
    let mut world = World::new();
    world.create(&user(1), "/f").unwrap();
    let me = user(1);
    let large = vec![0; 65_536];
    let too_large = set("user.a", &[0; 65_537], XattrMode::Set);
    assert_eq!(world.change(&me, too_large), Err(ErrorCode::TooLarge));
    let long = format!("user.{}", "n".repeat(251));
    let long = set(&long, b"", XattrMode::Set);
    assert_eq!(world.change(&me, long), Err(ErrorCode::NameTooLong));
    for n in 0..15 {
        world
            .change(&me, set(&format!("user.{n:02}"), &large, XattrMode::Set))
            .unwrap();
    }
    world
        .change(&me, set("user.00", &large, XattrMode::Set))
        .unwrap();
    let over = set("user.15", &large, XattrMode::Set);
    assert_eq!(world.change(&me, over.clone()), Err(ErrorCode::TooLarge));
    world
        .change(&me, set("user.00", b"small", XattrMode::Set))
        .unwrap();
    assert!(world.change(&me, over).is_ok());
}

#[test]
fn a_tree_is_removed_only_by_who_may_remove_each_part() {
    let mut world = World::new();
    let check = |world: &World, who: u32| {
        let at = Location::path("/d");
        match check_remove_tree(&world.store.snapshot(), &user(who), &at, usize::MAX) {
            Ok(_) => Ok(()),
            Err(OpError::Failure(failure)) => Err((failure.code, failure.message)),
            Err(error) => panic!("{error}"),
        }
    };
    let refused = |code, path: &str| Err((code, path.to_owned()));
    world.change(&user(1), mkdir("/d", 0o777)).unwrap();
    world.change(&user(1), mkdir("/d/tmp", 0o1777)).unwrap();
    world
        .change(&user(2), mkdir("/d/tmp/theirs", 0o755))
        .unwrap();
    assert_eq!(
        check(&world, 1),
        Ok(()),
        "an empty directory of others goes with its parent"
    );
    assert_eq!(
        check(&world, 3),
        refused(ErrorCode::NotPermitted, "/d/tmp/theirs"),
        "sticky"
    );
    let mut inner = create("/d/tmp/theirs/f");
    inner.mode = 0o666;
    world
        .change(&user(2), OperationKind::Create(inner))
        .unwrap();
    assert_eq!(
        check(&world, 1),
        refused(ErrorCode::PermissionDenied, "/d/tmp/theirs")
    );
    assert_eq!(check(&world, 0), Ok(()));
    world.change(&user(1), mkdir("/e", 0o700)).unwrap();
    world.change(&user(1), mkdir("/e/f", 0o700)).unwrap();
    let top = check_remove_tree(
        &world.store.snapshot(),
        &user(2),
        &Location::path("/e"),
        usize::MAX,
    );
    let Err(OpError::Failure(failure)) = top else {
        panic!("not refused");
    };
    assert_eq!(failure.message, "/e");
}

#[test]
fn a_tree_that_took_the_name_of_the_checked_one_stays() {
    let mut world = World::new();
    let me = user(1);
    for (uid, path) in [(1, "/d"), (1, "/d/mine"), (2, "/e"), (2, "/e/theirs")] {
        world.change(&user(uid), mkdir(path, 0o700)).unwrap();
    }
    let checked = check_remove_tree(
        &world.store.snapshot(),
        &me,
        &Location::path("/d"),
        usize::MAX,
    )
    .unwrap();
    world.rename(&me, "/d", "/c", RenameMode::Replace).unwrap();
    world.rename(&me, "/e", "/d", RenameMode::Replace).unwrap();
    for (path, code) in [("/d", ErrorCode::PreconditionFailed as u32), ("/c", 0)] {
        let location = Location::path(path);
        let mut command = world.next(&me, OperationKind::RemoveTree(RemoveTree { location }));
        // A retry has the first answer, whatever its own check found.
        for inode in [checked.0, 0, u64::MAX] {
            command.checked_inode = inode;
            let outcome = world.command(CommandKind::Client(command.clone()));
            assert_eq!(outcome.code, code, "{path}: {}", outcome.message);
        }
    }
    assert_eq!(world.names(&me, "/").unwrap(), ["d"]);
    assert_eq!(world.names(&user(2), "/d").unwrap(), ["theirs"]);
}

#[test]
fn a_tree_stays_that_a_directory_was_moved_into_while_it_was_checked() {
    let me = user(1);
    let refused = ErrorCode::PreconditionFailed as u32;
    for (source, target, mode, code) in [
        ("/loot", "/d/deep/new", RenameMode::Replace, refused),
        ("/loot", "/d/deep/empty", RenameMode::Replace, refused),
        ("/loot", "/d/deep/empty", RenameMode::Exchange, refused),
        ("/d/deep/empty", "/loot", RenameMode::Exchange, refused),
        // These bring nothing that was not checked, or that the mover could not have removed.
        ("/empty", "/d/deep/new", RenameMode::Replace, 0),
        ("/d/deep", "/d/other", RenameMode::Replace, 0),
        ("/loot", "/empty/loot", RenameMode::Replace, 0),
    ] {
        let mut world = World::new();
        for path in ["/d", "/d/deep", "/d/deep/empty", "/empty", "/loot"] {
            world.change(&me, mkdir(path, 0o777)).unwrap();
        }
        for path in ["/loot/theirs", "/loot/theirs/kept"] {
            world.change(&user(2), mkdir(path, 0o700)).unwrap();
        }
        let location = Location::path("/d");
        let checked =
            check_remove_tree(&world.store.snapshot(), &me, &location, usize::MAX).unwrap();
        let index = world.index;
        world.rename(&me, source, target, mode).unwrap();
        let mut command = world.next(&me, OperationKind::RemoveTree(RemoveTree { location }));
        (command.checked_inode, command.checked_index) = (checked.0, index);
        let outcome = world.command(CommandKind::Client(command));
        assert_eq!(outcome.code, code, "{source} to {target}, {mode:?}");
    }
}

#[test]
fn apply_wants_a_way_to_inodes_that_are_named_without_a_handle() {
    let mut world = World::new();
    let (owner, stranger) = (user(1), user(2));
    let mut made = |path: &str, mode| {
        let made = world.change(&owner, mkdir(path, mode));
        made.unwrap().attributes.inode
    };
    made("/closed", 0o700);
    made("/gone", 0o777);
    let (open, hidden) = (made("/open", 0o777), made("/closed/in", 0o777));
    let detached = made("/gone/in", 0o777);
    world.remove_tree(&owner, "/gone").unwrap();
    for (unproved, code) in [
        (vec![open, hidden], ErrorCode::PermissionDenied as u32),
        (vec![detached], ErrorCode::NotFound as u32),
        (vec![open; 16_385], ErrorCode::TooLarge as u32),
        (vec![open], 0),
    ] {
        let mut command = world.next(&stranger, mkdir("/open/new", 0o755));
        command.unproved = unproved;
        assert_eq!(world.command(CommandKind::Client(command)).code, code);
    }
}

#[test]
fn renames_in_one_entry_do_not_hide_what_they_move_into_a_tree() {
    let (mut world, me) = (World::new(), user(1));
    for path in ["/d", "/x", "/loot", "/loot/theirs"] {
        world.change(&me, mkdir(path, 0o777)).unwrap();
    }
    let index = world.index;
    let moves = [
        ("/loot", "/x/loot"),
        ("/x/loot", "/loot"),
        ("/x", "/d/x"),
        ("/loot", "/d/x/loot"),
    ];
    let commands = moves.map(|(source, target)| {
        let rename = Rename {
            source: Location::path(source),
            target: Location::path(target),
            mode: RenameMode::Replace as i32,
        };
        Command::from(CommandKind::Client(
            world.next(&me, OperationKind::Rename(rename)),
        ))
    });
    assert!(
        world
            .batch(commands.into())
            .iter()
            .all(|outcome| outcome.code == 0)
    );
    let location = Location::path("/d");
    let mut command = world.next(&me, OperationKind::RemoveTree(RemoveTree { location }));
    command.checked_index = index;
    let outcome = world.command(CommandKind::Client(command));
    assert_eq!(outcome.code, ErrorCode::PreconditionFailed as u32);
}

#[test]
fn a_tree_above_the_removal_limit_is_refused_with_the_name_of_the_setting() {
    let mut world = World::new();
    for path in ["/d", "/d/a", "/d/a/b"] {
        world.change(&user(1), mkdir(path, 0o700)).unwrap();
    }
    let check = |max| {
        check_remove_tree(
            &world.store.snapshot(),
            &user(1),
            &Location::path("/d"),
            max,
        )
    };
    check(2).unwrap();
    let refusal = check(1).unwrap_err().to_string();
    assert!(
        refusal.contains("`recursive_remove_entries_max`"),
        "{refusal}"
    );
}
