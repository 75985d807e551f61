//! The differences between snapshots, compared with full copies.

use std::collections::{BTreeMap, BTreeSet};

use cairn_client::{
    AttributeChange, Caller, Difference, DifferenceKind, ErrorCode, FileSystem, InodeKind,
    RenameMode, XattrMode,
};
use cairn_tests::harness::{ClusterOptions, content};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Copied, full_copy, put, start};

type Tree = BTreeMap<String, Copied>;

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// The deepest difference of these kinds at or above a path.
fn covering<'a>(
    report: &'a [Difference],
    path: &str,
    kinds: &[DifferenceKind],
) -> Option<&'a Difference> {
    let covers = |it: &&Difference| {
        kinds.contains(&it.kind) && format!("{path}/").starts_with(&format!("{}/", text(&it.path)))
    };
    report.iter().filter(covers).max_by_key(|it| it.path.len())
}

/// Replays the report on the first tree, as `distcp -diff` does, and compares the result with the second.
fn check(report: &[Difference], first: &Tree, second: &Tree) {
    use DifferenceKind::{Created, Deleted, Modified, Renamed};
    let mut carried = BTreeSet::new();
    for (path, old) in first {
        let moved = match covering(report, path, &[Deleted, Renamed]) {
            None => path.clone(),
            Some(Difference {
                target: Some(target),
                path: source,
                ..
            }) => {
                format!("{}{}", text(target), &path[source.len()..])
            }
            Some(_) => {
                assert!(
                    second.values().all(|it| it.inode() != old.inode()),
                    "{path} still exists: {report:?}"
                );
                continue;
            }
        };
        let new = second
            .get(&moved)
            .unwrap_or_else(|| panic!("no {moved}: {report:?}"));
        assert_eq!(old.inode(), new.inode(), "{path}: {report:?}");
        let is_reported = report
            .iter()
            .any(|it| it.kind == Modified && text(&it.path) == path);
        if old.restorable() != new.restorable() {
            assert!(is_reported, "{path} has changed: {report:?}");
        } else if old.attributes.version == new.attributes.version {
            assert!(!is_reported, "{path} has not changed: {report:?}");
        }
        carried.insert(moved);
    }
    for path in second.keys().filter(|path| !carried.contains(*path)) {
        assert!(
            covering(report, path, &[Created]).is_some(),
            "{path} is new: {report:?}"
        );
    }
    for created in report.iter().filter(|it| it.kind == Created) {
        assert!(
            !carried.contains(text(&created.path)),
            "{created:?} is not new"
        );
    }
}

