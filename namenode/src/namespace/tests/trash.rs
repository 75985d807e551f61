//! The trash and protected hard links.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, ClusterSettings, Location};
use cairn_protocol::messages::operation::{
    ClaimInode, CommitPlace, Create, IfExists, OperationKind, ReleaseInode, RenameMode,
};
use cairn_protocol::messages::trash::{
    DeletionOrigin, Fate, ListTrashRequest, PurgeTrash, RestoreTrash, SetTrashExempt, TrashEntry,
};
use cairn_protocol::{ErrorCode, level};
use proptest::prelude::{ProptestConfig, prop, proptest};

use super::cluster::{Cluster, piece};
use super::model::{self, Step};
use super::world::{GRACE_NS, World, create, mkdir, settings, user};
use crate::namespace::command::{
    ClientCommand, CommandKind, ExpireTrash, RaiseLevel, SetSettings, Sweep,
};
use crate::namespace::{invariants, list_trash};
use crate::store::{self, KeyKind, Read};

pub(super) fn enable(world: &mut World, level: u32) {
    let settings = ClusterSettings {
        trash_retention_ms: 86_400_000,
        protected_hardlinks: true,
        ..settings()
    };
    assert_eq!(
        world
            .command(CommandKind::RaiseLevel(RaiseLevel { level }))
            .code,
        0
    );
    assert_eq!(
        world
            .command(CommandKind::SetSettings(SetSettings { settings }))
            .code,
        0
    );
}

fn world() -> World {
    let mut world = World::new();
    enable(&mut world, level::TRASH);
    world
}

pub(super) fn check(world: &World) {
    assert_eq!(invariants::check_all(&world.store.snapshot()).unwrap(), []);
}

/// Lets the grace pass, and sweeps in small steps.
pub(super) fn sweep(world: &mut World) {
    for _ in 0..2 {
        world.now_ns += GRACE_NS;
        while world.command(CommandKind::Sweep(Sweep { limit: 3 })).more {
            check(world);
        }
    }
    check(world);
}

fn list(world: &World, caller: &Caller, path: &str, complete: bool) -> Vec<TrashEntry> {
    let request = ListTrashRequest {
        path: path.into(),
        complete,
        ..ListTrashRequest::default()
    };
    list_trash(&world.store.snapshot(), caller, &request)
        .unwrap()
        .0
        .entries
}

fn paths(world: &World, uid: u32, path: &str, complete: bool) -> Vec<String> {
    let entries = list(world, &user(uid), path, complete).into_iter();
    entries
        .map(|entry| String::from_utf8(entry.path).unwrap())
        .collect()
}

pub(super) fn restore(
    world: &mut World,
    uid: u32,
    entry: u64,
    path: &str,
) -> Result<Attributes, ErrorCode> {
    let restore = RestoreTrash {
        entry,
        location: Location::path(path),
    };
    Ok(world
        .change(&user(uid), OperationKind::RestoreTrash(restore))?
        .attributes)
}

pub(super) fn expire(world: &mut World, entries: Vec<u64>) {
    assert_eq!(
        world
            .command(CommandKind::ExpireTrash(ExpireTrash {
                entries,
                is_early: false
            }))
            .code,
        0
    );
}

fn step(world: &mut World, uid: u32, step: Step) -> Result<(), ErrorCode> {
    world.change(&user(uid), model::operation(&step)).map(drop)
}

fn link(world: &mut World, uid: u32, source: &str, target: &str) -> Result<(), ErrorCode> {
    step(world, uid, Step::Link(source.into(), target.into(), false))
}

fn file(world: &mut World, uid: u32, path: &str) -> InodeId {
    InodeId(world.create(&user(uid), path).unwrap().attributes.inode)
}

fn rows(world: &World, kind: KeyKind) -> usize {
    world
        .dump()
        .iter()
        .filter(|(key, _)| key[0] == kind as u8)
        .count()
}

fn by_number(world: &World, id: InodeId) -> Result<(), ErrorCode> {
    world
        .stat_at(&user(0), Location::inode(id), false)
        .map(drop)
}

