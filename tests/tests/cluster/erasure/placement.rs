//! Racks, space, balancing and storage classes.

use std::collections::BTreeSet;

use anyhow::ensure;
use cairn_client::ConversionState::Blocked;
use cairn_client::StorageClass;
use cairn_daemon::config::ByteSize;
use cairn_daemon::disk::sim::SimDisk;
use cairn_tests::harness::ClusterOptions;

use super::{Archive, MIB, files, options, policy};

/// Each datanode has its own disk in memory.
pub(super) fn small_disks(datanodes: usize, capacity: usize) -> ClusterOptions {
    let own_disks = Vec::from_iter((0..8).map(|_| SimDisk::new()));
    own_disks
        .iter()
        .for_each(|it| it.set_capacity((capacity + 64 * MIB) as u64));
    ClusterOptions {
        own_disks,
        chunk_size: MIB as u64,
        reserve: ByteSize::mib(64),
        ..options(datanodes)
    }
}

async fn holders(archive: &Archive) -> BTreeSet<usize> {
    let replicas = archive
        .cluster
        .chunks()
        .await
        .unwrap()
        .into_values()
        .flat_map(|it| it.replicas);
    replicas
        .map(|it| archive.cluster.datanode_index(it.datanode.into()).unwrap())
        .collect()
}

/// Trap 16.
#[tokio::test(flavor = "multi_thread")]
async fn data_survives_a_rack_and_a_dead_rack_still_counts() {
    let racks = ClusterOptions {
        configure_datanode: |index, it| it.rack = format!("/r{}", index / 4),
        ..options(6)
    };
    let mut archive = Archive::coded(racks, "rs-2-2").await;
    let layout = policy("rs-2-2", StorageClass::Any).unwrap().layout;
    let survived = archive.fs.assess_layout(layout).await.unwrap().tolerance;
    assert_eq!(
        (survived.datanodes, survived.hosts, survived.racks),
        (2, 2, 1)
    );
    assert!(holders(&archive).await.is_superset(&[4, 5].into()));
    archive.cluster.kill_datanode(4).await;
    archive.cluster.kill_datanode(5).await;
    archive.check().await;
    archive.cluster.wait_files_match().await.unwrap();
    archive.wait_storage(|it| it.stripes_misplaced == 1).await;
    archive.write(files("/a/new", 1, 2 * MIB)).await;
    archive.wait_reason("/a/new", Blocked, "in one rack").await;
    archive.start_datanode(4).await;
    archive.start_datanode(5).await;
    archive.convert("/a", "rs-2-2").await;
    for index in 0..4 {
        archive.cluster.kill_datanode(index).await;
    }
    archive.check().await;
}

/// Trap 16.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_nine_tenths_full_converts_and_accepts_writes() {
    let mut archive = Archive::start(small_disks(3, 100 * MIB)).await;
    archive.write(files("/a", 9, 10 * MIB)).await;
    archive.set("/a", "rs-2-1").await;
    for round in 0..20 {
        archive
            .write(files(&format!("/new/{round}"), 1, 10_000))
            .await;
        archive.wait_storage(|it| it.stripes >= 4 * round).await;
    }
    archive.wait_storage(|it| it.coded_bytes >= 89 << 20).await;
    archive.check().await;
}

/// Trap 6.
#[tokio::test(flavor = "multi_thread")]
async fn balancing_moves_fragments_and_keeps_the_spread_through_a_loss() {
    let mut archive = Archive::start(small_disks(4, 40 * MIB)).await;
    archive.write(files("/a", 2, 12 * MIB)).await;
    archive.set("/a", "rs-2-2").await;
    archive.wait_stored_as("/a", "rs-2-2").await;
    archive.start_datanode(4).await;
    archive
        .until(async || {
            ensure!(holders(&archive).await.contains(&4));
            Ok(())
        })
        .await;
    archive.cluster.kill_datanode(0).await;
    archive.check().await;
    archive.start_datanode(0).await;
    archive
        .until(async || {
            let counts = archive.fs.status().await?.counts;
            ensure!(
                counts.fill_max_permille <= counts.fill_min_permille + 100,
                "{counts:?}"
            );
            ensure!(archive.cluster.fsck(&archive.fs).await?.is_empty());
            Ok(())
        })
        .await;
    archive.cluster.kill_datanode(1).await;
    archive.cluster.kill_datanode(2).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_data_goes_to_ssds_and_a_policy_moves_it() {
    let classes = ClusterOptions {
        configure_datanode: |index, it| it.class = ["ssd", "hdd"][index / 4].to_owned(),
        ..options(8)
    };
    let mut archive = Archive::start(classes).await;
    archive.write(files("/a", 4, 3 * MIB)).await;
    assert!(holders(&archive).await.iter().all(|it| *it < 4));
    for (code, class, lost) in [
        ("replicated", StorageClass::Hdd, 7),
        ("rs-2-1", StorageClass::Ssd, 0),
        ("rs-2-1", StorageClass::Hdd, 0),
    ] {
        archive
            .fs
            .set_storage_policy("/a", policy(code, class))
            .await
            .unwrap();
        archive
            .wait_stored_as("/a", &format!("{code} on {class}"))
            .await;
        archive.cluster.kill_datanode(lost).await;
        archive.settle().await;
        assert!(
            holders(&archive)
                .await
                .iter()
                .all(|it| (*it < 4) == (class == StorageClass::Ssd))
        );
        archive.check().await;
    }
    // With too few SSDs, writers use the other class as well.
    archive.cluster.kill_datanode(1).await;
    archive.write(files("/b", 1, MIB)).await;
    archive.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_on_the_wanted_class_is_not_rewritten() {
    let archive = Archive::coded(options(3), "rs-2-1").await;
    let stripe = archive.only_stripe().await;
    archive
        .fs
        .set_storage_policy("/a", policy("rs-2-1", StorageClass::Hdd))
        .await
        .unwrap();
    archive.wait_stored_as("/a", "rs-2-1 on hdd").await;
    archive.check().await;
    assert_eq!(archive.only_stripe().await, stripe);
}
