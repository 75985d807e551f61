//! Totals against a full walk, and quotas.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{InodeKind, Location};
use cairn_protocol::messages::operation::{
    ChunkGrant, CloneRange, Commit, CommitPlace, Create, Delegate, OperationKind, RenameMode,
    SetAttributes, Step as FlushedStep, Transaction, WriteBehind,
};
use cairn_protocol::messages::query::{QueryKind, QueryResult};
use cairn_protocol::messages::quota::{GetUsage, LimitChange, ListQuotas, SetQuota, Totals, Usage};
use cairn_protocol::{ErrorCode, level};
use proptest::prelude::{ProptestConfig, prop, proptest};

use super::cluster::{Cluster, piece};
use super::model::{self, Step};
use super::trash::{enable, restore};
use super::world::{GRACE_NS, World, create, mkdir, user};
use crate::namespace::command::{CommandKind, ScanLinks, ScanUsage, SettleUsage, Sweep};
use crate::namespace::invariants;
use crate::store::{self, Read};

/// A cluster whose session has a chunk to commit from.
struct Site {
    world: World,
    grant: ChunkGrant,
    written: u64,
}

impl Site {
    fn at(level: u32) -> Self {
        let mut cluster = Cluster::new();
        enable(&mut cluster.world, level);
        let grant = cluster.allocate(1, 0).unwrap();
        Self {
            world: cluster.world,
            grant,
            written: 0,
        }
    }

    /// `/q` with these limits, and `/other`.
    fn limited(names: Option<u64>, space: Option<u64>) -> Self {
        let mut site = Self::at(level::QUOTAS);
        site.run(mkdir("/q", 0o777)).unwrap();
        site.run(mkdir("/other", 0o777)).unwrap();
        site.run(set_quota("/q", names, space)).unwrap();
        site
    }

    fn run(&mut self, operation: OperationKind) -> Result<(), ErrorCode> {
        self.world.apply(&user(0), operation).map(drop)
    }

    fn step(&mut self, step: Step) -> Result<(), ErrorCode> {
        self.run(model::operation(&step))
    }

    fn commit(&mut self, location: Location, length: usize) -> OperationKind {
        let extents = vec![piece(&self.grant, self.written, 0, &vec![1; length])];
        self.written += length as u64;
        let place = CommitPlace::Append as i32;
        OperationKind::Commit(Commit {
            location,
            extents,
            place,
            ..Commit::default()
        })
    }

    fn append(&mut self, location: Location, length: usize) -> Result<(), ErrorCode> {
        let commit = self.commit(location, length);
        self.run(commit)
    }

    fn put(&mut self, path: &str, length: usize) -> Result<(), ErrorCode> {
        self.run(OperationKind::Create(create(path)))?;
        self.append(Location::path(path), length)
    }

    fn settle(&mut self, limit: usize) {
        let directories = store::usage::unsettled(&self.world.store.snapshot(), 0, limit).unwrap();
        self.world
            .command(CommandKind::SettleUsage(SettleUsage { directories }));
    }

    fn usage(&self, uid: u32, path: &str) -> Result<Usage, ErrorCode> {
        let query = GetUsage {
            location: Location::path(path),
            limits_only: false,
            largest: true,
        };
        match self.world.query(&user(uid), &QueryKind::GetUsage(query))? {
            QueryResult::Usage(usage) => Ok(usage),
            other => panic!("{other:?}"),
        }
    }

    fn check(&self) {
        assert_eq!(
            invariants::check_all(&self.world.store.snapshot()).unwrap(),
            []
        );
    }
}

pub(super) fn set_quota(path: &str, names: Option<u64>, space: Option<u64>) -> OperationKind {
    OperationKind::SetQuota(SetQuota {
        location: Location::path(path),
        names: Some(LimitChange { limit: names }),
        space: Some(LimitChange { limit: space }),
        ..SetQuota::default()
    })
}

fn rename(source: &str, target: &str) -> Step {
    Step::Rename(source.into(), target.into(), RenameMode::Replace)
}

const REFUSED: Result<(), ErrorCode> = Err(ErrorCode::QuotaExceeded);

