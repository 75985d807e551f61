//! Lost and damaged fragments are rebuilt with exactly their old bytes.

use std::time::Duration;

use anyhow::ensure;
use cairn_client::{Caller, ClusterConfig, ErrorCode, FileSystem};
use cairn_daemon::config::ByteSize;
use cairn_datanode::chunk_store::{Append, BlockChecksum};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::messages::admin::DatanodeAdminState::{
    Decommissioning, InService, Maintenance,
};
use cairn_protocol::stripe::CELL_BYTES;
use cairn_tests::harness::ClusterOptions;

use super::{Archive, options};

/// Trap 4.
#[tokio::test(flavor = "multi_thread")]
async fn damage_in_more_than_m_fragments_heals_on_exactly_k_plus_m_datanodes() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    let stripe = archive.only_stripe().await;
    let before = archive.fragments(stripe).await.unwrap();
    archive.fs.set_paused(true).await.unwrap();
    for (index, offset) in [
        (0, 10),
        (1, 2 * CELL_BYTES),
        (2, 5 * CELL_BYTES - 4),
        (3, stripe.body_len() + 30),
        (4, 7 * CELL_BYTES),
    ] {
        archive.damage(stripe.fragment(index), offset).await;
    }
    archive.check().await;
    // Only a scrub reads the parity.
    archive.cluster.options_mut().scrub_rate = ByteSize::mib(100);
    for index in 0..5 {
        archive.cluster.kill_datanode(index).await;
        archive.start_datanode(index).await;
    }
    archive.fs.set_paused(false).await.unwrap();
    archive
        .until(async || {
            ensure!(archive.fragments(stripe).await? == before);
            Ok(())
        })
        .await;
    archive.settle().await;
    archive.check().await;
}

