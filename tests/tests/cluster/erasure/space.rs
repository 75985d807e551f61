//! Rewrites know what they do to the cluster's space.

use std::time::Duration;

use anyhow::ensure;
use cairn_client::ConversionState;

use super::placement::small_disks;
use super::{Archive, MIB, files, options};

/// Four datanodes that have too little space to repair one of them, under a backup.
async fn held_archive() -> (Archive, u64) {
    let mut archive = Archive::start(small_disks(4, 14 * MIB)).await;
    archive.write(files("/a", 8, MIB)).await;
    let backup = archive.fs.begin_backup().await.unwrap().backup;
    archive
        .fs
        .end_backup(backup, Some(Duration::from_secs(3600)))
        .await
        .unwrap();
    (archive, backup)
}

#[tokio::test(flavor = "multi_thread")]
async fn conversion_under_a_backup_leaves_the_space_for_a_repair() {
    let (archive, backup) = held_archive().await;
    archive.set("/a", "rs-2-1").await;
    archive
        .wait_reason("/a", ConversionState::Pending, "repair the loss of a host")
        .await;
    archive.wait_storage(|it| it.saved_bytes == 0).await;
    archive.fs.end_backup(backup, None).await.unwrap();
    archive.wait_storage(|it| it.saved_bytes > 10 << 20).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_under_a_backup_leaves_the_space_for_a_repair() {
    let (mut archive, backup) = held_archive().await;
    for (path, bytes) in &mut archive.files {
        bytes.truncate(400_000);
        archive.fs.truncate(path.as_str(), 400_000).await.unwrap();
    }
    archive
        .until(async || {
            let jobs = archive.fs.background_status().await?.jobs;
            ensure!(
                jobs.iter()
                    .flat_map(|it| &it.obstacle)
                    .any(|it| it.contains("repair the loss of a host")),
                "{jobs:?}"
            );
            Ok(())
        })
        .await;
    archive.fs.end_backup(backup, None).await.unwrap();
    archive
        .until(async || {
            ensure!(archive.stored_bytes().await < 16 << 20);
            Ok(())
        })
        .await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_only_its_reserve_left_is_coded() {
    let options = small_disks(3, 20 * MIB);
    let disks = options.own_disks.clone();
    let mut archive = Archive::start(options).await;
    archive.write(files("/a", 6, MIB)).await;
    disks.iter().for_each(|it| it.set_capacity((64 + 5) << 20));
    archive
        .until(async || {
            ensure!(
                archive
                    .fs
                    .status()
                    .await?
                    .datanodes
                    .iter()
                    .all(|it| it.full)
            );
            Ok(())
        })
        .await;
    archive.set("/a", "rs-2-1").await;
    archive.wait_storage(|it| it.saved_bytes > 7 << 20).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_outside_an_archive_decodes_only_what_would_survive_less() {
    for (code, expected) in [("rs-2-2", "rs-2-2"), ("rs-2-1", "replicated")] {
        let archive = Archive::coded(options(4), code).await;
        archive
            .fs
            .copy_file("/a/0", "/copy", Default::default())
            .await
            .unwrap();
        let skipped = if code == expected { "/copy" } else { "/a/0" };
        archive
            .wait_reason(skipped, ConversionState::Skipped, "another policy")
            .await;
        let usage = archive.fs.storage_usage("/a/0").await.unwrap();
        assert_eq!(usage[0].layout.to_string(), expected);
        archive.check().await;
    }
}
