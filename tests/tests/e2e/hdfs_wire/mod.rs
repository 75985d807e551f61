//! The traps of the HDFS protocol that need a client under the test's control.

mod client;
mod monitoring;
mod source;
mod writers;

use std::io::Write;

use tempfile::{TempDir, tempdir};

use self::client::{BlockStream, Message, addresses, call, call_as, connect, message, response};
use crate::program::{Cluster, content, eventually};

const CLIENT: &str = "writer";

/// A cluster, and the RPC ports of its namenodes in the order of their roles.
fn up(work: &TempDir, namenodes: &str) -> (Cluster, Vec<String>) {
    let cluster = Cluster::up(work, &["--processes", "--namenodes", namenodes]);
    let mut ports = Vec::new();
    eventually("the leader knows every RPC port", || {
        let status = cluster.status();
        let mut nodes = status["namenodes"].as_array().expect("namenodes").clone();
        nodes.sort_by_key(|node| {
            cluster
                .address
                .split(',')
                .position(|known| node["address"] == known)
        });
        ports = nodes
            .iter()
            .map(|node| node["hdfs_rpc_address"].as_str().expect("text").to_owned())
            .collect();
        !ports.contains(&String::new())
    });
    (cluster, ports)
}

fn path(path: &str) -> Message {
    message().bytes(1, path)
}

fn create(name: &str) -> Message {
    path(name)
        .bytes(2, message().int(1, 0o644))
        .bytes(3, CLIENT)
        .int(4, 1)
        .int(5, 1)
        .int(6, 3)
        .int(7, 1 << 20)
}

fn first_block(rpc: &str) -> Message {
    call(rpc, 1, "create", create("/f")).expect("create");
    call(rpc, 2, "addBlock", path("/f").bytes(2, CLIENT))
        .expect("a block")
        .field(1)
}

/// Trap 4.
#[test]
fn acknowledged_bytes_survive_their_gateway() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    let (block, data) = (first_block(&rpc[0]), content(1, 20 * 512));
    let status = cluster.status();
    let mut datanodes = status["datanodes"].as_array().expect("datanodes").iter();
    let first = datanodes
        .find(|node| node["hdfs_data_address"] == addresses(&block)[0])
        .expect("a datanode");
    let role = (1..=3)
        .map(|number| format!("datanode-{number}"))
        .find(|role| {
            let config =
                std::fs::read_to_string(cluster.directory().join(format!("config/{role}.toml")));
            config
                .expect("its settings")
                .contains(&format!("listen = {}", first["address"]))
        });
    let mut stream = BlockStream::open(&block, 0, CLIENT);
    for packet in data.chunks(1024) {
        stream.send(packet);
        assert!(stream.is_acknowledged());
    }
    cluster.kill(&role.expect("its role"));
    call(&rpc[0], 3, "recoverLease", path("/f").bytes(2, "other")).expect("recover");
    assert_eq!(cluster.run(["cat", "/f"]).ok(), data);
}

/// Trap 7.
#[test]
fn a_fenced_stream_gets_no_acknowledgement_under_a_new_lease_of_its_client() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    let mut stream = BlockStream::open(&first_block(&rpc[0]), 0, CLIENT);
    stream.send(&[1; 512]);
    assert!(stream.is_acknowledged());
    let refused =
        call(&rpc[0], 3, "append", path("/f").bytes(2, "other")).expect_err("it is leased");
    assert!(
        refused.contains("AlreadyBeingCreatedException"),
        "{refused}"
    );
    call(&rpc[0], 4, "recoverLease", path("/f").bytes(2, "other")).expect("recover");
    call(&rpc[0], 5, "append", path("/f").bytes(2, CLIENT)).expect("append");
    stream.send(&[2; 512]);
    assert!(!stream.is_acknowledged());
    assert_eq!(cluster.run(["cat", "/f"]).ok(), [1; 512]);
}

/// Trap 8.
#[test]
fn a_fan_out_is_stored_by_the_first_location_alone() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    let block = first_block(&rpc[0]);
    let mut streams = [0, 1, 2].map(|location| BlockStream::open(&block, location, CLIENT));
    // The followers get other bytes, and get them first, so that storing them would show.
    for (stream, byte) in streams.iter_mut().zip([1, 2, 3]).rev() {
        stream.send(&[byte; 2048]);
    }
    for stream in streams.iter_mut().rev() {
        assert!(stream.is_acknowledged());
        assert_eq!(cluster.run(["cat", "/f"]).ok(), [1; 2048]);
    }
}

