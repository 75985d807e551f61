//! Full reports: digests, and pages that fail.

use cairn_protocol::digest::{PAGE_REPLICAS_MAX, of_replicas};
use cairn_protocol::messages::datanode::RangeDigest;

use super::harness::Cluster;

#[tokio::test]
async fn a_report_requested_by_a_heartbeat_omits_matching_ranges() {
    let cluster = Cluster::start(1).await;
    let mut digests = Vec::new();
    for chunk in [1, 2] {
        cluster.write(chunk, &[0], b"sealed").await;
        let digest = of_replicas(&[cluster.seal(0, chunk, 6).await]).unwrap();
        digests.push(RangeDigest {
            first_chunk: chunk,
            last_chunk: chunk,
            digest,
        });
    }
    digests[1].digest ^= 1;
    let namenode = &cluster.namenode;
    namenode.heard.lock().unwrap().wanted_report = Some(digests.clone());
    namenode.until(|heard| !heard.reported.is_empty()).await;
    let page = namenode.heard.lock().unwrap().pages.pop().unwrap();
    assert_eq!(page.matched, digests[..1]);
    assert_eq!(Vec::from_iter(page.replicas.iter().map(|it| it.chunk)), [2]);
}

#[tokio::test]
async fn a_refused_page_is_retried_without_a_new_registration() {
    let cluster = Cluster::start(1).await;
    cluster.nodes[0].stop().await;
    // A data file alone is reported as a damaged replica.
    for chunk in 1..=PAGE_REPLICAS_MAX + 1 {
        let name = format!("chunks/{:02x}/{chunk:016x}.data", chunk % 256);
        std::fs::write(cluster.volume(0).join(name), "").unwrap();
    }
    let namenode = &cluster.namenode;
    {
        let mut heard = namenode.heard.lock().unwrap();
        (heard.registrations, heard.refusals) = (0, 5);
        heard.pages.clear();
    }
    let node = cluster.start_node(cluster.config(0)).await;
    namenode
        .until(|heard| heard.reported.len() > PAGE_REPLICAS_MAX)
        .await;
    node.stop().await;
    let heard = namenode.heard.lock().unwrap();
    let ranges = heard.pages.iter().map(|it| (it.first_chunk, it.last_chunk));
    assert_eq!(Vec::from_iter(ranges), [(0, 2000), (2001, u64::MAX)]);
    assert_eq!((heard.registrations, heard.refusals), (1, 0));
}
