//! The unnamed file in which a large append is staged (ADR 59).

use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{Concat, Create, OperationKind};
use cairn_protocol::{ErrorCode, level};

use super::level_14::raise;
use super::world::{World, create, user};

fn stage(world: &mut World, caller: &Caller, directory_or_file: u64) -> Result<u64, ErrorCode> {
    let create = OperationKind::Create(Create {
        location: Location::inode(directory_or_file.into()),
        orphan: true,
        ..create("")
    });
    Ok(world.change(caller, create)?.attributes.inode)
}

fn attach(world: &mut World, caller: &Caller, staged: u64) -> Result<(), ErrorCode> {
    let concat = OperationKind::Concat(Concat {
        target: Location::path("/log"),
        sources: vec![Location::inode(staged.into())],
    });
    world.change(caller, concat).map(drop)
}

#[test]
fn an_append_is_staged_only_from_level_16_and_only_by_a_user_who_may_write() {
    let (mut world, owner) = (World::new(), user(7));
    raise(&mut world, level::V0_4);
    let file = world.create(&owner, "/log").unwrap().attributes.inode;
    let refused = stage(&mut world, &owner, file);
    assert_eq!(refused, Err(ErrorCode::NotADirectory));
    let root = world.stat(&owner, "/").unwrap().inode;
    let unnamed = stage(&mut world, &owner, root).unwrap();
    let refused = attach(&mut world, &owner, unnamed);
    assert_eq!(refused, Err(ErrorCode::InvalidArgument));

    raise(&mut world, level::V0_5);
    let refused = stage(&mut world, &user(8), file);
    assert_eq!(refused, Err(ErrorCode::PermissionDenied));
    let staged = stage(&mut world, &owner, file).unwrap();
    assert_eq!(attach(&mut world, &owner, staged), Ok(()));
}