#[test]
fn every_deletion_and_replacement_leaves_an_entry() {
    let mut world = world();
    let root = user(0);
    for path in [
        "/unlinked",
        "/renamed-over",
        "/created-over",
        "/linked-over",
        "/a",
    ] {
        file(&mut world, 0, path);
    }
    world.mkdir(&root, "/empty").unwrap();
    world.mkdir(&root, "/tree").unwrap();
    file(&mut world, 0, "/tree/f");
    world.unlink(&root, "/unlinked").unwrap();
    world
        .rename(&root, "/a", "/renamed-over", RenameMode::Replace)
        .unwrap();
    let replace = Create {
        if_exists: IfExists::Replace as i32,
        ..create("/created-over")
    };
    world.change(&root, OperationKind::Create(replace)).unwrap();
    step(
        &mut world,
        0,
        Step::Link("/created-over".into(), "/linked-over".into(), true),
    )
    .unwrap();
    world
        .change(&root, model::told_later(&Step::Rmdir("/empty".into())))
        .unwrap();
    world.remove_tree(&root, "/tree").unwrap();
    sweep(&mut world);
    assert_eq!(
        paths(&world, 0, "/", true),
        [
            "/unlinked",
            "/renamed-over",
            "/created-over",
            "/linked-over",
            "/empty",
            "/tree",
            "/tree/f"
        ]
    );
    assert_eq!(paths(&world, 0, "/", false)[..2], ["/tree", "/empty"]);
    assert_eq!(paths(&world, 0, "/tree/f", true), ["/tree", "/tree/f"]);
    let entries = list(&world, &root, "/tree", true);
    assert_eq!(entries[0].deleted_ns, entries[1].deleted_ns);
}

#[test]
fn below_level_5_nothing_is_kept_and_the_operations_are_refused() {
    let mut world = World::new();
    enable(&mut world, level::HDFS);
    file(&mut world, 1, "/f");
    link(&mut world, 2, "/f", "/g").unwrap();
    world.unlink(&user(0), "/f").unwrap();
    assert_eq!(rows(&world, KeyKind::Trash), 0);
    assert_eq!(
        restore(&mut world, 0, 1, "/f"),
        Err(ErrorCode::NotSupported)
    );
    let purge = world.next(&user(0), OperationKind::PurgeTrash(PurgeTrash::default()));
    let purge = ClientCommand {
        inherits_group: true,
        ..purge
    };
    assert_eq!(CommandKind::Client(purge).level(), level::TRASH);
}

#[test]
fn after_the_grace_a_kept_inode_is_not_found_and_costs_the_sweep_nothing() {
    let mut world = world();
    let files: Vec<_> = (0..50)
        .map(|n| file(&mut world, 0, &format!("/{n}")))
        .collect();
    for n in 0..50 {
        world.unlink(&user(0), &format!("/{n}")).unwrap();
    }
    assert_eq!(by_number(&world, files[0]), Ok(()));
    sweep(&mut world);
    assert_eq!(
        (rows(&world, KeyKind::Orphan), rows(&world, KeyKind::Trash)),
        (0, 50)
    );
    assert!(!world.command(CommandKind::Sweep(Sweep { limit: 1 })).more);
    assert_eq!(by_number(&world, files[0]), Err(ErrorCode::NotFound));
    let claim = OperationKind::ClaimInode(ClaimInode { inode: files[0].0 });
    assert_eq!(world.apply(&user(0), claim), Err(ErrorCode::NotFound));
    assert_eq!(
        world.store.snapshot().cluster_record().unwrap().file_count,
        0
    );
    assert_eq!(restore(&mut world, 0, 1, "/0").unwrap().inode, files[0].0);
    check(&world);
}

#[test]
fn the_expiry_of_an_old_entry_spares_a_file_that_was_restored_or_deleted_again() {
    let mut world = world();
    let id = file(&mut world, 0, "/f");
    link(&mut world, 0, "/f", "/g").unwrap();
    world.unlink(&user(0), "/f").unwrap();
    world.unlink(&user(0), "/g").unwrap();
    sweep(&mut world);
    restore(&mut world, 0, 1, "/f").unwrap();
    world.unlink(&user(0), "/f").unwrap();
    expire(&mut world, vec![1, 2]);
    sweep(&mut world);
    assert_eq!(restore(&mut world, 0, 3, "/f").unwrap().inode, id.0);
    expire(&mut world, vec![3]);
    sweep(&mut world);
    assert_eq!(world.stat(&user(0), "/f").unwrap().nlink, 1);
}

