//! The rules of HDFS on permissions, which apply from level 11 to commands that ask for them.

use cairn_protocol::level;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{Mkdir, OperationKind, Rename, SetAttributes};

use super::world::{World, mkdir, user};
use crate::namespace::command::{ClientCommand, CommandKind, RaiseLevel};

/// Applies an operation with the rules, without them, and with them at the level before.
fn in_three_worlds(caller: &Caller, operation: &OperationKind) -> [World; 3] {
    [
        (level::HADOOP, true),
        (level::HADOOP, false),
        (level::SCALE, true),
    ]
    .map(|(level, inherits_group)| {
        let mut world = World::new();
        assert_eq!(
            world
                .command(CommandKind::RaiseLevel(RaiseLevel { level }))
                .code,
            0
        );
        for (path, mode) in [("/a", 0o777), ("/b", 0o777), ("/a/closed", 0o755)] {
            world.change(&user(0), mkdir(path, mode)).unwrap();
        }
        let command = ClientCommand {
            inherits_group,
            ..world.next(caller, operation.clone())
        };
        world.command(CommandKind::Client(command));
        world
    })
}

#[test]
fn write_permission_is_enough_to_set_times() {
    for (path, is_writable) in [("/a", true), ("/a/closed", false)] {
        let set = OperationKind::SetAttributes(SetAttributes {
            location: Location::path(path),
            mtime_ns: Some(5),
            ..SetAttributes::default()
        });
        let worlds = in_three_worlds(&user(1000), &set);
        assert_eq!(
            worlds.map(|it| it.stat(&user(0), path).unwrap().mtime_ns == 5),
            [is_writable, false, false]
        );
    }
}

#[test]
fn moving_a_directory_needs_permission_only_on_its_parents() {
    let rename = OperationKind::Rename(Rename {
        source: Location::path("/a/closed"),
        target: Location::path("/b/moved"),
        ..Rename::default()
    });
    let worlds = in_three_worlds(&user(1000), &rename);
    assert_eq!(
        worlds.map(|it| it.stat(&user(0), "/b/moved").is_ok()),
        [true, false, false]
    );
}

#[test]
fn the_umask_covers_the_sticky_bit_and_parents_never_get_it() {
    let make = OperationKind::Mkdir(Mkdir {
        location: Location::path("/b/c/d"),
        mode: 0o1777,
        parents: true,
    });
    for (umask, expected) in [(0, [0o777, 0o1777]), (0o1000, [0o777; 2])] {
        let worlds = in_three_worlds(&Caller { umask, ..user(0) }, &make);
        let modes =
            worlds.map(|it| ["/b/c", "/b/c/d"].map(|path| it.stat(&user(0), path).unwrap().mode));
        assert_eq!(modes, [expected, [0o1777; 2], [0o1777; 2]]);
    }
}
