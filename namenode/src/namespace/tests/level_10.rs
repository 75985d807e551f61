//! The commands of feature level 10.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::background::BackgroundSettings;
use cairn_protocol::messages::common::{ClusterSettings, InodeKind, Location};
use cairn_protocol::messages::operation::{Create, OperationKind};
use cairn_protocol::{ErrorCode, level};

use super::world::{World, settings, user};
use crate::namespace::command::{Clearance, CommandKind, RaiseLevel, SetBackgroundSettings};
use crate::store::Read;

fn world_at(level: u32) -> World {
    let mut world = World::new();
    assert_eq!(
        world
            .command(CommandKind::RaiseLevel(RaiseLevel { level }))
            .code,
        0
    );
    world
}

fn limits(
    bandwidth: Option<u64>,
    copies: Option<u32>,
    delay_ms: Option<u64>,
) -> BackgroundSettings {
    BackgroundSettings {
        bandwidth,
        copies_per_datanode: copies,
        repair_delay_max_ms: delay_ms,
    }
}

fn set(
    world: &mut World,
    change: BackgroundSettings,
    replication: Option<u32>,
) -> Result<(), ErrorCode> {
    let settings = replication.map(|replication| ClusterSettings {
        replication,
        ..settings()
    });
    let command = SetBackgroundSettings { change, settings };
    let outcome = world.command(CommandKind::SetBackgroundSettings(command));
    ErrorCode::from_number(outcome.code).map_or(Ok(()), Err)
}

fn stored(world: &World) -> (Option<BackgroundSettings>, u32) {
    let cluster = world.store.snapshot().cluster_record().unwrap();
    (cluster.background, cluster.settings.unwrap().replication)
}

#[test]
fn background_settings_need_level_10() {
    let mut world = world_at(level::RESTORES);
    let refused = set(&mut world, limits(None, Some(2), None), None);
    assert_eq!(refused, Err(ErrorCode::NotSupported));
    assert_eq!(stored(&world).0, None);
}

#[test]
fn a_change_of_background_settings_keeps_what_it_omits() {
    let mut world = world_at(level::SCALE);
    set(
        &mut world,
        limits(Some(1 << 40), Some(1), Some(86_400_000)),
        Some(7),
    )
    .unwrap();
    set(&mut world, limits(Some(1 << 20), None, Some(0)), None).unwrap();
    set(&mut world, limits(None, Some(64), None), None).unwrap();
    assert_eq!(
        stored(&world),
        (Some(limits(Some(1 << 20), Some(64), Some(0))), 7)
    );
}

#[test]
fn one_setting_out_of_range_refuses_the_whole_change() {
    let mut world = world_at(level::SCALE);
    let before = stored(&world);
    for (change, replication) in [
        (limits(Some((1 << 20) - 1), Some(2), None), 7),
        (limits(Some((1 << 40) + 1), None, None), 7),
        (limits(None, Some(0), None), 7),
        (limits(None, Some(65), None), 7),
        (limits(None, None, Some(86_400_001)), 7),
        (limits(None, Some(2), None), 0),
    ] {
        let refused = set(&mut world, change, Some(replication));
        assert_eq!(refused, Err(ErrorCode::InvalidArgument), "{change:?}");
        assert_eq!(stored(&world), before);
    }
}

#[test]
fn a_command_changes_only_the_directories_of_its_clearance() {
    let mut world = world_at(level::SCALE);
    let create = Create {
        location: Location::path("/f"),
        kind: InodeKind::File.into(),
        mode: 0o644,
        ..Create::default()
    };
    let mut command = world.next(&user(0), OperationKind::Create(create));
    for (directories, code, files) in [
        (vec![], ErrorCode::Delegated as u32, 0),
        (vec![InodeId::ROOT.0], 0, 1),
    ] {
        command.clearance = Some(Clearance { directories });
        assert_eq!(
            world.command(CommandKind::Client(command.clone())).code,
            code
        );
        assert_eq!(
            world.store.snapshot().cluster_record().unwrap().file_count,
            files
        );
    }
}
