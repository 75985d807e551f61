//! The calls that monitoring and engines make besides reading and writing.

use std::fs;

use tempfile::tempdir;

use super::client::{Message, call, call_as, message};
use super::{CLIENT, create, path, up};
use crate::program::{Cluster, content, eventually, free_ports, requests};

fn ask(rpc: &str, method: &str, request: Message) -> Message {
    call(rpc, 1, method, request).expect(method)
}

fn entries(reply: &Message) -> Vec<Message> {
    reply.all(1).into_iter().map(|(_, entry)| entry).collect()
}

#[test]
fn datanodes_are_reported_by_state_with_their_space() {
    let work = tempdir().unwrap();
    let (cluster, rpc) = up(&work, "1");
    let report = |kind| entries(&ask(&rpc[0], "getDatanodeReport", message().int(1, kind)));
    eventually(
        "each live datanode has a capacity and a last contact",
        || {
            let live = report(2);
            live.len() == 3 && live.iter().all(|it| it.number(2) > 0 && it.number(6) > 0)
        },
    );
    let storages = ask(&rpc[0], "getDatanodeStorageReport", message().int(1, 1));
    assert!(storages.field(1).field(2).number(3) > 0);
    cluster.run(["datanode", "maintenance", "1"]).ok();
    eventually("one datanode is in maintenance", || {
        [1, 2, 3, 4, 5, 6].map(|kind| report(kind).len()) == [3, 3, 0, 0, 0, 1]
    });
    assert_eq!(report(6)[0].number(10), 4);
}

