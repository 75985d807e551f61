//! Who can publish a bucket, and what an anonymous reader can then reach.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::bucket::{BucketSetting, POLICY_XATTR};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::object::ObjectLocation;
use cairn_protocol::messages::operation::{OperationKind, SetXattr};
use cairn_protocol::messages::query::{Extents, QueryKind};
use cairn_protocol::{ErrorCode, level};
use prost::Message;

use super::world::{World, mkdir, user};
use crate::namespace::command::{CommandKind, RaiseLevel};
use crate::namespace::{bucket_settings, query_anonymously};

const OWNER: u32 = 1000;

fn with_bucket(level: u32, mode: u32) -> World {
    let mut world = World::new();
    assert_eq!(
        world
            .command(CommandKind::RaiseLevel(RaiseLevel { level }))
            .code,
        0
    );
    world.apply(&user(OWNER), mkdir("/b", mode)).unwrap();
    world
}

fn publish(world: &mut World, uid: u32) -> Result<(), ErrorCode> {
    let location = Location::path("/b");
    let setting = BucketSetting {
        identity: bucket_settings(&world.store.snapshot(), &location)
            .unwrap()
            .identity,
        document: "{}".to_owned(),
    };
    let set = SetXattr {
        location,
        name: POLICY_XATTR.into(),
        value: setting.encode_to_vec(),
        ..SetXattr::default()
    };
    world
        .apply(&user(uid), OperationKind::SetXattr(set))
        .map(drop)
}

#[test]
fn only_the_owner_publishes_a_bucket_and_only_from_level_13() {
    let mut world = with_bucket(level::IDENTITY - 1, 0o777);
    assert_eq!(publish(&mut world, OWNER), Err(ErrorCode::NotSupported));
    let mut world = with_bucket(level::IDENTITY, 0o777);
    assert_eq!(publish(&mut world, OWNER + 1), Err(ErrorCode::NotPermitted));
    assert_eq!(publish(&mut world, OWNER), Ok(()));
}

#[test]
fn an_anonymous_reader_locates_only_the_published_object_that_it_names() {
    let mut world = with_bucket(level::IDENTITY, 0o700);
    let [inside, outside] =
        ["/b/k", "/k"].map(|path| world.create(&user(OWNER), path).unwrap().attributes.inode);
    let locates = |world: &World, inode| {
        let scope = ObjectLocation {
            bucket: Location::path("/b"),
            key: "k".to_owned(),
        };
        let query = QueryKind::Extents(Extents {
            location: Location::inode(InodeId(inode)),
            ..Extents::default()
        });
        query_anonymously(&world.store.snapshot(), &scope, &query).is_ok()
    };
    assert!(!locates(&world, inside));
    publish(&mut world, OWNER).unwrap();
    assert!(locates(&world, inside));
    assert!(!locates(&world, outside));
    assert_eq!(
        world.stat(&user(OWNER + 1), "/b/k"),
        Err(ErrorCode::PermissionDenied)
    );
}
