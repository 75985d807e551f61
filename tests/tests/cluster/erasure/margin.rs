//! What data survives through outages and procedures (ADR 40). The tests run on replicas and on stripes.

use anyhow::ensure;
use cairn_client::{ErrorCode, Health, Severity};
use cairn_protocol::messages::admin::DatanodeAdminState::{
    Decommissioned, Decommissioning, InService, Maintenance,
};
use cairn_tests::harness::ClusterOptions;

use super::{Archive, files, options, unnoticed};

async fn for_both(code: &str, options: ClusterOptions, test: impl AsyncFn(Archive)) {
    let run = async |code| {
        let mut archive = Archive::start(options.clone()).await;
        archive.write(files("/a", 1, 1_200_000)).await;
        archive.convert("/a", code).await;
        Box::pin(test(archive)).await;
    };
    tokio::join!(run("replicated"), run(code));
}

/// Datanodes 0 and 1 have hosts of their own, and 2 to 4 share one.
fn uneven_hosts() -> ClusterOptions {
    ClusterOptions {
        configure_datanode: |index, config| config.host = format!("h{}", index.min(2)),
        ..options(5)
    }
}

impl Archive {
    /// Kills a datanode, and waits until its replicas are replaced.
    async fn lose(&mut self, index: usize) {
        self.cluster.kill_datanode(index).await;
        let id = self.cluster.datanode_id(index).unwrap().0;
        self.until(async || {
            let chunks = self.cluster.chunks().await?;
            ensure!(
                chunks
                    .values()
                    .flat_map(|it| &it.replicas)
                    .all(|it| it.datanode != id),
                "{chunks:?}"
            );
            Ok(())
        })
        .await;
    }

    async fn wait_verdict(&self, severity: Severity, part: &str) -> String {
        let mut text = String::new();
        self.until(async || {
            let report = self.fs.cluster_report(Vec::new()).await?;
            let health = Health::of(&report.status, report.background.as_ref());
            text = health.summary();
            text.extend(health.findings.iter().map(|it| format!(" {}", it.advice)));
            ensure!(
                health.severity() == severity && text.contains(part),
                "{health:?}"
            );
            Ok(())
        })
        .await;
        text
    }

    async fn restart_without_replicas(&mut self, index: usize) {
        self.cluster.kill_datanode(index).await;
        for path in self.cluster.data_files(index).unwrap().values() {
            std::fs::remove_file(path).unwrap();
            std::fs::remove_file(path.with_extension("sum")).unwrap();
        }
        self.start_datanode(index).await;
    }

    /// Panics if the datanode is ready meanwhile.
    async fn wait_unready(&self, index: usize, part: &str) {
        self.until(async || {
            let reason = self
                .cluster
                .datanode(index)
                .unwrap()
                .check_ready()
                .unwrap_err();
            ensure!(reason.contains(part), "{reason}");
            Ok(())
        })
        .await;
    }

    async fn risks_of_stopping(&self, indexes: &[usize]) -> String {
        let ids = Vec::from_iter(
            indexes
                .iter()
                .map(|it| self.cluster.datanode_id(*it).unwrap()),
        );
        self.fs.ok_to_stop(&ids).await.unwrap().risks.join("; ")
    }

