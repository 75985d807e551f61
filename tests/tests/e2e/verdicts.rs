//! The status, `df`, `fsck` and the logs report what is true of space, lost files and outages.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::mounted::{Unmount, can_mount, shell};
use super::nodes::Nodes;
use super::program::{Finished, content, eventually, finish};

const MIB: usize = 1 << 20;

fn single_replica() -> Nodes {
    let mut nodes = Nodes::new(1);
    nodes.settings = "replication = 1".to_owned();
    nodes
}

/// Runs commands that must succeed, separated by `; `.
fn run(nodes: &Nodes, commands: &str) {
    for command in commands.split("; ") {
        let finished = nodes.dfs(&Vec::from_iter(command.split(' ')));
        assert_eq!(finished.status, Some(0), "{command}: {}", finished.err);
    }
}

fn put(nodes: &Nodes, path: &str, length: usize) -> Finished {
    let source = nodes.path("source");
    fs::write(&source, content(1, length)).expect("write the source");
    finish(&mut nodes.command(&["put", &source, path]), b"")
}

#[test]
fn every_stored_byte_is_counted_once() {
    let mut nodes = single_replica();
    nodes.found(1);
    run(
        &nodes,
        "admin settings trash_retention=1h; mkdir /p; snapshot allow /p",
    );
    for (path, mib) in [("/held", 8), ("/live", 1), ("/trash", 2), ("/p/old", 4)] {
        put(&nodes, path, mib * MIB).ok();
    }
    run(
        &nodes,
        &format!("namenode backup {}", nodes.path("backups")),
    );
    run(
        &nodes,
        "rm --skip-trash /held; snapshot create /p s; rm --skip-trash /p/old",
    );
    // A deleted clone occupies nothing.
    run(&nodes, "cp /live /a; cp /trash /b; rm /a /b /trash");
    let parts = json!({"files": MIB, "open": 0, "trash": 2 * MIB, "snapshots": 4 * MIB, "held": 8 * MIB, "unused": 0});
    nodes.wait_status("the parts add up", |status| status["stored_bytes"] == parts);
    let text = nodes.dfs(&["status"]).text();
    for part in [
        "15 MiB in",
        "1.0 MiB in live files",
        "8.0 MiB in 8 chunks held",
    ] {
        assert!(text.contains(part), "{text}");
    }
    eventually("the parts of df add up to the disks", || {
        let detail: Value =
            serde_json::from_slice(&nodes.dfs(&["df", "--detail", "--json"]).ok()).unwrap();
        let bytes = detail["bytes"].as_object().unwrap();
        let sum: u64 = bytes.values().filter_map(Value::as_u64).sum();
        detail["capacity_bytes"] == sum && bytes["snapshots"] == 4 * MIB
    });
}

#[test]
fn a_command_reclaims_a_punctured_chunk() {
    let mut nodes = single_replica();
    nodes.found(1);
    put(&nodes, "/file", MIB).ok();
    assert!(nodes.dfs(&["stat", "/file"]).text().contains("Extents: "));
    run(&nodes, "truncate -s 768K /file");
    let plan = "1 chunk to compact, which writes 768 KiB and frees 256 KiB";
    eventually("the dry run finds the chunk", || {
        nodes
            .dfs(&["admin", "compact", "--dry-run"])
            .text()
            .starts_with(plan)
    });
    run(&nodes, "admin pause");
    nodes.dfs(&["admin", "compact"]).fails(1, "paused");
    run(&nodes, "admin resume; admin compact");
    eventually("the old replica is deleted", || {
        Vec::from_iter(nodes.replicas("d1").into_iter().map(|it| it.1)) == [768 << 10]
    });
    assert!(nodes.dfs(&["cat", "/file"]).ok() == content(1, MIB)[..768 << 10]);
}

#[test]
fn a_cluster_that_refuses_writes_says_that_a_snapshot_fills_it() {
    if !can_mount() {
        return;
    }
    let mut nodes = single_replica();
    let volume = nodes.path("d1");
    shell(
        Path::new(&nodes.path("")),
        "mkdir d1; mount -t tmpfs -o size=100M none d1",
    );
    let _unmount = Unmount(Path::new(&volume));
    nodes.found(1);
    run(&nodes, "mkdir /p; snapshot allow /p");
    put(&nodes, "/p/old", 4 * MIB).ok();
    run(&nodes, "snapshot create /p s; rm /p/old");
    // Leaves the reserve of 64 MiB, the headroom of 2 MiB and half a chunk.
    shell(
        Path::new(&volume),
        "fallocate -l $(( $(df -k --output=avail . | tail -1) - 66 * 1024 - 512 ))KiB filler",
    );
    let holder = "It stores 4.0 MiB in snapshots (dfs snapshot ls).";
    assert!(nodes.wait_verdict(holder).contains("the cluster is full"));
    put(&nodes, "/new", 10).fails(1, holder);
    let df = nodes.dfs(&["df"]).text();
    assert!(
        df.ends_with("\n0 bytes can still be written, with 1 replica\n"),
        "{df}"
    );
    nodes.kill("d1");
}