#[test]
fn a_name_quota_is_exact_and_its_refusal_names_the_limit_and_the_directory() {
    let mut site = Site::limited(Some(3), None);
    site.run(mkdir("/q/a", 0o755)).unwrap();
    site.put("/q/a/f", 1).unwrap();
    let refused = site.world.outcome(&user(0), mkdir("/q/a/b", 0o755));
    assert_eq!(
        refused.message,
        "the name quota of /q is 3 names, and this needs 4"
    );
    assert_eq!(
        site.step(Step::Link("/q/a/f".into(), "/q/g".into(), false)),
        REFUSED
    );
    site.step(rename("/q/a/f", "/q/f")).unwrap();
    site.step(Step::Unlink("/q/f".into())).unwrap();
    site.run(mkdir("/q/a/b", 0o755)).unwrap();
    site.step(rename("/q", "/moved")).unwrap();
    assert_eq!(
        restore(&mut site.world, 0, 1, "/moved/f").map(drop),
        REFUSED
    );
    let refused = site.world.outcome(&user(0), mkdir("/moved/c", 0o755));
    assert!(
        refused.message.contains("inode 2 (set as /q)"),
        "{}",
        refused.message
    );
    let listed = site
        .world
        .query(&user(0), &QueryKind::ListQuotas(ListQuotas::default()));
    assert!(
        matches!(listed, Ok(QueryResult::QuotaListing(it)) if it.directories[0].path == b"/moved")
    );
    site.check();
}

#[test]
fn a_space_quota_counts_replicas_and_no_holes_and_only_growth_is_refused() {
    let mut site = Site::limited(None, Some(300));
    site.put("/q/f", 100).unwrap();
    assert_eq!(site.append(Location::path("/q/f"), 1), REFUSED);
    site.step(Step::Truncate("/q/f".into(), 1 << 40)).unwrap();
    let more = SetAttributes {
        location: Location::path("/q/f"),
        replication: Some(4),
        ..SetAttributes::default()
    };
    assert_eq!(site.run(OperationKind::SetAttributes(more)), REFUSED);
    site.run(set_quota("/q", None, Some(10))).unwrap();
    site.step(Step::Truncate("/q/f".into(), 50)).unwrap();
    site.put("/other/g", 50).unwrap();
    site.step(rename("/other/g", "/q/f")).unwrap();
    assert_eq!(site.usage(0, "/q").unwrap().totals.space, 150);
}

#[test]
fn a_tree_moves_into_a_quota_only_if_it_fits_and_a_transaction_is_judged_as_a_whole() {
    let mut site = Site::limited(None, Some(300));
    site.put("/q/old", 60).unwrap();
    site.put("/other/new", 60).unwrap();
    site.settle(100);
    assert_eq!(site.step(rename("/other", "/q/other")), REFUSED);
    let steps = [rename("/other", "/q/other"), Step::Unlink("/q/old".into())];
    let operations = steps
        .iter()
        .map(|step| model::operation(step).into())
        .collect();
    site.run(OperationKind::Transaction(Transaction {
        preconditions: Vec::new(),
        operations,
    }))
    .unwrap();
    site.settle(100);
    let root = site.usage(0, "/").unwrap();
    assert_eq!((root.totals.space, root.largest[0].totals.names), (180, 2));
}

#[test]
fn removing_a_hard_link_succeeds_although_the_bytes_move_into_a_full_quota() {
    let mut site = Site::limited(None, Some(0));
    site.put("/f", 10).unwrap();
    site.step(Step::Link("/f".into(), "/q/f".into(), false))
        .unwrap();
    site.step(Step::Unlink("/f".into())).unwrap();
    assert_eq!(site.usage(0, "/q").unwrap().totals.space, 30);
    site.check();
}

#[test]
fn an_upload_fails_as_soon_as_it_cannot_fit_and_is_checked_again_when_it_is_linked() {
    let mut site = Site::limited(None, Some(300));
    let unnamed = OperationKind::Create(Create {
        orphan: true,
        ..create("/q")
    });
    let upload = Location::inode(InodeId(
        site.world
            .change(&user(0), unnamed)
            .unwrap()
            .attributes
            .inode,
    ));
    site.append(upload.clone(), 90).unwrap();
    assert_eq!(site.append(upload.clone(), 20), REFUSED);
    site.put("/q/meanwhile", 20).unwrap();
    let OperationKind::Link(mut link) =
        model::operation(&Step::Link(String::new(), "/q/f".into(), false))
    else {
        unreachable!()
    };
    link.source = upload;
    assert_eq!(site.run(OperationKind::Link(link)), REFUSED);
}