#[test]
fn probes_are_answered_and_refusals_name_the_command() {
    let work = tempdir().unwrap();
    let (_cluster, rpc) = up(&work, "1");
    let ask = |method, request| ask(&rpc[0], method, request);
    let zeros = |count| (1..=count).fold(message(), |all, tag| all.int(tag, 0));
    for (method, request, reply) in [
        ("getFsReplicatedBlockStats", message(), zeros(6)),
        ("getFsECBlockGroupStats", message(), zeros(5)),
        ("getSlowDatanodeReport", message(), message()),
        ("listCachePools", path(""), message().int(2, 0)),
        ("getEnclosingRoot", path("/none"), path("/")),
        (
            "setErasureCodingPolicy",
            path("/").bytes(2, "replication"),
            message(),
        ),
        ("getGroupsForUser", path("stranger_x"), message()),
    ] {
        assert_eq!(ask(method, request), reply, "{method}");
    }
    assert_eq!(ask("getGroupsForUser", path("root")).text(1), "root");
    assert_eq!(ask("getServerDefaults", message()).field(1).number(10), 7);
    for (method, request, cause) in [
        ("refreshNodes", message(), "`dfs datanode decommission`"),
        (
            "setErasureCodingPolicy",
            path("/").bytes(2, "XOR-2-1-1024k"),
            "rs-K-M",
        ),
        ("getDatanodeReport", message().int(1, 9), "type 9"),
    ] {
        let error = call(&rpc[0], 1, method, request).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn open_files_are_listed_by_their_present_paths() {
    let work = tempdir().unwrap();
    let (cluster, rpc) = up(&work, "1");
    let ids = ["/a/f", "/old", "/closed", "/deleted"]
        .map(|name| ask(&rpc[0], "create", create(name)).field(1).number(13));
    ask(&rpc[0], "complete", path("/closed").bytes(2, CLIENT));
    cluster.run(["mv", "/old", "/ab"]).ok();
    cluster.run(["rm", "/deleted"]).ok();
    let open = |mut after, tree: &str| {
        let mut paths = Vec::new();
        loop {
            let page = ask(
                &rpc[0],
                "listOpenFiles",
                message().int(1, after).int(2, 1).bytes(3, tree),
            );
            for file in entries(&page) {
                after = file.number(1);
                paths.push(file.text(2));
            }
            if page.number(2) == 0 {
                return paths;
            }
        }
    };
    assert_eq!(open(0, "/"), ["/a/f", "/ab"]);
    assert_eq!(open(0, "/a"), ["/a/f"]);
    assert_eq!(open(ids[0], "/"), ["/ab"]);
}

#[test]
fn dead_datanodes_and_their_files_are_listed() {
    let work = tempdir().unwrap();
    let (cluster, rpc) = up(&work, "1");
    let list = |tree, cookie: &str| {
        ask(
            &rpc[0],
            "listCorruptFileBlocks",
            path(tree).bytes(2, cookie),
        )
        .field(1)
    };
    cluster
        .run_with(["put", "-", "/f"], &content(1, 100_000))
        .ok();
    assert_eq!(entries(&list("/", "")), []);
    for index in 1..=3 {
        cluster.kill(&format!("datanode-{index}"));
    }
    cluster
        .run(["admin", "settings", "datanode_dead_after=2s"])
        .ok();
    eventually("the datanodes are dead", || {
        entries(&ask(&rpc[0], "getDatanodeReport", message().int(1, 3))).len() == 3
    });
    eventually("the file is listed once", || {
        let page = list("/", "");
        entries(&page).len() == 1
            && page.text(1) == "/f"
            && entries(&list("/", &page.text(2))).is_empty()
    });
    assert_eq!(entries(&list("/other", "")), []);
}

#[test]
fn a_batched_listing_has_pages_and_an_error_for_each_path() {
    let work = tempdir().unwrap();
    let (cluster, rpc) = up(&work, "1");
    let names = (0..20).map(|index| format!("/{index}"));
    cluster
        .run(["mkdir".to_owned()].into_iter().chain(names))
        .ok();
    let root_count = entries(&ask(&rpc[0], "getListing", path("/")).field(1)).len();
    let paths = (0..60).fold(path("/none"), |all, _| all.bytes(1, "/"));
    let page = |cursor| ask(&rpc[0], "getBatchedListing", paths.clone().bytes(2, cursor));
    let first = page(message());
    let second = page(first.field(3));
    assert_eq!([first.number(2), second.number(2)], [1, 0]);
    let listings = [entries(&first), entries(&second)].concat();
    assert!(listings.iter().map(|it| it.number(2)).eq(0..=60));
    assert_eq!(
        listings[0].field(3).text(1),
        "java.io.FileNotFoundException"
    );
    assert!(
        listings[1..]
            .iter()
            .all(|it| entries(it).len() == root_count)
    );
}

#[test]
fn a_listing_locates_its_files_with_few_queries() {
    let work = tempdir().unwrap();
    let http = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &http]);
    let tree = work.path().join("tree");
    fs::create_dir_all(tree.join("directory")).unwrap();
    for size in 100..300 {
        fs::write(tree.join(size.to_string()), content(1, size)).unwrap();
    }
    cluster.run(["put", tree.to_str().unwrap(), "/tree"]).ok();
    cluster.run(["chmod", "600", "/tree/101"]).ok();
    let rpc = cluster.status()["namenodes"][0]["hdfs_rpc_address"].clone();
    let request = path("/tree").bytes(2, "").int(3, 1);
    let mut listed = Vec::new();
    eventually("200 files take at most 10 queries", || {
        let before = requests(&http, "Query");
        let reply = call_as(
            "daemon",
            rpc.as_str().unwrap(),
            1,
            "getListing",
            request.clone(),
        );
        listed = entries(&reply.unwrap().field(1));
        requests(&http, "Query") - before <= 10
    });
    assert_eq!(listed.pop().unwrap().all(12).len(), 0);
    assert_eq!(listed.len(), 200);
    for (size, file) in (100..).zip(listed) {
        let blocks = file.field(12).all(2);
        let lengths = Vec::from_iter(blocks.iter().map(|it| it.1.field(1).number(4)));
        assert_eq!(file.text(2), size.to_string());
        assert_eq!(lengths, Vec::from_iter((size != 101).then_some(size)));
    }
}