#[test]
fn fsck_names_files_in_the_trash_and_in_every_snapshot() {
    let mut nodes = single_replica();
    nodes.found(1);
    run(
        &nodes,
        "admin settings trash_retention=1h; mkdir -p /p /tree/sub /links",
    );
    for path in ["/p/old", "/tree/sub/file", "/replaced", "/linked"] {
        put(&nodes, path, 1000).ok();
    }
    run(
        &nodes,
        "ln /linked /links/gone; rm -r /links/gone /tree /replaced; touch /replaced",
    );
    run(
        &nodes,
        "snapshot allow /p; snapshot create /p a; snapshot create /p b; rm /p/old",
    );
    nodes.kill("d1");
    eventually("the data is unavailable", || {
        nodes.dfs(&["fsck"]).status == Some(1)
    });
    let expected = [
        "/linked",
        "/p/.snapshot/a/old",
        "/p/.snapshot/b/old",
        "/p/old",
        "/tree/sub/file",
    ];
    eventually("every file is named, but not the intact /replaced", || {
        let report: Value = serde_json::from_slice(&nodes.dfs(&["fsck", "--json"]).out).unwrap();
        let problems = report["problems"].as_array().unwrap().iter();
        let mut paths = Vec::from_iter(problems.filter_map(|problem| problem["path"].as_str()));
        paths.sort_unstable();
        paths == expected
    });
    let text = String::from_utf8(nodes.dfs(&["fsck"]).out).unwrap();
    assert!(text.contains("/tree/sub/file: in the trash: "), "{text}");
    assert!(
        text.contains(r#"an old "/replaced" in the trash"#),
        "{text}"
    );
    eventually("the death is logged", || {
        nodes.log("n1").contains("datanode is dead")
    });
    let log = nodes.log("n1");
    let death = log.lines().find(|line| line.contains("datanode is dead"));
    assert!(death.unwrap().contains(&nodes.address("d1")), "{log}");
}

#[test]
fn a_gap_is_read_up_to_and_can_be_replaced_with_a_hole() {
    let mut nodes = single_replica();
    nodes.found(1);
    run(
        &nodes,
        "admin settings trash_retention=1h; mkdir /p; snapshot allow /p",
    );
    put(&nodes, "/p/file", 4096).ok();
    run(&nodes, "snapshot create /p s; rm /p/file");
    put(&nodes, "/p/file", 40_960).ok();
    run(&nodes, "cp /p/file /copy");
    // As if the disk had ignored the last sync: six of the ten blocks go, with their checksums.
    nodes.kill("d1");
    let replicas = nodes.replicas("d1").into_iter();
    let sum = replicas
        .max_by_key(|it| it.1)
        .unwrap()
        .0
        .with_extension("sum");
    fs::remove_file(sum.ancestors().nth(3).unwrap().join("JOURNAL")).unwrap();
    let records = fs::read(&sum).unwrap();
    fs::write(sum, &records[..records.len() - 7 * 16]).unwrap();
    nodes.start("d1");
    nodes.wait_verdict("DATA LOST");

    let mut kept = content(1, 40_960)[..16_384].to_vec();
    let cat = nodes.dfs(&["cat", "/p/file"]);
    assert!(cat.status == Some(1) && cat.out == kept, "{}", cat.err);
    let fsck = || String::from_utf8(nodes.dfs(&["fsck"]).out).unwrap();
    eventually("fsck names the snapshot", || {
        fsck().contains("an intact version is /p/.snapshot/s/file")
    });
    run(&nodes, "snapshot rm /p s");
    assert!(fsck().contains("the trash has an older version"));
    assert_eq!(nodes.dfs(&["fsck", "--zero-lost", "/p"]).status, Some(1));
    run(&nodes, "fsck --zero-lost /p/file");
    kept.resize(40_960, 0);
    assert!(nodes.dfs(&["cat", "/p/file"]).ok() == kept);
    nodes.wait_verdict("DATA LOST");
    run(&nodes, "rm /copy");
    assert!(
        !nodes
            .wait_verdict("Deleted files have lost data")
            .contains("DATA")
    );
}

#[test]
fn the_loss_and_the_return_of_the_quorum_are_logged_once() {
    let mut nodes = Nodes::up(3, 0);
    nodes.make_leader("n1");
    let start = nodes.log("n1").len();
    let count = |nodes: &Nodes, text| nodes.log("n1")[start..].matches(text).count();
    nodes.kill("n2");
    nodes.kill("n3");
    eventually("the loss is logged", || count(&nodes, "quorum lost") > 0);
    assert_eq!(
        nodes.dfs(&["--timeout", "2s", "mkdir", "/d"]).status,
        Some(1)
    );
    nodes.start("n2");
    eventually("the return is logged", || {
        count(&nodes, "quorum restored") > 0
    });
    nodes.stop("n1");
    let texts = ["is unreachable", "is reachable again", "ERROR", "openraft"];
    assert_eq!(
        texts.map(|text| count(&nodes, text)),
        [2, 1, 1, 0],
        "{}",
        nodes.log("n1")
    );
}