#[test]
fn acknowledged_steps_overdraw_and_lead_to_a_recall_and_no_new_delegation() {
    let mut site = Site::limited(Some(1_000_000), None);
    let made = site.world.change(
        &user(0),
        model::told_later(&Step::Mkdir("/q/own".into(), 0o755)),
    );
    let own = made.unwrap().attributes.inode;
    let symlink = |name: &str| Step::Symlink("x".into(), format!("/q/own/{name}"));
    let flushed = site
        .world
        .outcome(&user(0), model::told_later(&symlink("a")));
    assert_eq!((flushed.code, flushed.id), (0, 0));
    site.run(set_quota("/q", Some(4), None)).unwrap();
    let made = site.world.change(
        &user(0),
        model::told_later(&Step::Mkdir("/q/last".into(), 0o755)),
    );
    let last = made.unwrap().attributes;
    let record = store::inode::get(&site.world.store.snapshot(), InodeId(last.inode)).unwrap();
    assert!(last.has_acl && record.unwrap().delegated_to == 0);
    let take = Delegate {
        take: vec![last.inode],
        give_back: Vec::new(),
    };
    assert_eq!(site.run(OperationKind::Delegate(take)), REFUSED);
    assert_eq!(
        site.run(model::told_later(&Step::Mkdir("/q/more".into(), 0o755))),
        REFUSED
    );
    assert_eq!(site.step(symlink("b")), REFUSED);
    let flushed = site
        .world
        .outcome(&user(0), model::told_later(&symlink("b")));
    assert_eq!((flushed.code, flushed.id), (0, own));
}

#[test]
fn an_acknowledged_move_into_a_delegated_directory_is_accepted_at_any_size() {
    let mut site = Site::limited(None, Some(2 << 30));
    site.run(model::told_later(&Step::Mkdir("/q/own".into(), 0o755)))
        .unwrap();
    site.put("/other/0", 60 << 20).unwrap();
    for copy in 1..40 {
        let path = format!("/other/{copy}");
        site.run(OperationKind::Create(create(&path))).unwrap();
        site.run(OperationKind::CloneRange(CloneRange {
            source: Location::path("/other/0"),
            target: Location::path(path),
            length: 60 << 20,
            ..CloneRange::default()
        }))
        .unwrap();
    }
    site.settle(100);
    assert_eq!(
        site.run(model::told_later(&rename("/other", "/q/moved"))),
        REFUSED
    );
    site.run(model::told_later(&rename("/other", "/q/own/moved")))
        .unwrap();
    // The directory is now far over its limit, and what the mount acknowledges next still lands.
    site.put("/q/own/next", 1).unwrap();
    let commit = site.commit(Location::path("/q/own/next"), 1);
    let steps = vec![FlushedStep {
        operation: commit.into(),
        ..FlushedStep::default()
    }];
    site.run(OperationKind::WriteBehind(WriteBehind { steps }))
        .unwrap();
    site.check();
}

#[test]
fn a_file_that_is_streamed_after_its_close_is_accepted_until_the_delegation_is_returned() {
    let mut site = Site::limited(None, Some(2 << 30));
    let own = site.world.change(
        &user(0),
        model::told_later(&Step::Mkdir("/q/own".into(), 0o755)),
    );
    let own = own.unwrap().attributes.inode;
    site.put("/q/own/f", 1).unwrap();
    site.run(set_quota("/q", None, Some(100))).unwrap();
    let commit = site.commit(Location::path("/q/own/f"), 1000);
    let streamed = site.world.outcome(&user(0), commit);
    assert_eq!((streamed.code, streamed.id), (0, own));
    let give_back = Delegate {
        take: Vec::new(),
        give_back: vec![own],
    };
    site.run(OperationKind::Delegate(give_back)).unwrap();
    assert_eq!(site.append(Location::path("/q/own/f"), 1), REFUSED);
    site.check();
}

#[test]
fn only_the_superuser_sets_a_quota_and_totals_need_permission_to_list() {
    let mut site = Site::limited(Some(5), None);
    assert_eq!(
        site.world.apply(&user(1), set_quota("/q", None, None)),
        Err(ErrorCode::NotPermitted)
    );
    assert_eq!(
        site.run(set_quota("/q", Some(0), None)),
        Err(ErrorCode::InvalidArgument)
    );
    site.put("/f", 1).unwrap();
    assert_eq!(
        site.run(set_quota("/f", Some(1), None)),
        Err(ErrorCode::NotADirectory)
    );
    site.step(Step::Chmod("/q".into(), 0o711)).unwrap();
    assert_eq!(site.usage(1, "/q"), Err(ErrorCode::PermissionDenied));
    assert_eq!(site.usage(1, "/").unwrap().largest.len(), 1);
    let mut old = Site::at(level::TRASH);
    assert_eq!(
        old.run(set_quota("/", Some(9), None)),
        Err(ErrorCode::NotSupported)
    );
}

#[test]
fn the_invariants_report_a_wrong_total() {
    let site = Site::limited(Some(5), None);
    let mut txn = site.world.store.begin();
    store::usage::add(
        &mut txn,
        InodeId::ROOT,
        Totals {
            space: 1,
            ..Totals::default()
        },
    )
    .unwrap();
    let problems = invariants::check_page(&txn, &[], usize::MAX)
        .unwrap()
        .problems;
    assert_eq!(
        Vec::from_iter(problems.iter().map(|it| it.invariant)),
        ["I13"]
    );
}