/// One random change in `/d` or `/out`, which may be refused.
pub(crate) async fn change(fs: &FileSystem, random: &mut StdRng) {
    let mut all = Vec::new();
    let mut directories = vec!["/d".to_owned(), "/out".to_owned()];
    let mut listed = 0;
    while let Some(directory) = directories.get(listed).cloned() {
        listed += 1;
        for entry in fs.list_all(&directory).await.unwrap() {
            let path = format!("{directory}/{}", text(&entry.name));
            if entry.kind() == InodeKind::Directory {
                directories.push(path.clone());
            }
            all.push(path);
        }
    }
    let directory = &directories[random.random_range(0..directories.len())];
    let new = format!("{directory}/{}", random.random_range(0..4));
    let old = all
        .get(random.random_range(0..all.len().max(1)))
        .unwrap_or(&new);
    let bytes = content(random.random(), 10);
    let done = match random.random_range(0..12) {
        0..3 => fs.mkdir(&new, 0o755).await,
        3..5 => fs.write_file(&new, bytes, &Default::default()).await,
        5 => fs.write_at(old, 3, bytes).await,
        6 => fs.remove_tree(old).await,
        7 => fs.rename(old, &new, RenameMode::Exchange).await,
        _ => fs.rename(old, &new, RenameMode::Replace).await,
    };
    assert!(
        matches!(done, Ok(_) | Err(cairn_client::Error::Refused { .. })),
        "{done:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_turns_one_version_into_the_other() {
    let (cluster, fs) = start(ClusterOptions::default()).await;
    fs.mkdir("/out", 0o755).await.unwrap();
    let mut random = StdRng::seed_from_u64(34);
    let mut versions: Vec<(Option<Vec<u8>>, Tree)> = Vec::new();
    for round in 0..12 {
        for _ in 0..if round == 0 { 60 } else { 12 } {
            change(&fs, &mut random).await;
        }
        let name = (round < 11).then(|| format!("s{round}").into_bytes());
        if let Some(name) = &name {
            fs.create_snapshot("/d", &name[..]).await.unwrap();
        }
        versions.push((name, full_copy(&fs, "/d").await));
    }
    let (deleted, _) = versions.remove(4);
    fs.delete_snapshot("/d", deleted.unwrap()).await.unwrap();
    let mut kinds = BTreeSet::new();
    for (from, first) in &versions {
        for (to, second) in &versions {
            let report = fs
                .snapshot_diff("/d", from.as_deref(), to.as_deref())
                .await
                .unwrap();
            check(&report, first, second);
            kinds.extend(report.iter().map(|it| it.kind));
        }
    }
    assert_eq!(kinds.len(), 4);
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_changed_directories_are_listed_and_with_the_callers_permissions() {
    let (mut cluster, fs) = start(ClusterOptions::default()).await;
    fs.mkdir("/d/private", 0o700).await.unwrap();
    put(&fs, "/d/public/f", 1, 10).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    put(&fs, "/d/public/g", 1, 10).await;
    let caller = Caller {
        uid: 1000,
        gid: 1000,
        ..Caller::default()
    };
    let user = cluster.client_as(caller).await.unwrap();
    let report = user.snapshot_diff("/d", Some(b"s"), None).await.unwrap();
    let paths: Vec<_> = report.iter().map(|it| text(&it.path)).collect();
    assert_eq!(paths, ["public", "public/g"]);

    put(&fs, "/d/private/secret", 1, 10).await;
    let refusal = user
        .snapshot_diff("/d", Some(b"s"), None)
        .await
        .unwrap_err();
    assert_eq!(refusal.code(), ErrorCode::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_file_is_modified_only_if_more_than_its_name_changed() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    let paths = ["/d/bytes", "/d/same", "/d/xattr"];
    for path in paths {
        put(&fs, path, 1, 10).await;
    }
    fs.create_snapshot("/d", "s").await.unwrap();
    let old_time = AttributeChange {
        mtime_ns: Some(fs.stat("/d/bytes").await.unwrap().mtime_ns),
        ..AttributeChange::default()
    };
    fs.write_at("/d/bytes", 0, content(2, 10)).await.unwrap();
    fs.set_attributes("/d/bytes", old_time).await.unwrap();
    fs.set_xattr("/d/xattr", "user.k", "v", XattrMode::default(), false)
        .await
        .unwrap();
    for path in paths {
        fs.rename(path, &format!("{path}.moved"), RenameMode::Replace)
            .await
            .unwrap();
    }
    let report = fs.snapshot_diff("/d", Some(b"s"), None).await.unwrap();
    let modified = report
        .iter()
        .filter(|it| it.kind == DifferenceKind::Modified);
    assert_eq!(
        modified.map(|it| text(&it.path)).collect::<Vec<_>>(),
        ["", "bytes", "xattr"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_of_an_unreadable_directory_are_not_taken_for_new() {
    let (mut cluster, fs) = start(ClusterOptions::default()).await;
    fs.mkdir("/d/private", 0o700).await.unwrap();
    put(&fs, "/d/private/f", 1, 10).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.mkdir("/d/new", 0o755).await.unwrap();
    fs.rename("/d/private", "/d/new/public", RenameMode::Replace)
        .await
        .unwrap();
    let public = AttributeChange {
        mode: Some(0o755),
        ..AttributeChange::default()
    };
    fs.set_attributes("/d/new/public", public).await.unwrap();
    let caller = Caller {
        uid: 1000,
        gid: 1000,
        ..Caller::default()
    };
    let user = cluster.client_as(caller).await.unwrap();
    let refusal = user
        .snapshot_diff("/d", Some(b"s"), None)
        .await
        .unwrap_err();
    assert_eq!(refusal.code(), ErrorCode::PermissionDenied);
}
