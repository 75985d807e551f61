//! The table `link`: the pass keeps it, and the scan fills it while names change.

use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{
    Link, OperationKind, RemoveTree, Rename, Transaction, Unlink,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::world::{World, create, mkdir, user};
use crate::namespace::command::{CommandKind, RaiseLevel, ScanLinks, Sweep};
use crate::namespace::{invariants, links};
use crate::store::{self, AppliedState, KeyKind, Read};

fn raise(world: &mut World, level: u32) {
    assert_eq!(
        world
            .command(CommandKind::RaiseLevel(RaiseLevel { level }))
            .code,
        0
    );
}

pub(super) fn link(source: &str, target: &str) -> OperationKind {
    OperationKind::Link(Link {
        source: Location::path(source),
        location: Location::path(target),
        if_exists: 0,
    })
}

fn random_operation(rng: &mut StdRng) -> OperationKind {
    let directory = format!("/d{}", rng.random_range(0..3));
    let mut path = || format!("/d{}/f{}", rng.random_range(0..3), rng.random_range(0..5));
    let (a, b) = (path(), path());
    match rng.random_range(0..40) {
        0 => OperationKind::RemoveTree(RemoveTree {
            location: Location::path(directory),
        }),
        1..8 => mkdir(&directory, 0o755),
        8..14 => OperationKind::Create(create(&a)),
        14..27 => link(&a, &b),
        27..34 => OperationKind::Rename(Rename {
            source: Location::path(a),
            target: Location::path(b),
            mode: rng.random_range(0..3),
        }),
        _ => OperationKind::Unlink(Unlink {
            location: Location::path(a),
        }),
    }
}

fn random_step(world: &mut World, rng: &mut StdRng) {
    let operation = match rng.random_range(0..10) {
        0 => return drop(world.command(CommandKind::Sweep(Sweep { limit: 2 }))),
        1..4 => OperationKind::Transaction(Transaction {
            operations: (0..2).map(|_| random_operation(rng).into()).collect(),
            ..Transaction::default()
        }),
        _ => random_operation(rng),
    };
    world.outcome(&user(0), operation);
}

#[test]
fn the_table_equals_the_entries_during_and_after_the_scan() {
    for seed in 0..12 {
        let (mut world, mut rng) = (World::new(), StdRng::seed_from_u64(seed));
        for _ in 0..120 {
            random_step(&mut world, &mut rng);
        }
        assert!(
            world
                .dump()
                .iter()
                .all(|(key, _)| key[0] != KeyKind::Link as u8)
        );
        raise(&mut world, level::QUOTAS);
        for step in 0..240 {
            if step % 8 == 0 {
                world.command(CommandKind::ScanLinks(ScanLinks { limit: 1 }));
            }
            random_step(&mut world, &mut rng);
            let problems = invariants::check_all(&world.store.snapshot()).unwrap();
            assert_eq!(problems, [], "seed {seed}, step {step}");
        }
        assert!(world.store.snapshot().cluster_record().unwrap().links_ready);
    }
}

#[test]
fn the_home_of_a_file_is_the_first_directory_that_still_names_it() {
    let (mut world, root) = (World::new(), user(0));
    raise(&mut world, level::QUOTAS);
    let [a, b] = ["/a", "/b"].map(|path| world.mkdir(&root, path).unwrap().attributes.inode);
    let id = InodeId(world.create(&root, "/b/f").unwrap().attributes.inode);
    let home = |world: &World| {
        let snapshot = world.store.snapshot();
        let record = store::inode::get(&snapshot, id).unwrap().unwrap();
        links::home(&snapshot, id, &record).unwrap().map(|id| id.0)
    };
    assert_eq!(home(&world), Some(b));
    world.apply(&root, link("/b/f", "/a/f")).unwrap();
    assert_eq!(home(&world), Some(a));
    world.unlink(&root, "/a/f").unwrap();
    assert_eq!(home(&world), Some(b));
    world.unlink(&root, "/b/f").unwrap();
    assert_eq!(home(&world), None);
}

#[test]
fn fsck_reports_a_missing_link() {
    let (mut world, root) = (World::new(), user(0));
    raise(&mut world, level::QUOTAS);
    let id = InodeId(world.create(&root, "/f").unwrap().attributes.inode);
    world.apply(&root, link("/f", "/g")).unwrap();
    let mut txn = world.store.begin();
    store::link::set(&mut txn, id, InodeId::ROOT, 0);
    txn.commit(AppliedState::default()).unwrap();
    let page = invariants::check_page(&world.store.snapshot(), &[], 100).unwrap();
    assert_eq!(page.problems.len(), 3, "{:?}", page.problems);
}