/// Walks a tree, and compares each directory's stored totals. `homes` has the lowest directory that
/// names each inode.
fn walk(read: &impl Read, id: InodeId, homes: &mut BTreeMap<u64, u64>) -> Totals {
    let mut totals = Totals::default();
    store::dirent::scan(read, id, b"", &mut |_, dirent| {
        let child = InodeId(dirent.inode);
        totals.names += 1;
        if dirent.kind == InodeKind::Directory as i32 {
            totals.directories += 1;
            totals += walk(read, child, homes);
        } else if dirent.kind == InodeKind::File as i32 {
            totals.files += 1;
            if homes.get(&child.0) == Some(&id.0) {
                homes.remove(&child.0);
                let file = store::inode::get(read, child)?.unwrap();
                totals.length += file.size as i64;
                totals.allocated += file.allocated as i64;
                totals.space += file.allocated as i64 * i64::from(file.replication);
            }
        }
        Ok(true)
    })
    .unwrap();
    assert_eq!(
        store::usage::get(read, id).unwrap(),
        totals,
        "directory {id}"
    );
    totals
}

const DIRECTORIES: [&str; 6] = ["/a", "/b", "/a/b", "/b/a", "/a/a", "/"];
const FILES: [&str; 6] = ["/a/c", "/b/c", "/c", "/a/b/c", "/b/a/c", "/a/a/c"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// The level is raised in the middle, so that the scans and the settling overlap with changes.
    #[test]
    fn totals_equal_a_full_walk(
        steps in prop::collection::vec((model::step(), 0..16u8, 0..6usize, 0..6usize), 20..120),
        upgrade_at in 0..40usize,
    ) {
        let mut site = Site::at(level::TRASH);
        for (index, (change, extra, one, two)) in steps.into_iter().enumerate() {
            if index == upgrade_at {
                enable(&mut site.world, level::QUOTAS);
            }
            if !matches!(change, Step::Stat(..)) {
                let _ = site.step(change);
            }
            let last = site.world.store.snapshot().cluster_record().unwrap().last_trash_entry;
            let _ = match extra {
                0..3 => site.run(mkdir(DIRECTORIES[one], 0o777)),
                3..6 => site.put(FILES[one], 1 + two).or_else(|_| site.append(Location::path(FILES[one]), 3)),
                6 | 7 => site.step(Step::Link(FILES[one].into(), FILES[two].into(), true)),
                8 => site.step(rename(DIRECTORIES[one], DIRECTORIES[two])),
                9 => site.step(Step::RemoveTree(DIRECTORIES[one].into())),
                10 => site.run(set_quota(DIRECTORIES[one], Some(3 + 3 * two as u64), Some(60))),
                11 => restore(&mut site.world, 0, last.saturating_sub(two as u64), DIRECTORIES[one]).map(drop),
                12 => site.step(rename(FILES[one], FILES[two])),
                _ => {
                    site.settle(1 + one % 2);
                    site.world.now_ns += GRACE_NS;
                    site.world.command(CommandKind::Sweep(Sweep { limit: 2 }));
                    Ok(())
                }
            };
            site.world.command(CommandKind::ScanLinks(ScanLinks { limit: 3 }));
            site.world.command(CommandKind::ScanUsage(ScanUsage { limit: 1 }));
            site.check();
        }
        enable(&mut site.world, level::QUOTAS);
        for _ in 0..2 {
            site.world.command(CommandKind::Sweep(Sweep { limit: 4096 }));
        }
        site.world.command(CommandKind::ScanLinks(ScanLinks { limit: 4096 }));
        site.world.command(CommandKind::ScanUsage(ScanUsage { limit: 4096 }));
        site.settle(4096);
        let (snapshot, mut homes) = (site.world.store.snapshot(), BTreeMap::new());
        store::scan_kind(&snapshot, store::KeyKind::Dirent, &mut |key, value| {
            let (directory, name) = store::dirent::decode(key)?;
            homes.entry(store::dirent::decode_value(directory, name, value)?.inode).or_insert(directory.0);
            Ok(true)
        }).unwrap();
        walk(&snapshot, InodeId::ROOT, &mut homes);
    }
}

#[test]
fn from_level_9_the_inode_keeps_its_limits_for_snapshots() {
    let mut site = Site::at(level::RESTORES);
    site.run(mkdir("/q", 0o777)).unwrap();
    let id = InodeId(site.world.stat(&user(0), "/q").unwrap().inode);
    for names in [Some(3), None] {
        site.run(set_quota("/q", names, None)).unwrap();
        let inode = store::inode::get(&site.world.store.snapshot(), id).unwrap();
        assert_eq!(inode.unwrap().quota.is_some(), names.is_some());
    }
}
