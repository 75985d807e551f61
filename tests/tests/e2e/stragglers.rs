//! Writers and a frozen datanode. Every timeout is an hour, so only an early departure lets them end.

use std::time::Duration;

use cairn_client::{Caller, ClusterConfig, FileSystem, IfExists};
use tokio::runtime::Runtime;

use crate::nodes::Nodes;
use crate::program::content;

const HOUR: Duration = Duration::from_secs(3600);

fn start(datanodes: usize) -> (Nodes, Runtime, FileSystem) {
    let (nodes, runtime) = (Nodes::up(1, datanodes), Runtime::new().expect("a runtime"));
    nodes
        .dfs(&["admin", "settings", "datanode_dead_after=1h"])
        .ok();
    let mut config = ClusterConfig::new(vec![nodes.address("n1")], Caller::default());
    // The first member of a pipeline has no neighbour that could time out.
    config.host = "d1".to_owned();
    (config.timeouts.pipeline, config.timeouts.connect) = (HOUR, HOUR);
    let fs = runtime
        .block_on(FileSystem::connect(config))
        .expect("connect");
    (nodes, runtime, fs)
}

async fn write(fs: &FileSystem, offset: u64, bytes: &[u8], syncs: bool) {
    let inode = fs
        .create("/file", 0o644, IfExists::Open)
        .await
        .expect("create")
        .0
        .inode;
    let file = fs.open_file(inode.into()).await.expect("open");
    let written = async {
        if syncs {
            file.write(offset, bytes.to_vec().into()).await?;
            file.sync().await.map(drop)
        } else {
            file.append(bytes.to_vec().into()).await.map(drop)
        }
    };
    tokio::time::timeout(Duration::from_secs(90), written)
        .await
        .expect("the write ends")
        .expect("flush");
}

#[test]
fn a_synced_write_goes_around_a_frozen_datanode_with_all_its_replicas() {
    let (nodes, runtime, fs) = start(5);
    let bytes = content(1, 6 << 20);
    runtime.block_on(write(&fs, 0, &bytes[..1000], true));
    // Only the leader can have these bytes synced, and one of their replicas will not answer.
    runtime.block_on(write(&fs, 1000, &bytes[1000..2000], false));
    nodes.while_suspended("d1", || {
        runtime.block_on(write(&fs, 2000, &bytes[2000..3000], true));
        runtime.block_on(write(&fs, 3000, &bytes[3000..], true));
        let located = runtime
            .block_on(fs.extents("/file", 2000, 6 << 20))
            .unwrap();
        let frozen = located
            .datanodes
            .iter()
            .find(|it| it.host == "d1")
            .map(|it| it.datanode);
        for chunk in &located.chunks {
            assert!(
                chunk
                    .datanodes
                    .iter()
                    .filter(|it| Some(**it) != frozen)
                    .count()
                    >= 3,
                "{chunk:?}"
            );
        }
    });
    assert!(nodes.dfs(&["cat", "/file"]).ok() == bytes);
}

#[test]
fn a_writer_waits_for_a_frozen_datanode_that_it_cannot_replace() {
    let (nodes, runtime, fs) = start(3);
    runtime.block_on(write(&fs, 0, b"first", true));
    let mut second = Box::pin(write(&fs, 5, b"second", true));
    nodes.while_suspended("d1", || {
        let waited = runtime
            .block_on(async { tokio::time::timeout(Duration::from_secs(3), &mut second).await });
        assert!(waited.is_err(), "it was written with two replicas");
    });
    runtime.block_on(second);
    assert_eq!(nodes.dfs(&["cat", "/file"]).text(), "firstsecond");
}
