//! Reports on encryption across an upgrade. The tests with real disks are in `e2e/encryption`.

use std::time::Duration;

use cairn_client::ErrorCode;
use cairn_protocol::level;
use cairn_tests::harness::{ClusterOptions, MiniCluster, Wait};

#[tokio::test(flavor = "multi_thread")]
async fn running_datanodes_report_their_volumes_after_an_upgrade() {
    let options = ClusterOptions {
        founding_level: level::V0_4,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let refusal = fs.internal().require_encryption(true).await.unwrap_err();
    assert_eq!(refusal.code(), ErrorCode::NotSupported);
    fs.raise_level(level::V0_5).await.unwrap();
    let mut wait = Wait::new(Duration::from_secs(60));
    loop {
        let nodes = fs.internal().encryption_status().await.unwrap().nodes;
        assert!(nodes.iter().any(|it| !it.is_namenode));
        if nodes.iter().all(|it| !it.report.directories.is_empty()) {
            break;
        }
        tokio::time::sleep(wait.pause().expect("every node reports")).await;
    }
}
