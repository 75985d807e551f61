//! `dfs admin settings`, `pause` and `holds`, and the warning before certificates expire.

use std::fs;

use super::nodes::Nodes;
use super::program::{Cluster, eventually};

#[test]
fn settings_change_together_or_not_at_all() {
    let mut nodes = Nodes::up(1, 3);
    let before = nodes.dfs(&["admin", "settings"]).text();
    assert!(before.contains("replication = 3\n"), "{before}");
    for (change, status, cause) in [
        ("chunk_size=1g", 1, "1 MiB to 128 MiB"),
        ("replication=4", 1, "3 of the datanodes in service"),
        ("background_bandwidth=100", 1, "1 MiB/s to 1 TiB/s"),
        ("background_bandwidth=1Gbps", 2, "not bits"),
        ("root_mode=755", 2, "no such setting"),
    ] {
        let refused = nodes.dfs(&["admin", "settings", "sync_on_close=true", change]);
        refused.fails(status, cause);
    }
    let by_user = nodes.dfs(&["--user", "7", "admin", "settings", "replication=2"]);
    by_user.fails(1, "superuser");
    let by_user = nodes.dfs(&["--user", "7", "admin", "settings", "copies_per_datanode=2"]);
    by_user.fails(1, "superuser");
    assert_eq!(nodes.dfs(&["admin", "settings"]).text(), before);

    nodes
        .dfs(&[
            "admin",
            "settings",
            "background_bandwidth=20M",
            "reclaim_grace=7s",
        ])
        .ok();
    let change = ["admin", "settings", "replication=2", "session_ttl=1m30s"];
    let after = nodes.dfs(&change).text();
    assert!(after.contains("session_ttl = \"90s\""), "{after}");
    assert!(
        after.contains("background_bandwidth = \"20 MiB/s\""),
        "{after}"
    );
    assert!(after.contains("reclaim_grace = \"7s\""), "{after}");
    nodes.put_tree("tree", 1);
    assert_eq!(nodes.dfs(&["stat", "-c", "%r", "/tree/0"]).text(), "2\n");
    nodes.kill("n1");
    nodes.start("n1");
    assert_eq!(nodes.dfs(&["admin", "settings"]).text(), after);
}

#[test]
fn a_pause_stops_deletion_and_repair_but_not_writes() {
    let mut nodes = Nodes::new(1);
    nodes.settings = "replication = 2\nsync_on_close = true".to_owned();
    nodes.found(3);
    nodes.put_tree("kept", 40);
    nodes.put_tree("deleted", 40);
    nodes.dfs(&["admin", "pause"]).ok();
    nodes.kill("n1");
    nodes.start("n1");
    nodes.wait_verdict("are paused");
    let names =
        |nodes: &Nodes| ["d2", "d3"].map(|it| Vec::from_iter(nodes.replicas(it).into_keys()));
    let replicas = names(&nodes);
    nodes.dfs(&["rm", "-r", "/deleted"]).ok();
    nodes.kill("d1");
    // By the time that it counts as dead, the grace of the deleted files is over too.
    nodes.wait_verdict("fewer replicas");
    assert_eq!(nodes.status()["counts"]["copies_running"], 0);
    assert_eq!(names(&nodes), replicas);
    nodes.put_tree("written", 5);

    let chunks = nodes.status()["counts"]["chunks"].as_u64();
    nodes.dfs(&["admin", "resume"]).ok();
    nodes.wait_status("the cluster repairs and deletes", |status| {
        status["safe"] == true && status["counts"]["chunks"].as_u64() < chunks
    });
    nodes.check_tree("kept");
    nodes.check_tree("written");
}

#[test]
fn releasing_a_hold_frees_its_chunks() {
    let nodes = Nodes::up(1, 3);
    assert_eq!(nodes.status()["level"], cairn_protocol::level::SUPPORTED);
    nodes.put_tree("tree", 30);
    let backup = ["namenode", "backup", &nodes.path("backups")];
    let by_user = nodes.dfs(&[&["--user", "7"][..], &backup].concat());
    by_user.fails(1, "superuser");
    nodes.dfs(&backup).ok();
    nodes.dfs(&["rm", "-r", "/tree"]).ok();
    nodes.wait_status("chunks are held", |it| it["counts"]["chunks_held"] != 0);
    let count = nodes.replicas("d1").len();
    let id = nodes.status()["holds"][0]["backup"].to_string();
    assert!(nodes.dfs(&["admin", "holds"]).text().contains("complete"));
    let released = nodes.dfs(&["admin", "holds", "--release", &id]);
    assert!(
        released.status == Some(0) && released.err.contains("is the newest"),
        "{}",
        released.err
    );
    eventually("the chunks are deleted", || {
        nodes.replicas("d1").len() < count
    });
    assert!(nodes.dfs(&["status"]).text().contains("no longer held"));
}

#[test]
fn a_certificate_that_expires_soon_is_named_and_a_token_takes_no_backup() {
    let work = tempfile::tempdir().unwrap();
    let cluster = Cluster::up(&work, &["--secure"]);
    let security = cluster.directory().join("security");
    let token = work.path().join("token");
    fs::write(&token, cluster.run(["token", "issue", "root"]).out).unwrap();
    let mut backup = cluster.stranger(["namenode", "backup"]);
    backup.arg(work.path().join("backups"));
    backup.env("CAIRN_CA", security.join("ca.pem"));
    backup.env("CAIRN_TOKEN", fs::read_to_string(token).unwrap().trim());
    super::program::finish(&mut backup, b"").fails(1, "operator's certificate");

    let issue =
        "admin ca issue node --role namenode --role datanode --host 127.0.0.1 --days 9 --dir";
    let issue = issue.split(' ').chain(security.to_str());
    cluster.run(issue).ok();
    cluster.stop();
    let cluster = Cluster::up(&work, &["--secure"]);
    eventually("the status warns", || {
        let status = cluster.status();
        let verdict = status["verdict"].as_str().unwrap();
        verdict.contains("expires within 9 days")
            && status["datanodes"][0]["certificates"].is_object()
    });
}
