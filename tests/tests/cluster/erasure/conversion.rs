//! Data follows its policy, in both directions and while files change.

use std::time::Duration;

use anyhow::ensure;
use cairn_client::ConversionState::{Blocked, Done, Pending, Skipped};
use cairn_client::{
    AttributeChange, Caller, CopyOptions, ErrorCode, RenameMode, StorageClass, StoragePolicy,
};
use cairn_protocol::messages::admin::DatanodeAdminState::Decommissioning;
use cairn_tests::harness::{ClusterOptions, content};

use super::{Archive, MIB, files, options, policy};

/// Trap 5.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_is_coded_recoded_and_replicated_again_without_a_change_of_its_files() {
    let mut archive = Archive::start(options(5)).await;
    archive
        .write(
            [
                files("/a/large", 1, 19 * MIB + 1),
                files("/a/small", 50, 4096),
            ]
            .concat(),
        )
        .await;
    let (fs, length) = (&archive.fs, (19 * MIB + 1 + 50 * 4096) as u64);
    let identity = async || {
        (
            fs.stat("/a/large/0").await.unwrap().version,
            fs.checksum("/a/large/0").await.unwrap(),
        )
    };
    let (before, reader) = (identity().await, fs.open("/a/large/0").await.unwrap());
    for (code, percent) in [("rs-3-2", 166), ("rs-4-1", 125), ("replicated", 300)] {
        archive.convert("/a", code).await;
        archive.check().await;
        assert!(
            reader.read_at(5 << 20, MIB).await.unwrap()
                == archive.files["/a/large/0"][5 * MIB..6 * MIB]
        );
        assert_eq!(identity().await, before);
        assert!((percent..percent + 2).contains(&(archive.stored_bytes().await * 100 / length)));
        let counts = fs.status().await.unwrap().counts;
        assert_eq!(
            (
                counts.live_bytes,
                counts.chunk_bytes,
                counts.chunks_unavailable
            ),
            (length, length, 0)
        );
        fs.sync("/a/large/0").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_explains_all_data_that_is_not_converted() {
    let mut archive = Archive::start(options(3)).await;
    archive.write(files("/a", 2, 1000)).await;
    archive.set("/a", "rs-6-3").await;
    archive
        .wait_reason(
            "/a",
            Blocked,
            "needs 9 datanodes in service, and the cluster has 3",
        )
        .await;
    let late = policy("rs-2-1", StorageClass::Any)
        .map(|it| StoragePolicy::new(it.layout, Duration::from_secs(3600)));
    archive.fs.set_storage_policy("/a", late).await.unwrap();
    archive.wait_reason("/a", Pending, "1h").await;
    archive.set("/a", "rs-2-1").await;
    archive.wait_reason("/a", Skipped, "too little").await;
    archive.fs.set_paused(true).await.unwrap();
    archive
        .write([files("/a/few", 1, 1000), files("/b", 30, 50_000)].concat())
        .await;
    archive.wait_reason("/a", Blocked, "paused").await;
    archive.fs.set_paused(false).await.unwrap();
    archive
        .wait_reason("/a/few", Skipped, "another policy")
        .await;
    archive
        .fs
        .rename("/b", "/a/b", RenameMode::default())
        .await
        .unwrap();
    archive.wait_stored_as("/a/b", "rs-2-1").await;
    archive
        .fs
        .rename("/a/b", "/b", RenameMode::default())
        .await
        .unwrap();
    archive.wait_stored_as("/b", "replicated").await;
    archive.check().await;

    archive.fs.mkdir("/private", 0o700).await.unwrap();
    let other = archive
        .cluster
        .client_as(Caller {
            uid: 7,
            gid: 7,
            ..Caller::default()
        })
        .await
        .unwrap();
    assert_eq!(
        other
            .set_storage_policy("/a", None)
            .await
            .unwrap_err()
            .code(),
        ErrorCode::NotPermitted
    );
    assert_eq!(
        other.storage_usage("/private").await.unwrap_err().code(),
        ErrorCode::PermissionDenied
    );
}

/// Trap 8.
#[tokio::test(flavor = "multi_thread")]
async fn replication_does_not_reach_fragments_and_returns_for_each_file() {
    let archive = Archive::coded(options(5), "rs-2-1").await;
    let (fs, stripe) = (&archive.fs, archive.only_stripe().await);
    let wanted = [("/a/0", 5), ("/a/1", 2), ("/a/2", 3)];
    for (path, replication) in wanted {
        let change = AttributeChange {
            replication: Some(replication),
            ..AttributeChange::default()
        };
        fs.set_attributes(path, change).await.unwrap();
    }
    fs.copy_file("/a/0", "/a/clone", CopyOptions::default())
        .await
        .unwrap();
    archive.settle().await;
    assert_eq!(archive.stored_bytes().await, stripe.stored_bytes());
    let listed = fs
        .extents("/a/0", 0, 1)
        .await
        .unwrap()
        .chunks
        .remove(0)
        .datanodes;
    assert_eq!(listed.len(), 5, "older clients wait for this");
    fs.set_storage_policy("/a", None).await.unwrap();
    archive.wait_stored_as("/a", "replicated").await;
    archive.settle().await;
    for (path, replication) in wanted {
        assert_eq!(
            fs.extents(path, 0, 1).await.unwrap().chunks[0]
                .datanodes
                .len(),
            replication as usize
        );
    }
    archive.check().await;
}

/// Trap 13.
async fn separate_interleaved_files(count: usize, length: usize) {
    let mut archive = Archive::start(ClusterOptions {
        trash_retention: Duration::from_secs(3600),
        ..options(5)
    })
    .await;
    let path = |it: usize| format!("/t/{}/{it}", ["a", "b", "a", "b", "plain"][it % 5]);
    archive
        .write((0..count).map(|it| (path(it), length)).collect())
        .await;
    let (fs, before) = (archive.fs.clone(), archive.stored_bytes().await);
    fs.allow_snapshots("/t").await.unwrap();
    fs.create_snapshot("/t", "s").await.unwrap();
    for index in 0..20 {
        let (original, clone) = (path(index), format!("{}-clone", path(index)));
        fs.copy_file(original.as_str(), clone.as_str(), CopyOptions::default())
            .await
            .unwrap();
        archive
            .files
            .insert(clone, archive.files[&original].clone());
        let deleted = path(index + 20);
        fs.skipping_trash().unlink(deleted.as_str()).await.unwrap();
        let bytes = archive.files.remove(&deleted).unwrap();
        archive
            .files
            .insert(deleted.replace("/t/", "/t/.snapshot/s/"), bytes);
    }
    fs.unlink("/t/a/50").await.unwrap();
    archive.set("/t/a", "rs-3-2").await;
    archive.convert("/t/b", "rs-4-1").await;
    archive.wait_stored_as("/t/a", "rs-3-2").await;
    archive.wait_stored_as("/t/plain", "replicated").await;
    archive
        .until(async || {
            let percent = archive.stored_bytes().await * 100 / before;
            ensure!(percent <= 60, "{percent}");
            Ok(())
        })
        .await;
    archive.settle().await;
    let chunks = archive.cluster.chunks().await.unwrap();
    fs.restore_trash("/t/a/50", &Default::default())
        .await
        .unwrap();
    archive.set("/t/a", "rs-3-2").await;
    archive.check().await;
    assert!(
        archive
            .cluster
            .chunks()
            .await
            .unwrap()
            .keys()
            .eq(chunks.keys()),
        "a job ran again"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn interleaved_files_of_several_policies_are_separated_once() {
    separate_interleaved_files(3000, 2000).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    async fn fifty_thousand_interleaved_files_are_separated_once() {
        super::separate_interleaved_files(50_000, 300).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_clones_the_safer_policy_wins() {
    let mut archive = Archive::start(options(5)).await;
    archive.write(files("/a", 1, 2 * MIB)).await;
    archive.fs.mkdir("/b", 0o755).await.unwrap();
    archive
        .fs
        .copy_file("/a/0", "/b/0", CopyOptions::default())
        .await
        .unwrap();
    archive.set("/a", "rs-4-1").await;
    archive.wait_reason("/a", Skipped, "another policy").await;
    archive.convert("/b", "rs-3-2").await;
    archive.wait_reason("/a", Skipped, "another policy").await;
    archive.check().await;
}

/// Trap 14.
#[tokio::test(flavor = "multi_thread")]
async fn files_and_policies_change_during_jobs() {
    let mut archive = Archive::start(options(5)).await;
    archive.write(files("/a", 100, 200_000)).await;
    let writer = archive.cluster.client().await.unwrap();
    for (round, code) in (0..).zip(["rs-3-2", "rs-2-1", "replicated", "rs-4-1"]) {
        let jobs = async || {
            writer
                .background_status()
                .await
                .unwrap()
                .jobs
                .pop()
                .unwrap()
                .completed_chunks
        };
        let before = jobs().await;
        archive.set("/a", code).await;
        for step in 0.. {
            let (path, bytes) = archive.files.iter_mut().nth(step * 7 % 80).unwrap();
            let (patch, length) = (content(step as u64 + round, 3000), bytes.len() - 1);
            writer
                .write_at(path.as_str(), 9000, patch.clone())
                .await
                .unwrap();
            writer.truncate(path.as_str(), length as u64).await.unwrap();
            *bytes = [&bytes[..9000], &patch, &bytes[12_000..length]]
                .concat()
                .into();
            if step % 4 == 0 && archive.files.len() > 80 {
                writer
                    .unlink(archive.files.pop_last().unwrap().0.as_str())
                    .await
                    .unwrap();
            }
            if jobs().await > before {
                break;
            }
        }
    }
    archive.check().await;
    writer.close().await.unwrap();
    archive.convert("/a", "replicated").await;
    archive.check().await;
}

/// Trap 14.
#[tokio::test(flavor = "multi_thread")]
async fn deleting_most_coded_files_returns_their_space() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    let before = archive.stored_bytes().await;
    for path in (0..30).filter(|it| it % 5 < 3).map(|it| format!("/a/{it}")) {
        archive.fs.unlink(path.as_str()).await.unwrap();
        archive.files.remove(&path);
    }
    archive
        .wait_storage(|it| it.fragment_bytes * 100 <= before * 51)
        .await;
    archive.wait_stored_as("/a", "rs-3-2").await;
    archive.check().await;
    archive.fs.remove_tree("/a").await.unwrap();
    archive.wait_storage(|it| it.stripes == 0).await;
    archive.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_a_deleted_directory_is_not_weakened_and_blocks_no_decommission() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    let fs = archive.fs.clone();
    fs.allow_snapshots("/").await.unwrap();
    fs.create_snapshot("/", "s").await.unwrap();
    fs.mkdir("/weak", 0o755).await.unwrap();
    archive.set("/weak", "rs-2-1").await;
    fs.copy_file("/a/0", "/weak/0", CopyOptions::default())
        .await
        .unwrap();
    fs.remove_tree("/a").await.unwrap();
    archive.files = archive
        .files
        .into_iter()
        .map(|(path, bytes)| (format!("/.snapshot/s{path}"), bytes))
        .collect();
    archive
        .until(async || {
            ensure!(fs.status().await?.counts.sweeping == 0);
            Ok(())
        })
        .await;
    archive.set("/weak", "rs-3-1").await;
    archive
        .wait_reason("/weak", Skipped, "another policy")
        .await;
    archive.set_state(0, Decommissioning).await.unwrap();
    archive.wait_storage(|it| it.stripes == 0).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_one_replica_leaves_its_original_coded() {
    let archive = Archive::coded(options(5), "rs-3-2").await;
    let one = || AttributeChange {
        replication: Some(1),
        ..AttributeChange::default()
    };
    archive.fs.mkdir("/b", 0o755).await.unwrap();
    archive
        .fs
        .copy_file("/a/0", "/a/copy", CopyOptions::default())
        .await
        .unwrap();
    for path in ["/a/0", "/a/copy"] {
        archive.fs.set_attributes(path, one()).await.unwrap();
    }
    archive
        .fs
        .rename("/a/copy", "/b/copy", RenameMode::default())
        .await
        .unwrap();
    archive.wait_reason("/b", Skipped, "another policy").await;
    archive.wait_stored_as("/a", "rs-3-2").await;
    archive.set("/a", "replicated").await;
    archive.wait_reason("/a", Done, "only 1").await;
    archive.check().await;
}