/// Trap 1: the block checksums of the wrong parity are valid.
#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_source_fails_a_read_and_a_rebuild() {
    let mut archive = Archive::coded(options(4), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    let (lost, parity) = (stripe.fragment(0), stripe.fragment(2));
    let before = archive.fragments(stripe).await.unwrap();
    let (holder, records) = (
        archive.holder(lost).await,
        archive.cluster.chunks().await.unwrap(),
    );
    let store = archive
        .cluster
        .datanode(archive.holder(parity).await)
        .unwrap()
        .store()
        .clone();
    let info = store.find(parity).unwrap();
    store
        .delete_if(parity, info.incarnation, || Some(()))
        .unwrap();
    let appender = store.create(parity, info.incarnation, info.epoch).unwrap();
    for (offset, data) in (0..).step_by(4096).zip(before[1].chunks(4096)) {
        let blocks = &[BlockChecksum {
            offset,
            length: data.len() as u32,
            crc32c: crc32c(data),
        }];
        appender
            .append_many(&[Append {
                offset,
                data,
                blocks,
                verified: true,
            }])
            .unwrap();
    }
    store.seal(parity, info.epoch, info.length).unwrap();
    archive.cluster.kill_datanode(holder).await;
    archive
        .until(async || {
            ensure!(archive.fs.background_status().await?.jobs[0].failed > 0);
            Ok(())
        })
        .await;
    assert_eq!(
        archive.cluster.chunks().await.unwrap()[&lost],
        records[&lost]
    );
    let mut config = ClusterConfig::new(archive.cluster.addresses().to_vec(), Caller::default());
    config.timeouts.patience = Duration::from_secs(3);
    assert!(
        FileSystem::connect(config)
            .await
            .unwrap()
            .read_file("/a/0")
            .await
            .is_err()
    );
    archive.start_datanode(holder).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_finds_crowded_fragments_and_moves_them_to_replacements() {
    let mut archive = Archive::coded(
        ClusterOptions {
            namenodes: 3,
            ..options(5)
        },
        "rs-3-2",
    )
    .await;
    let stripe = archive.only_stripe().await;
    let before = archive.fragments(stripe).await.unwrap();
    for index in [1, 4] {
        let holder = archive.holder(stripe.fragment(index)).await;
        archive.cluster.kill_datanode(holder).await;
    }
    archive.cluster.wait_files_match().await.unwrap();
    let leader = archive.cluster.leader().await.unwrap();
    archive.cluster.kill_namenode(leader).await;
    archive
        .wait_storage(|it| (it.stripes_degraded, it.stripes_misplaced) == (0, 1))
        .await;
    archive.start_datanode(5).await;
    archive.start_datanode(6).await;
    archive.settle().await;
    assert!(archive.fragments(stripe).await.unwrap() == before);
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fragment_whose_files_are_gone_is_rebuilt() {
    let mut archive = Archive::coded(options(3), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    let before = archive.fragments(stripe).await.unwrap();
    archive.cluster.kill_datanode(0).await;
    for data in archive.cluster.data_files(0).unwrap().values() {
        std::fs::remove_file(data).unwrap();
        std::fs::remove_file(data.with_extension("sum")).unwrap();
    }
    archive.start_datanode(0).await;
    archive.check().await;
    archive.cluster.wait_files_match().await.unwrap();
    archive.settle().await;
    assert!(archive.fragments(stripe).await.unwrap() == before);
}

/// Trap 6.
#[tokio::test(flavor = "multi_thread")]
async fn a_decommission_keeps_the_spread_and_survives_a_loss() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    let stripe = archive.only_stripe().await;
    let before = archive.fragments(stripe).await.unwrap();
    archive.set_state(0, Decommissioning).await.unwrap();
    archive
        .until(async || {
            ensure!(archive.fs.status().await?.counts.chunks_staying == 1);
            Ok(())
        })
        .await;
    archive.cluster.kill_datanode(1).await;
    archive.start_datanode(5).await;
    archive
        .wait_storage(|it| (it.stripes_degraded, it.stripes_misplaced) == (0, 1))
        .await;
    archive.check().await;
    archive.start_datanode(1).await;
    archive.settle().await;
    assert!(archive.cluster.data_files(0).unwrap().is_empty());
    assert!(archive.fragments(stripe).await.unwrap() == before);
}

/// Trap 7.
#[tokio::test(flavor = "multi_thread")]
async fn maintenance_leaves_k_fragments_and_does_not_hide_a_loss() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    archive.set_state(0, Maintenance).await.unwrap();
    archive.set_state(1, Maintenance).await.unwrap();
    assert_eq!(
        archive.set_state(2, Maintenance).await.unwrap_err().code(),
        ErrorCode::PreconditionFailed
    );
    archive.set_state(1, InService).await.unwrap();
    let [away, lost] = [0, 1].map(|it| {
        archive
            .cluster
            .data_files(it)
            .unwrap()
            .pop_first()
            .unwrap()
            .0
    });
    archive.cluster.kill_datanode(0).await;
    archive.cluster.kill_datanode(1).await;
    archive.start_datanode(5).await;
    archive
        .until(async || {
            ensure!(archive.holder(lost).await == 5);
            Ok(())
        })
        .await;
    assert_eq!(archive.holder(away).await, 0);
    archive.cluster.kill_datanode(2).await;
    archive.check().await;
}

/// Trap 15.
#[tokio::test(flavor = "multi_thread")]
async fn a_stripe_that_only_a_backup_uses_is_repaired() {
    let mut archive = Archive::coded(options(4), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    let before = archive.fragments(stripe).await.unwrap();
    let backup = archive.fs.begin_backup().await.unwrap().backup;
    archive
        .fs
        .end_backup(backup, Some(Duration::from_secs(3600)))
        .await
        .unwrap();
    archive.fs.remove_tree("/a").await.unwrap();
    archive
        .until(async || {
            ensure!(archive.fs.status().await?.counts.chunks_held == 1);
            Ok(())
        })
        .await;
    let holder = archive.holder(stripe.fragment(0)).await;
    archive.cluster.kill_datanode(holder).await;
    archive.cluster.wait_files_match().await.unwrap();
    assert!(archive.fragments(stripe).await.unwrap() == before);
    archive.fs.end_backup(backup, None).await.unwrap();
    archive.settle().await;
    assert_eq!(archive.stored_bytes().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivors_of_a_lost_stripe_are_protected_again_once_the_lost_files_are_deleted() {
    let mut archive = Archive::coded(options(5), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    for index in [0, 2] {
        let holder = archive.holder(stripe.fragment(index)).await;
        archive.cluster.kill_datanode(holder).await;
    }
    archive.wait_storage(|it| it.stripes_unreadable == 1).await;
    for problem in archive.fs.fsck_page(vec![2], 0).await.unwrap().problems {
        let path = String::from_utf8(problem.path).unwrap();
        archive.fs.unlink(path.as_str()).await.unwrap();
        archive.files.remove(&path);
    }
    assert_eq!(archive.files.len(), 14);
    let last = archive.holder(stripe.fragment(1)).await;
    archive.settle().await;
    archive.cluster.kill_datanode(last).await;
    archive.check().await;
}

/// After Ozone's HDDS-9197.
#[tokio::test(flavor = "multi_thread")]
async fn a_stripe_beyond_repair_is_salvaged_and_fsck_lists_only_the_unreadable_files() {
    salvage_a_stripe(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_salvage_that_loses_a_target_resumes() {
    salvage_a_stripe(true).await;
}

async fn salvage_a_stripe(loses_target: bool) {
    let mut archive = Archive::coded(options(4), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    let first = archive.fragments(stripe).await.unwrap().remove(0);
    archive.damage(stripe.fragment(2), 10).await;
    let holder = archive.holder(stripe.fragment(0)).await;
    let mut spare = Vec::from_iter(0..4);
    for fragment in stripe.fragments() {
        let holder = archive.holder(fragment).await;
        spare.retain(|it| *it != holder);
    }
    archive.cluster.kill_datanode(holder).await;
    if loses_target {
        // Each step of the bisection writes to all three datanodes that are left.
        archive
            .until(async || {
                ensure!(
                    archive
                        .cluster
                        .chunks()
                        .await?
                        .keys()
                        .any(|it| *it > stripe.fragment(2)),
                    "the salvage has not begun"
                );
                Ok(())
            })
            .await;
        archive.cluster.kill_datanode(spare[0]).await;
    }
    // The files with bytes in the first cell of the first fragment.
    let cell = &first[..cairn_protocol::stripe::CELL_BYTES as usize];
    let mut lost = archive.files.clone();
    lost.retain(|_, bytes| cell.windows(32).any(|it| *it == bytes[..32]));
    assert_eq!(lost.len(), 2);
    archive
        .until(async || {
            let cursor = vec![cairn_protocol::messages::admin::FsckRequest::PASS_REPLICAS];
            let mut problems = archive.fs.fsck_page(cursor, 0).await?.problems;
            problems.retain(|it| it.severe);
            problems.sort_by_key(|it| it.path.clone());
            ensure!(
                problems
                    .iter()
                    .map(|it| &it.path[..])
                    .eq(lost.keys().map(String::as_bytes)),
                "{problems:?}"
            );
            Ok(())
        })
        .await;
    let all = archive.files.clone();
    archive.files.retain(|path, _| !lost.contains_key(path));
    archive.check().await;
    archive.start_datanode(holder).await;
    archive.files = all;
    archive.check().await;
}