/// Trap 9: a repetition without the retry cache would fail or answer false.
#[test]
fn a_call_that_is_repeated_at_another_namenode_has_one_effect_and_the_same_answer() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "3");
    for name in ["/a", "/b", "/c", "/e"] {
        cluster.run_with(["put", "-", name], b"x").ok();
    }
    cluster.run(["mkdir", "/d", "/empty"]).ok();
    let xattr = message().int(1, 0).bytes(2, "k").bytes(3, "v");
    let calls = [
        ("create", create("/new")),
        ("concat", path("/a").bytes(2, "/b")),
        ("append", path("/a").bytes(2, CLIENT)),
        ("rename", path("/c").bytes(2, "/d")),
        ("rename2", path("/e").bytes(2, "/g").int(3, 0)),
        ("setXAttr", path("/g").bytes(2, &xattr).int(3, 1)),
        ("removeXAttr", path("/g").bytes(2, &xattr)),
        ("createSymlink", path("/g").bytes(2, "/link").int(4, 0)),
        ("delete", path("/d").int(2, 1)),
        ("delete", path("/empty").int(2, 0)),
    ];
    let run = |rpc: &str| -> Vec<Message> {
        let answers = (1..)
            .zip(&calls)
            .map(|(id, (method, request))| call(rpc, id, method, request.clone()).expect(method));
        answers.collect()
    };
    let first = run(&rpc[0]);
    assert!(
        [3, 8, 9].iter().all(|index| first[*index].number(1) == 1),
        "{first:?}"
    );
    cluster.kill("namenode-1");
    assert_eq!(run(&rpc[1]), first);
    assert_eq!(cluster.run(["cat", "/a"]).ok(), b"xx");
}

#[test]
fn a_repeated_truncation_keeps_what_was_appended_meanwhile() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    cluster.run_with(["put", "-", "/f"], b"abc").ok();
    let truncate = || call(&rpc[0], 1, "truncate", path("/f").int(2, 1)).expect("truncate");
    truncate();
    cluster.run_with(["append", "-", "/f"], b"xy").ok();
    truncate();
    assert_eq!(cluster.run(["cat", "/f"]).ok(), b"axy");
}

/// Trap 15.
#[test]
fn malformed_and_oversized_frames_get_an_error_that_names_the_cause() {
    let work = tempdir().expect("a directory");
    let (_cluster, rpc) = up(&work, "1");
    for (bytes, cause) in [
        (&b"GET / HTTP/1.1"[..], "Hadoop RPC"),
        (b"hrpc\x09\0\0\x7f\xff\xff\xff", "at most"),
        (b"hrpc\x09\0\0\0\0\0\x02\x09\xff", "decode"),
    ] {
        let mut stream = connect(&rpc[0]);
        stream.write_all(bytes).expect("send");
        let error = response(&mut stream).expect_err("it is malformed");
        assert!(error.contains(cause), "{error}");
    }
    let unknown = call(&rpc[0], 1, "saveNamespace", message()).expect_err("it is not served");
    assert!(unknown.contains("RpcNoSuchMethodException"), "{unknown}");
}

/// A Kerberos client that falls back to simple authentication sends its whole principal.
#[test]
fn without_security_a_principal_acts_as_its_first_component() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    call(
        &rpc[0],
        1,
        "setPermission",
        path("/").bytes(2, message().int(1, 0o777)),
    )
    .expect("chmod");
    for (principal, name) in [("ada@CAIRN.TEST", "/a"), ("ada/host@CAIRN.TEST", "/b")] {
        let created = call_as(principal, &rpc[0], 2, "create", create(name)).expect("create");
        assert_eq!(created.field(1).text(5), "ada");
    }
    // An earlier release has made a user of the whole name.
    cluster
        .run(["--user", "eve@CAIRN.TEST", "mkdir", "/eve"])
        .ok();
    let created =
        call_as("eve@CAIRN.TEST", &rpc[0], 3, "create", create("/eve/f")).expect("create");
    assert_eq!(created.field(1).text(5), "eve@CAIRN.TEST");
}

#[test]
fn a_list_of_xattrs_has_the_values_for_those_who_may_read() {
    let work = tempdir().expect("a directory");
    let (cluster, rpc) = up(&work, "1");
    cluster.run(["mkdir", "-m", "755", "/d"]).ok();
    cluster
        .run(["setfattr", "-n", "user.colour", "-v", "green", "/d"])
        .ok();
    let list = || call_as("nobody", &rpc[0], 1, "listXAttrs", path("/d"));
    assert_eq!(list().expect("a list").field(1).text(3), "green");
    cluster.run(["chmod", "711", "/d"]).ok();
    assert!(list().is_err_and(|it| it.contains("AccessControlException")));
}