#[test]
fn an_open_file_outlives_its_entry_and_may_be_linked_again() {
    let mut world = world();
    let ids = ["/expired", "/linked"].map(|path| {
        let id = file(&mut world, 0, path);
        world.unlink(&user(0), path).unwrap();
        world
            .apply(
                &user(0),
                OperationKind::ClaimInode(ClaimInode { inode: id.0 }),
            )
            .unwrap();
        id
    });
    let OperationKind::Link(mut relink) =
        model::operation(&Step::Link(String::new(), "/again".into(), false))
    else {
        unreachable!()
    };
    relink.source = Location::inode(ids[1]);
    world.change(&user(0), OperationKind::Link(relink)).unwrap();
    check(&world);
    expire(&mut world, vec![1, 2]);
    sweep(&mut world);
    assert_eq!(ids.map(|id| by_number(&world, id)), [Ok(()), Ok(())]);
    world
        .apply(
            &user(0),
            OperationKind::ReleaseInode(ReleaseInode { inode: ids[0].0 }),
        )
        .unwrap();
    sweep(&mut world);
    assert_eq!(rows(&world, KeyKind::Inode), 2);
}

#[test]
fn a_directory_is_restored_only_after_its_sweep() {
    let mut world = world();
    world.mkdir(&user(0), "/d").unwrap();
    for n in 0..10 {
        file(&mut world, 0, &format!("/d/{n}"));
    }
    world.remove_tree(&user(0), "/d").unwrap();
    world.command(CommandKind::Sweep(Sweep { limit: 4 }));
    assert_eq!(restore(&mut world, 0, 1, "/d"), Err(ErrorCode::WouldBlock));
    let request = ListTrashRequest {
        path: "/d/9".into(),
        complete: true,
        ..ListTrashRequest::default()
    };
    let page = list_trash(&world.store.snapshot(), &user(0), &request)
        .unwrap()
        .0;
    assert_eq!((page.next, page.is_waiting), (Some(1), true));
    sweep(&mut world);
    for entry in list(&world, &user(0), "/d", true) {
        restore(
            &mut world,
            0,
            entry.id,
            str::from_utf8(&entry.path).unwrap(),
        )
        .unwrap();
    }
    sweep(&mut world);
    assert_eq!(world.names(&user(0), "/d").unwrap().len(), 10);
}

#[test]
fn entries_keep_their_bytes_until_they_are_purged() {
    let mut cluster = Cluster::new();
    enable(&mut cluster.world, level::TRASH);
    let id = cluster.create("/f");
    let grant = cluster.allocate(1, 0).unwrap();
    cluster.unlink("/f");
    // A temporary file is written after it is deleted.
    cluster
        .commit(1, id, vec![piece(&grant, 0, 0, &[7; 100])], CommitPlace::At)
        .unwrap();
    let bytes = |world: &mut World| {
        sweep(world);
        let record = world.store.snapshot().cluster_record().unwrap();
        (record.trash_bytes, record.live_bytes)
    };
    assert_eq!(bytes(&mut cluster.world), (100, 100));
    expire(&mut cluster.world, vec![1]);
    assert_eq!(bytes(&mut cluster.world), (0, 0));
}

#[test]
fn only_the_deleter_the_owner_and_the_superuser_use_an_entry_that_they_can_reach() {
    let mut world = world();
    world.change(&user(0), mkdir("/open", 0o777)).unwrap();
    file(&mut world, 1, "/open/f");
    world.unlink(&user(2), "/open/f").unwrap();
    let seen = |world: &World| [0, 1, 2, 3].map(|uid| paths(world, uid, "/", true).len());
    assert_eq!(seen(&world), [1, 1, 1, 0]);
    assert_eq!(
        restore(&mut world, 3, 1, "/stolen"),
        Err(ErrorCode::NotFound)
    );
    let purge = OperationKind::PurgeTrash(PurgeTrash { entries: vec![1] });
    world.apply(&user(3), purge).unwrap();
    step(&mut world, 0, Step::Chmod("/open".into(), 0o700)).unwrap();
    assert_eq!(seen(&world), [1, 0, 0, 0]);
    assert_eq!(
        restore(&mut world, 1, 1, "/elsewhere"),
        Err(ErrorCode::NotFound)
    );
    step(&mut world, 0, Step::Chmod("/open".into(), 0o755)).unwrap();
    assert_eq!(
        restore(&mut world, 1, 1, "/open/f"),
        Err(ErrorCode::PermissionDenied)
    );
    assert_eq!(
        restore(&mut world, 1, 1, "/open"),
        Err(ErrorCode::AlreadyExists)
    );
    assert_eq!(restore(&mut world, 2, 1, "/f").unwrap().uid, 1);
}

