//! The status of a cluster whose volumes do not fit one frame.

use std::time::Duration;

use bytes::Bytes;
use cairn_client::status::datanode_space;
use cairn_protocol::messages::admin::{StatusReply, StatusRequest};
use cairn_protocol::messages::datanode::{RegisterDatanodeRequest, VolumeReport};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};
use cairn_protocol::{Method, level};
use cairn_tests::harness::{ClusterOptions, MiniCluster};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Long paths fill a frame with few datanodes.
fn registration(index: u8) -> RegisterDatanodeRequest {
    let volume = |disk| VolumeReport {
        path: format!("/{disk:02000}"),
        capacity_bytes: 1 << 40,
        available_bytes: 1 << 39,
        failed: disk == 7,
        ..VolumeReport::default()
    };
    RegisterDatanodeRequest {
        uuid: vec![index; 16],
        boot_nonce: vec![index; 16],
        address: format!("127.0.1.{index}:1"),
        host: format!("host{index}"),
        rack: "/rack".to_owned(),
        level: level::SUPPORTED,
        volumes: (0..60).map(volume).collect(),
        ..RegisterDatanodeRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_status_is_paged_or_condensed() {
    let options = ClusterOptions {
        datanode_dead_after: Duration::from_secs(3600),
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let peers = Peers::new(
        Hello::new("datanode", None, 0),
        ConnectionOptions::default(),
    );
    let leader = &cluster.addresses()[0];
    for request in (1..=20).map(registration) {
        let method = Method::RegisterDatanode.into();
        let call = peers.call(leader, method, &request, Bytes::new(), TIMEOUT);
        call.await.unwrap();
    }
    let ids = |status: &StatusReply| {
        Vec::from_iter(status.datanodes.iter().map(|it| it.address.datanode))
    };
    let full = fs.status().await.unwrap();
    let brief = fs.status_without_volumes().await.unwrap();
    assert_eq!(full.datanodes.len(), 23);
    assert_eq!(ids(&brief), ids(&full));
    assert!(brief.datanodes.iter().all(|it| it.volumes.is_empty()));
    let summary = fs.status_summary().await.unwrap();
    assert_eq!((summary.namenodes.len(), summary.datanodes.len()), (1, 0));

    let (method, request) = (Method::Status.into(), StatusRequest::default());
    let call = peers.call_typed(leader, method, &request, Bytes::new(), TIMEOUT);
    let (condensed, _): (StatusReply, _) = call.await.unwrap();
    assert_eq!(ids(&condensed), ids(&full));
    for (full, condensed) in full.datanodes.iter().zip(&condensed.datanodes).skip(3) {
        assert_eq!((full.volumes.len(), condensed.volumes.len()), (60, 2));
        assert_eq!(condensed.volumes[0], full.volumes[7]);
        assert_eq!(datanode_space(condensed), datanode_space(full));
    }
}
