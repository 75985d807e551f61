//! The trash with a leader that sweeps, expires and frees space.

use std::time::Duration;

use anyhow::ensure;
use cairn_client::{Caller, ErrorCode, FileSystem, TrashFilter, WriteOptions};
use cairn_daemon::config::{GatewayAuth, GatewaySettings};
use cairn_daemon::disk::sim::SimDisk;
use cairn_protocol::messages::maintenance::SettingsChange;
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};
use futures::future::{join_all, try_join_all};
use reqwest::Method;
use serde_json::Value;

fn options() -> ClusterOptions {
    ClusterOptions {
        trash_retention: Duration::from_secs(3600),
        ..ClusterOptions::default()
    }
}

async fn put(fs: &FileSystem, path: &str, seed: u64, length: usize) {
    let options = WriteOptions {
        parents: true,
        ..WriteOptions::default()
    };
    fs.write_file(path, content(seed, length), &options)
        .await
        .unwrap();
}

async fn restore(fs: &FileSystem, path: &str) -> usize {
    let report = fs.restore_trash(path, &Default::default()).await.unwrap();
    assert!(report.errors.is_empty(), "{:?}", report.errors);
    report.restored.len()
}

fn retention(ms: u64) -> SettingsChange {
    SettingsChange {
        trash_retention_ms: Some(ms),
        ..SettingsChange::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tree_is_restored_whole_while_it_is_still_being_swept() {
    let mut options = options();
    options.controllers.sweep_limit = 2;
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let paths: Vec<String> = (0..200)
        .map(|n| format!("/tree/{}/{}/{n}", n % 2, n % 4))
        .collect();
    join_all(
        paths
            .iter()
            .zip(0..)
            .map(|(path, seed)| put(&fs, path, seed, 100)),
    )
    .await;
    fs.remove_tree("/tree").await.unwrap();
    assert_eq!(restore(&fs, "/tree").await, 207);
    let read = try_join_all(paths.iter().map(|path| fs.read_file(path)))
        .await
        .unwrap();
    assert!(
        read.iter()
            .zip(0..)
            .all(|(bytes, seed)| *bytes == content(seed, 100))
    );
    assert_eq!(fs.status().await.unwrap().counts.trash_entries, 0);
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contents_go_into_a_new_directory_of_the_same_name_only_if_it_is_as_private() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    fs.mkdir("/d", 0o700).await.unwrap();
    put(&fs, "/d/f", 1, 10).await;
    fs.remove_tree("/d").await.unwrap();
    fs.mkdir("/d", 0o755).await.unwrap();
    let report = fs.restore_trash("/d", &Default::default()).await.unwrap();
    assert_eq!(
        (report.restored.len(), report.errors[0].to_string().as_str()),
        (0, "/d: File exists")
    );
    fs.skipping_trash().rmdir("/d").await.unwrap();
    fs.mkdir("/d", 0o700).await.unwrap();
    assert_eq!(restore(&fs, "/d").await, 1);
    assert!(fs.read_file("/d/f").await.unwrap() == content(1, 10));
    let stranger = cluster
        .client_as(Caller {
            uid: 7,
            ..Caller::default()
        })
        .await
        .unwrap();
    assert_eq!(
        stranger
            .purge_trash("/", TrashFilter::default())
            .await
            .unwrap(),
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_a_trash_gets_one_and_entries_then_expire() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for path in ["/skipped", "/lost", "/kept"] {
        put(&fs, path, 1, 1000).await;
    }
    fs.skipping_trash().unlink("/skipped").await.unwrap();
    fs.set_settings(retention(0)).await.unwrap();
    fs.unlink("/lost").await.unwrap();
    fs.set_settings(retention(3_600_000)).await.unwrap();
    fs.unlink("/kept").await.unwrap();
    let counts = fs.status().await.unwrap().counts;
    assert_eq!((counts.trash_entries, counts.trash_bytes), (1, 1000));
    fs.set_settings(retention(1)).await.unwrap();
    let expired = cluster.until("the entry expires", async || {
        let counts = fs.status().await?.counts;
        ensure!(
            counts.trash_entries == 0 && counts.live_bytes == 0,
            "{counts:?}"
        );
        Ok(())
    });
    expired.await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_trash_makes_no_write_fail_and_the_oldest_files_go_first() {
    const FILE_BYTES: usize = 2 << 20;
    let disk = SimDisk::new();
    let options = ClusterOptions {
        datanodes: 1,
        replication: 1,
        chunk_size: 1 << 20,
        datanode_disk: Some(disk.clone()),
        ..options()
    };
    disk.set_capacity(options.reserve.bytes() + (64 << 20));
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let mut count = 0;
    let full = loop {
        let bytes = content(count, FILE_BYTES);
        match fs
            .write_file(format!("/old-{count}"), bytes, &WriteOptions::default())
            .await
        {
            Ok(_) => count += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(full.code(), ErrorCode::NoSpace);
    for n in 0..count {
        fs.unlink(format!("/old-{n}")).await.unwrap();
    }
    for n in 0..count / 3 {
        put(&fs, &format!("/new-{n}"), n, FILE_BYTES).await;
    }
    let left = fs.list_trash("/", true).await.unwrap().entries;
    assert_eq!(left.last().map(|entry| entry.id), Some(count));
    assert!(
        left[0].id > 1 && left[0].id + left.len() as u64 == count + 1,
        "{left:?}"
    );
    let purged = fs
        .restore_trash("/old-0", &Default::default())
        .await
        .unwrap();
    assert!(purged.errors[0].to_string().contains("for lack of space"));
    for n in count / 3..count - 3 {
        put(&fs, &format!("/new-{n}"), n, FILE_BYTES).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_over_http_is_listed_restored_and_purged_over_http() {
    let http = Some(GatewaySettings {
        auth: GatewayAuth::Simple,
        ..GatewaySettings::default()
    });
    let mut cluster = MiniCluster::start(ClusterOptions { http, ..options() })
        .await
        .unwrap();
    let fs = cluster.client().await.unwrap();
    let base = cluster.namenode_http(0).unwrap();
    let send = async |method, rest: &str, status: u16| {
        let request = crate::http_client()
            .build()
            .unwrap()
            .request(method, format!("http://{base}{rest}&user.name=root"));
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), status, "{rest}");
        response.json::<Value>().await.unwrap()
    };
    put(&fs, "/a b", 1, 10).await;
    send(Method::DELETE, "/webhdfs/v1/a%20b?op=DELETE", 200).await;
    let entry = &send(Method::GET, "/api/v1/trash?path=/", 200).await["entries"][0];
    assert_eq!(
        (&entry["path"], &entry["deleted_by"]),
        (&"/a%20b".into(), &"root".into())
    );
    send(Method::POST, "/api/v1/trash/restore?path=/a%20b&id=99", 404).await;
    send(
        Method::POST,
        "/api/v1/trash/restore?path=/a%20b&to=relative",
        400,
    )
    .await;
    let restored = send(Method::POST, "/api/v1/trash/restore?path=/a%20b&to=/c", 200).await;
    assert_eq!(restored["restored"], 1);
    fs.unlink("/c").await.unwrap();
    assert_eq!(
        send(Method::DELETE, "/api/v1/trash?path=/&deleted_by=7", 200).await["purged"],
        0
    );
    assert_eq!(
        send(Method::DELETE, "/api/v1/trash?path=/", 200).await["purged"],
        1
    );
    assert_eq!(fs.status().await.unwrap().counts.trash_entries, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_what_is_missing_and_is_continued_by_the_same_call() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let root = cluster.client_as(Caller::default()).await.unwrap();
    let user = cluster
        .client_as(Caller {
            uid: 7,
            ..Caller::default()
        })
        .await
        .unwrap();
    root.mkdir("/home", 0o777).await.unwrap();
    for (fs, name) in [(&user, "own"), (&user, "purged"), (&root, "secret")] {
        put(fs, &format!("/home/d/{name}"), 1, 10).await;
    }
    root.remove_tree("/home/d").await.unwrap();
    user.purge_trash("/home/d/purged", TrashFilter::default())
        .await
        .unwrap();
    let options = cairn_client::TrashRestoreOptions {
        to: Some("/home/e".into()),
        ..cairn_client::TrashRestoreOptions::default()
    };
    let first = user.restore_trash("/home/d", &options).await.unwrap();
    assert_eq!(first.restored, [b"/home/d".as_slice(), b"/home/d/own"]);
    let errors = Vec::from_iter(first.errors.iter().map(ToString::to_string)).join("\n");
    assert!(
        errors.contains("/home/d/purged")
            && errors.contains("other users")
            && !errors.contains("secret"),
        "{errors}"
    );
    let second = root.restore_trash("/home/d", &options).await.unwrap();
    assert_eq!(second.restored, [b"/home/d/secret"]);
    assert_eq!((second.already_restored, second.errors.len()), (2, 1));
    assert!(root.read_file("/home/e/secret").await.unwrap() == content(1, 10));
    cluster.check(&root).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_does_not_come_back_beside_another_database() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let fs = cluster.client().await.unwrap().as_one_deletion();
    for path in ["/d/db", "/d/db-wal", "/d/db2"] {
        put(&fs, path, 1, 10).await;
        fs.unlink(path).await.unwrap();
    }
    put(&fs, "/d/db", 2, 10).await;
    let report = fs.restore_trash("/d", &Default::default()).await.unwrap();
    assert_eq!(
        (report.restored, report.errors.len()),
        (vec![b"/d/db2".to_vec()], 2)
    );
    fs.skipping_trash().unlink("/d/db").await.unwrap();
    assert_eq!(restore(&fs, "/d").await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_comes_back_by_name_with_the_journal_that_was_deleted_with_it() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    for path in ["/d/db", "/d/db-wal", "/d/db-other"] {
        put(&fs, path, 1, 10).await;
    }
    fs.remove_tree("/d").await.unwrap();
    let report = fs
        .restore_trash(
            "/d/db",
            &cairn_client::TrashRestoreOptions {
                to: Some("/old".into()),
                ..Default::default()
            },
        )
        .await
        .unwrap();
    assert_eq!(report.restored, [b"/d/db".as_slice(), b"/d/db-wal"]);
    assert!(fs.read_file("/old-wal").await.unwrap() == content(1, 10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rewrites_that_fill_the_cluster_spare_the_trash_of_another_user() {
    let disk = SimDisk::new();
    let options = ClusterOptions {
        datanodes: 1,
        replication: 1,
        chunk_size: 1 << 20,
        datanode_disk: Some(disk.clone()),
        ..options()
    };
    disk.set_capacity(options.reserve.bytes() + (64 << 20));
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let job = cluster.client_as(Caller::default()).await.unwrap();
    let caller = Caller {
        uid: 7,
        ..Caller::default()
    };
    let user = cluster.client_as(caller).await.unwrap();
    job.mkdir("/home", 0o777).await.unwrap();
    put(&user, "/home/thesis", 1, 1000).await;
    user.unlink("/home/thesis").await.unwrap();
    // More than the disk holds.
    for seed in 0..36 {
        put(&job, "/checkpoint", seed, 2 << 20).await;
        job.unlink("/checkpoint").await.unwrap();
    }
    assert_eq!(restore(&user, "/home/thesis").await, 1);
    assert!(user.read_file("/home/thesis").await.unwrap() == content(1, 1000));
}