#[test]
fn the_owner_of_a_directory_does_not_purge_the_files_of_others_with_it() {
    let mut world = world();
    world.change(&user(0), mkdir("/open", 0o777)).unwrap();
    world.change(&user(1), mkdir("/open/d", 0o777)).unwrap();
    file(&mut world, 2, "/open/d/f");
    world.unlink(&user(0), "/open/d/f").unwrap();
    step(&mut world, 0, Step::Rmdir("/open/d".into())).unwrap();
    let mut purge = |uid, entry| {
        let purge = OperationKind::PurgeTrash(PurgeTrash {
            entries: vec![entry],
        });
        world.apply(&user(uid), purge).unwrap();
        sweep(&mut world);
        paths(&world, 0, "/", true).len()
    };
    assert_eq!([purge(1, 2), purge(2, 1), purge(1, 2)], [2, 1, 0]);
}

#[test]
fn a_listing_reveals_no_name_out_of_a_directory_that_the_caller_cannot_read() {
    let mut world = world();
    world.change(&user(0), mkdir("/home", 0o711)).unwrap();
    world
        .change(&user(0), mkdir("/home/secret", 0o777))
        .unwrap();
    file(&mut world, 1, "/home/secret/f");
    world.unlink(&user(1), "/home/secret/f").unwrap();
    assert_eq!(paths(&world, 1, "/", true), [""; 0]);
    assert_eq!(paths(&world, 1, "/home/secret", true), ["/home/secret/f"]);
}

#[test]
fn an_exempt_directory_and_a_skipping_request_leave_no_entries() {
    let mut world = world();
    for path in ["/d", "/d/tmp", "/d/tmp/deep", "/skipped"] {
        world.mkdir(&user(1), path).unwrap();
    }
    for path in [
        "/d/kept",
        "/d/tmp/deep/a",
        "/d/tmp/deep/b",
        "/skipped/earlier",
        "/skipped/f",
    ] {
        file(&mut world, 1, path);
    }
    let exempt = OperationKind::SetTrashExempt(SetTrashExempt {
        location: Location::path("/d/tmp"),
        exempt: true,
    });
    assert_eq!(
        world.apply(&user(2), exempt.clone()),
        Err(ErrorCode::NotPermitted)
    );
    world.apply(&user(1), exempt).unwrap();
    world.unlink(&user(1), "/d/tmp/deep/a").unwrap();
    world.unlink(&user(1), "/skipped/earlier").unwrap();
    world.remove_tree(&user(1), "/d").unwrap();
    let remove = world.next(
        &user(1),
        model::operation(&Step::RemoveTree("/skipped".into())),
    );
    world.command(CommandKind::Client(ClientCommand {
        skips_trash: true,
        ..remove
    }));
    sweep(&mut world);
    assert_eq!(paths(&world, 0, "/", true), ["/d", "/d/kept", "/d/tmp"]);
    assert_eq!(rows(&world, KeyKind::Trash), 3);
}

#[test]
fn a_hard_link_to_a_file_of_another_user_needs_read_and_write_permission() {
    let mut world = world();
    file(&mut world, 1, "/f");
    world.symlink(&user(1), "f", "/s").unwrap();
    assert_eq!(
        link(&mut world, 2, "/s", "/l"),
        Err(ErrorCode::NotPermitted)
    );
    for mode in [0o644, 0o622, 0o4666, 0o2676] {
        step(&mut world, 1, Step::Chmod("/f".into(), mode)).unwrap();
        assert_eq!(
            link(&mut world, 2, "/f", "/l"),
            Err(ErrorCode::NotPermitted),
            "{mode:o}"
        );
    }
    link(&mut world, 1, "/f", "/owner").unwrap();
    link(&mut world, 0, "/f", "/superuser").unwrap();
    step(&mut world, 1, Step::Chmod("/f".into(), 0o666)).unwrap();
    link(&mut world, 2, "/f", "/l").unwrap();
}