    fn datanodes_with_files(&self) -> Vec<usize> {
        (0..6)
            .filter(|it| !self.cluster.data_files(*it).unwrap().is_empty())
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_on_one_host_is_at_risk_and_spreads_without_a_copy_when_the_others_return() {
    for_both("rs-2-1", uneven_hosts(), async |mut archive| {
        let before = archive.cluster.chunks().await.unwrap();
        archive.lose(0).await;
        archive.lose(1).await;
        archive
            .wait_verdict(Severity::Warning, "1 chunk is at risk")
            .await;
        archive.start_datanode(0).await;
        archive.start_datanode(1).await;
        archive.settle().await;
        let returned = [0, 1].map(|it| archive.cluster.datanode_id(it).unwrap().0);
        for (id, record) in archive.cluster.chunks().await.unwrap() {
            let mut old = before[&id]
                .replicas
                .iter()
                .filter(|it| returned.contains(&it.datanode));
            assert!(old.all(|it| record.replicas.contains(it)), "{record:?}");
        }
        archive
            .wait_verdict(Severity::Notice, "but not of a rack")
            .await;
        for index in 2..5 {
            archive.cluster.kill_datanode(index).await;
        }
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_replicas_make_lost_data_readable_again_even_during_a_pause() {
    for_both("rs-2-1", uneven_hosts(), async |mut archive| {
        archive.lose(0).await;
        archive.lose(1).await;
        archive.fs.set_paused(true).await.unwrap();
        for index in 2..5 {
            archive.cluster.kill_datanode(index).await;
        }
        let advice = archive
            .wait_verdict(Severity::Error, "Start the 5 dead datanodes")
            .await;
        assert!(
            !advice.contains("delete") && !advice.contains("forget"),
            "{advice}"
        );
        let forgotten = archive
            .fs
            .forget_datanode(archive.cluster.datanode_id(0).unwrap())
            .await;
        assert_eq!(forgotten.unwrap_err().code(), ErrorCode::PreconditionFailed);
        archive.start_datanode(0).await;
        archive.start_datanode(1).await;
        archive
            .wait_verdict(Severity::Warning, "All data can be read")
            .await;
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_damaged_displaces_no_good_one() {
    for_both("rs-2-1", uneven_hosts(), async |mut archive| {
        let before = archive.cluster.chunks().await.unwrap();
        archive.lose(0).await;
        let (id, path) = archive.cluster.data_files(0).unwrap().pop_first().unwrap();
        let good = std::fs::read(&path).unwrap();
        let mut bad = good.clone();
        bad[70_000] ^= 1;
        std::fs::write(&path, bad).unwrap();
        archive.start_datanode(0).await;
        // No client reads and no scrub runs, so only the check before a removal can find it.
        // The scheduler can be idle between that check and the new copy that spreads the data again.
        let returned = archive.cluster.datanode_id(0).unwrap().0;
        archive
            .until(async || {
                let chunks = archive.cluster.chunks().await?;
                let mut replicas = chunks.values().flat_map(|it| &it.replicas);
                ensure!(
                    replicas
                        .any(|it| it.datanode == returned && !before[&id].replicas.contains(it)),
                    "{chunks:?}"
                );
                Ok(())
            })
            .await;
        archive.settle().await;
        let files = (0..5).filter_map(|it| archive.cluster.data_files(it).unwrap().remove(&id));
        let contents = Vec::from_iter(files.map(|it| std::fs::read(it).unwrap()));
        assert!(!contents.is_empty() && contents.iter().all(|it| it[..100_000] == good[..100_000]));
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_maintenance_never_takes_the_last_needed_holder_unless_forced() {
    for_both("rs-2-2", unnoticed(6), async |mut archive| {
        let holders = archive.datanodes_with_files();
        archive.set_state(holders[0], Maintenance).await.unwrap();
        let results = tokio::join!(
            archive.set_state(holders[1], Maintenance),
            archive.set_state(holders[2], Maintenance)
        );
        let (accepted, refused, error) = match results {
            (Ok(()), Err(error)) => (holders[1], holders[2], error),
            (Err(error), Ok(())) => (holders[2], holders[1], error),
            results => panic!("{results:?}"),
        };
        assert!(error.to_string().contains("unreadable"), "{error}");
        let id = archive.cluster.datanode_id(refused).unwrap();
        let risks = archive
            .fs
            .force_datanode_state(id, Some(Maintenance))
            .await
            .unwrap();
        assert!(risks[0].contains("unreadable"), "{risks:?}");
        archive.set_state(refused, InService).await.unwrap();
        archive.cluster.kill_datanode(holders[0]).await;
        archive.cluster.kill_datanode(accepted).await;
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_cluster_promises_no_more_than_its_datanodes_can_give() {
    let archive = Archive::start(options(2)).await;
    archive
        .wait_verdict(Severity::Error, "1 more datanode")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ok_to_stop_counts_a_datanode_that_has_just_died() {
    for_both("rs-2-2", unnoticed(6), async |mut archive| {
        let holders = archive.datanodes_with_files();
        assert_eq!(archive.risks_of_stopping(&holders[..2]).await, "");
        assert!(
            archive
                .risks_of_stopping(&[0, 1, 2, 3, 4])
                .await
                .contains("writes would fail")
        );
        archive.cluster.kill_datanode(holders[2]).await;
        assert!(
            archive
                .risks_of_stopping(&holders[..2])
                .await
                .contains("unreadable")
        );
        archive
            .wait_verdict(
                Severity::Warning,
                "survives the loss of 1 more datanode or 1 host",
            )
            .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_datanode_that_lost_its_replicas_is_ready_only_after_their_repair() {
    for_both("rs-2-1", unnoticed(3), async |mut archive| {
        archive.fs.set_paused(true).await.unwrap();
        archive.restart_without_replicas(0).await;
        archive
            .wait_unready(0, "left to repair: 1, and repair is paused")
            .await;
        let readiness = || archive.cluster.datanode(0).unwrap().check_ready();
        archive.fs.set_paused(false).await.unwrap();
        archive
            .until(async || readiness().map_err(anyhow::Error::msg))
            .await;
        assert_eq!(archive.cluster.data_files(0).unwrap().len(), 1);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_learns_that_a_datanode_is_not_refilled_yet() {
    let options = ClusterOptions {
        replication: 2,
        ..unnoticed(2)
    };
    let mut archive = Archive::start(options).await;
    archive.write(files("/a", 1, 1_200_000)).await;
    // It comes back too full for a copy, so the lost replica is unlisted and not replaced.
    archive.cluster.options_mut().reserve = cairn_daemon::config::ByteSize::new(1 << 50);
    archive.restart_without_replicas(0).await;
    archive
        .until(async || {
            ensure!(
                archive
                    .cluster
                    .chunks()
                    .await?
                    .values()
                    .all(|it| it.replicas.len() == 1)
            );
            Ok(())
        })
        .await;
    archive.wait_unready(0, "left to repair: 1").await;
    archive.cluster.kill_namenode(0).await;
    archive.wait_unready(0, "no leader").await;
    archive.cluster.start_namenode(0).await.unwrap();
    archive.wait_unready(0, "left to repair: 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decommissioned_datanode_that_returns_with_needed_data_is_decommissioning_again() {
    for_both("rs-2-1", uneven_hosts(), async |mut archive| {
        let wait_state = async |archive: &Archive, state| {
            archive
                .until(async || {
                    ensure!(
                        archive
                            .fs
                            .status()
                            .await?
                            .datanodes
                            .iter()
                            .any(|it| it.state() == state)
                    );
                    Ok(())
                })
                .await;
        };
        archive.lose(0).await;
        archive.set_state(0, Decommissioning).await.unwrap();
        wait_state(&archive, Decommissioned).await;
        let is_coded = archive
            .fs
            .background_status()
            .await
            .unwrap()
            .storage
            .stripes
            > 0;
        for index in 1 + usize::from(is_coded)..5 {
            archive.cluster.kill_datanode(index).await;
        }
        archive
            .wait_verdict(Severity::Error, "DATA UNAVAILABLE")
            .await;
        let forgotten = archive
            .fs
            .forget_datanode(archive.cluster.datanode_id(0).unwrap())
            .await;
        assert_eq!(forgotten.unwrap_err().code(), ErrorCode::PreconditionFailed);
        archive.fs.set_paused(true).await.unwrap();
        archive.start_datanode(0).await;
        wait_state(&archive, Decommissioning).await;
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_volume_stops_counting_and_its_datanode_is_unready_after_a_restart() {
    for_both("rs-2-1", unnoticed(3), async |mut archive| {
        archive.fs.set_paused(true).await.unwrap();
        let (_, file) = archive.cluster.data_files(0).unwrap().pop_first().unwrap();
        std::fs::remove_dir_all(file.ancestors().nth(2).unwrap()).unwrap();
        archive.wait_verdict(Severity::Warning, "has failed").await;
        assert!(
            archive
                .risks_of_stopping(&[1, 2])
                .await
                .contains("unreadable")
        );
        archive.cluster.kill_datanode(0).await;
        archive.start_datanode(0).await;
        archive.wait_unready(0, "left to repair: 1").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_datanode_with_a_truncated_replica_is_ready_only_after_its_repair() {
    for_both("rs-2-1", unnoticed(3), async |mut archive| {
        archive.cluster.kill_datanode(0).await;
        let (_, file) = archive.cluster.data_files(0).unwrap().pop_first().unwrap();
        let good = std::fs::read(&file).unwrap();
        std::fs::write(&file, b"").unwrap();
        archive.start_datanode(0).await;
        let datanode = archive.cluster.datanode(0).unwrap();
        archive
            .until(async || datanode.check_ready().map_err(anyhow::Error::msg))
            .await;
        // It may now hold another fragment of the stripe.
        archive.cluster.kill_datanode(1).await;
        let (_, file) = archive.cluster.data_files(0).unwrap().pop_first().unwrap();
        assert_eq!(std::fs::read(file).unwrap().len(), good.len());
        archive.check().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_the_replication_keeps_the_only_intact_replica() {
    for intact in 0..3 {
        let mut archive = Archive::start(unnoticed(3)).await;
        archive.write(files("/a", 1, 1_200_000)).await;
        archive.convert("/a", "replicated").await;
        for index in (0..3).filter(|it| *it != intact) {
            let (_, path) = archive
                .cluster
                .data_files(index)
                .unwrap()
                .pop_first()
                .unwrap();
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[70_000] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
        let change = cairn_client::AttributeChange {
            replication: Some(1),
            ..Default::default()
        };
        archive.fs.set_attributes("/a/0", change).await.unwrap();
        archive
            .until(async || {
                ensure!(
                    archive
                        .cluster
                        .chunks()
                        .await?
                        .values()
                        .all(|it| it.replicas.len() == 1)
                );
                Ok(())
            })
            .await;
        archive.check().await;
    }
}

/// After HDFS-16456.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_datanode_of_a_rack_can_leave() {
    let options = ClusterOptions {
        configure_datanode: |index, config| config.rack = format!("/r{}", index.min(2)),
        ..unnoticed(4)
    };
    for_both("rs-2-1", options, async |mut archive| {
        assert_eq!(archive.cluster.data_files(0).unwrap().len(), 1);
        archive.set_state(0, Decommissioning).await.unwrap();
        archive
            .until(async || {
                ensure!(
                    archive
                        .fs
                        .status()
                        .await?
                        .datanodes
                        .iter()
                        .any(|it| it.state() == Decommissioned)
                );
                Ok(())
            })
            .await;
        archive.cluster.kill_datanode(0).await;
        archive.cluster.kill_datanode(1).await;
        archive.check().await;
    })
    .await;
}
