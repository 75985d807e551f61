//! Encryption at rest, the snapshots of backup jobs, and the logs of level 15 under the new rules.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::backup_job::{BackupJob, JOB_XATTR_PREFIX, JobSnapshot};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::encryption::{DirectoryEncryption, EncryptionKind, EncryptionReport};
use cairn_protocol::messages::operation::{OperationKind, SetXattr};
use cairn_protocol::messages::snapshot::{ChangeSnapshots, SnapshotAction};
use cairn_protocol::{ErrorCode, level};
use prost::Message;

use super::cluster::register;
use super::world::{World, user};
use super::{level_14, recorded};
use crate::namespace::command::{CommandKind, ForgetDatanode, RecordEncryption, RequireEncryption};
use crate::namespace::invariants;
use crate::store::{ENCRYPTION_REPORTS, Read};

fn upgraded() -> World {
    let mut world = World::new();
    level_14::raise(&mut world, level::V0_5);
    world
}

#[test]
fn only_sufficient_reports_of_all_datanodes_allow_the_requirement() {
    let mut world = upgraded();
    let datanode = world.command(register(1)).id;
    let require = |world: &mut World, is_required| {
        let outcome = world.command(CommandKind::RequireEncryption(RequireEncryption {
            is_required,
        }));
        let cluster = world.store.snapshot().cluster_record().unwrap();
        (outcome.code == 0, cluster.requires_encryption)
    };
    assert_eq!(require(&mut world, true), (false, false));
    for (kind, is_accepted) in [
        (Some(EncryptionKind::Fscrypt), true),
        (Some(EncryptionKind::Declared), true),
        (None, false),
        (Some(EncryptionKind::None), false),
    ] {
        let report = EncryptionReport {
            directories: vec![
                DirectoryEncryption::new("/a".as_ref(), Some(EncryptionKind::DmCrypt)),
                DirectoryEncryption::new("/b".as_ref(), kind),
            ],
        };
        world.command(CommandKind::RecordEncryption(RecordEncryption {
            datanode,
            report,
        }));
        assert_eq!(require(&mut world, true), (is_accepted, is_accepted));
        assert_eq!(require(&mut world, false), (true, false));
    }
    world.command(CommandKind::ForgetDatanode(ForgetDatanode { datanode }));
    assert_eq!(
        ENCRYPTION_REPORTS
            .get(&world.store.snapshot(), DatanodeId(datanode))
            .unwrap(),
        None
    );
    assert_eq!(require(&mut world, true), (true, true));
}

#[test]
fn an_owner_deletes_only_snapshots_that_no_backup_job_uses() {
    let (mut world, root, owner) = (upgraded(), user(0), user(7));
    let directory = world.mkdir(&owner, "/d").unwrap().attributes.inode;
    let change = |action| {
        OperationKind::ChangeSnapshots(ChangeSnapshots {
            location: Location::path("/d"),
            requires_flush: false,
            carries_versions: false,
            action: Some(action),
        })
    };
    world
        .apply(&root, change(SnapshotAction::Allow(true)))
        .unwrap();
    let (used, other) = ("backup-my-job-1", "backup-my-job-2");
    for name in [used, other] {
        world
            .apply(&root, change(SnapshotAction::Create(name.into())))
            .unwrap();
    }
    let (mut job, mut snapshot) = (BackupJob::default(), JobSnapshot::default());
    (snapshot.directory, snapshot.name) = (directory, used.to_owned());
    job.last = Some(snapshot);
    let store = OperationKind::SetXattr(SetXattr {
        location: Location::path("/"),
        name: format!("{JOB_XATTR_PREFIX}my-job").into(),
        value: job.encode_to_vec(),
        ..SetXattr::default()
    });
    world.apply(&root, store).unwrap();
    for (caller, name, refusal) in [
        (&owner, used, Some(ErrorCode::NotPermitted)),
        (&owner, other, None),
        (&root, used, None),
    ] {
        let deleted = world.apply(caller, change(SnapshotAction::Delete(name.into())));
        assert_eq!(deleted.err(), refusal);
    }
}

/// These logs reach the rules of expiry and of journals, which level 16 has changed.
#[test]
fn the_commands_of_level_15_keep_the_invariants() {
    replay_at_the_next_level(level::V0_4);
}

pub(super) fn replay_at_the_next_level(recorded: u32) {
    for log in recorded::batches(recorded) {
        let mut world = World::unfounded();
        for mut batch in log {
            for command in &mut batch.commands {
                if let Some(CommandKind::RaiseLevel(raise)) = &mut command.kind
                    && raise.level == recorded
                {
                    raise.level = recorded + 1;
                }
            }
            world.now_ns = batch.stamp_ns;
            world.batch(batch.commands);
        }
        assert_eq!(invariants::check_all(&world.store.snapshot()).unwrap(), []);
    }
}