#[test]
fn the_invariants_report_an_inode_whose_entry_is_missing() {
    let mut world = world();
    file(&mut world, 0, "/f");
    world.unlink(&user(0), "/f").unwrap();
    sweep(&mut world);
    let mut txn = world.store.begin();
    txn.delete(store::trash::ENTRIES.encode(1));
    let problems = invariants::check_page(&txn, &[], usize::MAX)
        .unwrap()
        .problems;
    assert_eq!(
        Vec::from_iter(problems.iter().map(|it| it.invariant)),
        ["I12", "I12"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_keep_the_invariants_and_an_emptied_trash_leaves_nothing(
        steps in prop::collection::vec((model::step(), 0..12u8, 0..8u64), 1..100),
    ) {
        let mut world = world();
        for (change, extra, back) in steps {
            if !matches!(change, Step::Stat(..)) {
                let _ = step(&mut world, 0, change);
            }
            let last = world.store.snapshot().cluster_record().unwrap().last_trash_entry;
            let entry = last.saturating_sub(back);
            match extra {
                0 => drop(restore(&mut world, 0, entry, ["/a", "/b", "/a/c", "/b/a"][back as usize % 4])),
                1 => expire(&mut world, vec![entry]),
                2 => drop(world.command(CommandKind::Sweep(Sweep { limit: 2 }))),
                3 => sweep(&mut world),
                4 | 5 => drop(world.remove_tree(&user(0), ["/a", "/b", "/c"][back as usize % 3])),
                _ => {}
            }
            check(&world);
        }
        for name in world.names(&user(0), "/").unwrap() {
            world.remove_tree(&user(0), &format!("/{name}")).unwrap();
        }
        let last = world.store.snapshot().cluster_record().unwrap().last_trash_entry;
        expire(&mut world, (1..=last).collect());
        sweep(&mut world);
        assert_eq!((rows(&world, KeyKind::Inode), rows(&world, KeyKind::Trash)), (1, 0));
    }
}

#[test]
fn only_the_superuser_names_another_deleter() {
    let mut world = World::new();
    enable(&mut world, level::RESTORES);
    for (uid, recorded) in [(0, 7), (1, 1)] {
        file(&mut world, 1, "/f");
        let mut remove = world.next(&user(uid), model::operation(&Step::RemoveTree("/f".into())));
        remove.origins = vec![DeletionOrigin {
            deleter: Some(7),
            run_ns: 5,
            ..DeletionOrigin::plain()
        }];
        let command = CommandKind::Client(remove);
        assert_eq!(command.level(), level::RESTORES);
        world.command(command);
        assert_eq!(list(&world, &user(0), "/f", false)[0].deleter, recorded);
    }
}

#[test]
fn a_tombstone_keeps_nothing_and_expires_without_harm_to_the_restored_file() {
    let mut world = World::new();
    enable(&mut world, level::RESTORES);
    for path in ["/restored", "/purged", "/evicted"] {
        file(&mut world, 1, path);
        world.unlink(&user(1), path).unwrap();
    }
    restore(&mut world, 1, 1, "/restored").unwrap();
    world
        .apply(
            &user(1),
            OperationKind::PurgeTrash(PurgeTrash {
                entries: vec![1, 2],
            }),
        )
        .unwrap();
    world.command(CommandKind::ExpireTrash(ExpireTrash {
        entries: vec![1, 2, 3],
        is_early: true,
    }));
    sweep(&mut world);
    let request = ListTrashRequest {
        path: "/".into(),
        complete: true,
        with_tombstones: true,
        ..ListTrashRequest::default()
    };
    let history = |world: &World| {
        list_trash(&world.store.snapshot(), &user(1), &request)
            .unwrap()
            .0
    };
    let before = history(&world);
    assert_eq!(
        Vec::from_iter(before.details.iter().map(|it| it.fate())),
        [Fate::Restored, Fate::Purged, Fate::Evicted]
    );
    assert_eq!(paths(&world, 0, "/", true), [""; 0]);
    assert_eq!(
        restore(&mut world, 1, 1, "/again"),
        Err(ErrorCode::NotFound)
    );
    expire(&mut world, vec![1, 2, 3]);
    sweep(&mut world);
    assert_eq!(history(&world).expired_ns, before.entries[2].deleted_ns);
    assert_eq!(
        (rows(&world, KeyKind::Trash), rows(&world, KeyKind::Inode)),
        (0, 2)
    );
    assert_eq!(world.names(&user(1), "/").unwrap(), ["restored"]);
}

#[test]
fn a_time_bounds_the_scan_although_a_sweep_adds_older_deletions_later() {
    for (level, first) in [(level::RESTORES, 1), (level::SCALE, 2)] {
        let mut world = World::new();
        enable(&mut world, level);
        world.mkdir(&user(0), "/old").unwrap();
        world.mkdir(&user(0), "/new").unwrap();
        for n in 0..10 {
            file(&mut world, 0, &format!("/old/{n}"));
        }
        world.remove_tree(&user(0), "/old").unwrap();
        world.now_ns += GRACE_NS;
        world.remove_tree(&user(0), "/new").unwrap();
        sweep(&mut world);
        let since_ns = list(&world, &user(0), "/new", true)[0].deleted_ns;
        for complete in [true, false] {
            let request = ListTrashRequest {
                path: "/".into(),
                complete,
                since_ns,
                ..ListTrashRequest::default()
            };
            let page = list_trash(&world.store.snapshot(), &user(0), &request)
                .unwrap()
                .0;
            assert_eq!(page.entries.iter().map(|it| it.id).min(), Some(first));
        }
    }
}
