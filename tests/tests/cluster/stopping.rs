//! Roles that are told to stop.

use std::sync::Arc;

use cairn_daemon::Tasks;
use cairn_daemon::disk::RealDisk;
use cairn_datanode::Datanode;
use cairn_tests::harness::{ClusterOptions, MiniCluster};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// In `dfs up` the namenodes stop at the same instant: a later heartbeat would fail, with a warning.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_end_when_the_shutdown_begins() {
    let cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let (config, tasks) = (cluster.datanode_config(3), Tasks::new());
    let started = Datanode::start(config, Arc::new(RealDisk), &tasks, StdRng::seed_from_u64(1));
    let datanode = started.await.unwrap();
    datanode.registered().await;
    let beats = || tasks.running_components().contains(&"heartbeat");
    assert!(beats());
    // No component gets its turn to stop, as while connections are drained.
    tasks.shutdown();
    let ended = cluster.eventually(|| (!beats()).then_some(())).await;
    tasks.kill();
    ended.expect("heartbeats end");
}
