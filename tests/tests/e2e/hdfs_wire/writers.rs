//! The conventions of HDFS that writers rely on.

use tempfile::tempdir;

use super::client::{BlockStream, addresses, call, message};
use super::{CLIENT, create, first_block, path, up};
use crate::program::{Cluster, eventually, signal};

#[test]
fn a_file_with_more_replicas_than_datanodes_is_written_and_keeps_its_replication() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    call(&rpc[0], 1, "create", create("/f")).expect("create");
    call(&rpc[0], 2, "setReplication", path("/f").int(2, 10)).expect("ten replicas");
    let block = call(&rpc[0], 3, "addBlock", path("/f").bytes(2, CLIENT)).expect("a block");
    let mut stream = BlockStream::open(&block.field(1), 0, CLIENT);
    stream.send(b"splits");
    assert!(stream.is_acknowledged());
    call(&rpc[0], 4, "fsync", path("/f").bytes(2, CLIENT)).expect("fsync");
    assert_eq!(cluster.run(["cat", "/f"]).ok(), b"splits");
    let status = call(&rpc[0], 5, "getFileInfo", path("/f")).expect("a status");
    assert_eq!(status.field(1).number(10), 10);
}

#[test]
fn a_datanode_needs_no_account_for_the_user_of_a_block() {
    let work = tempdir().expect("a directory");
    let (_cluster, rpc) = up(&work, "1");
    let block = first_block(&rpc[0]);
    // The last value of a field counts, so the token keeps its ids under an unknown name.
    let grant = block.field(5).field(1).bytes(1, "known-to-the-namenode");
    let block = message()
        .bytes(1, block.field(1))
        .bytes(3, block.field(3))
        .bytes(5, message().bytes(1, grant));
    let mut stream = BlockStream::open(&block, 0, CLIENT);
    stream.send(b"x");
    assert!(stream.is_acknowledged());
}

#[test]
fn a_writer_of_one_replica_has_spare_gateways_and_the_last_announces_its_restart() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    call(&rpc[0], 1, "create", create("/f").int(6, 1)).expect("create");
    let mut block = message();
    eventually("three gateways are listed", || {
        block = call(&rpc[0], 2, "addBlock", path("/f").bytes(2, CLIENT))
            .expect("a block")
            .field(1);
        addresses(&block).len() == 3
    });
    let mut stream = BlockStream::open(&block, 0, CLIENT);
    stream.send(b"x");
    assert!(stream.is_acknowledged());
    for number in 1..=3 {
        signal(
            "TERM",
            cluster
                .process(&format!("datanode-{number}"))
                .expect("it runs"),
        );
    }
    assert_eq!(stream.next_statuses(), [8]);
}

#[test]
fn refusals_have_the_exception_classes_of_hdfs() {
    let work = tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &["--hdfs-block-size-min", "1000"]);
    let mut rpc = String::new();
    eventually("the RPC port is known", || {
        rpc = cluster.status()["namenodes"][0]["hdfs_rpc_address"]
            .as_str()
            .expect("text")
            .into();
        !rpc.is_empty()
    });
    call(&rpc, 1, "create", create("/open").int(7, 1000)).expect("an odd block size");
    cluster.run_with(["put", "-", "/closed"], b"x").ok();
    let calls = [
        (
            "create",
            create("/new").int(7, 999),
            "hdfs_block_size_min=1000",
        ),
        ("create", create("/new").int(4, 2), "FileNotFoundException"),
        ("create", create("/open"), "AlreadyBeingCreatedException"),
        ("create", create("/closed"), "FileAlreadyExistsException"),
        (
            "concat",
            path("/open").bytes(2, "/closed"),
            "HadoopIllegalArgumentException",
        ),
        (
            "truncate",
            path("/closed").int(2, u64::MAX),
            "negative file size",
        ),
    ];
    for (id, (method, request, expected)) in (2..).zip(calls) {
        let error = call(&rpc, id, method, request).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
