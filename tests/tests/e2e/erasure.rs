//! `dfs storage`, and coded data with backups and with the mounts of releases.

use std::fs;
use std::os::unix::fs::FileExt;

use super::drills::recover;
use super::mounted::{Mounted, can_mount, tool};
use super::nodes::Nodes;
use super::program::{binary, content, eventually};

/// Returns the status.
fn convert(nodes: &Nodes, code: &str, path: &str) -> String {
    assert_eq!(
        nodes
            .dfs(&["storage", "set", code, "--after", "0", path])
            .status,
        Some(0)
    );
    let status = nodes.dfs(&["storage", "status", "--wait", path]);
    assert_eq!(status.status, Some(0), "{}", status.err);
    String::from_utf8(status.out).expect("text")
}

fn wait_originals_deleted(nodes: &Nodes) {
    nodes.wait_status("only live bytes are stored", |it| {
        it["counts"]["chunk_bytes"].is_u64()
            && it["counts"]["chunk_bytes"] == it["counts"]["live_bytes"]
    });
}

#[test]
fn the_commands_set_explain_and_remove_policies() {
    let nodes = Nodes::up(1, 3);
    nodes.put_tree("tree", 20);
    nodes
        .dfs(&["storage", "set", "rs-2-3", "/tree"])
        .fails(2, "at most K");
    nodes
        .dfs(&["storage", "set", "6+3", "/tree"])
        .fails(2, "such as rs-6-3");
    nodes
        .dfs(&["storage", "set", "rs-2-1", "/tree/0"])
        .fails(1, "Not a directory");
    assert!(
        nodes
            .dfs(&["storage", "set", "RS-6-3-1024k", "/tree"])
            .err
            .contains("needs 9 datanodes")
    );
    nodes
        .dfs(&["storage", "status", "--wait", "/tree"])
        .fails(1, "needs 9 datanodes");
    let set = nodes.dfs(&["storage", "set", "rs-2-1", "/tree"]).text();
    assert!(
        set.contains("rs-2-1 survives the loss of 1 datanode, 1 host or 0 racks"),
        "{set}"
    );
    assert!(!convert(&nodes, "rs-2-1", "/tree").contains("replicated"));
    // Trap 8.
    nodes.dfs(&["setrep", "-w", "5", "/tree/7"]).ok();
    nodes.dfs(&["storage", "unset", "/tree"]).ok();
    let status = nodes
        .dfs(&["storage", "status", "--wait", "--json", "/tree"])
        .out;
    let status: serde_json::Value = serde_json::from_slice(&status).unwrap();
    assert_eq!(status[0]["usage"].as_array().unwrap().len(), 1);
    assert_eq!(status[0]["usage"][0]["layout"], "replicated");
    nodes.check_tree("tree");
}

#[test]
fn a_policy_is_estimated_listed_and_shown_by_stat() {
    let nodes = Nodes::up(1, 3);
    fs::write(nodes.path("f"), content(1, 2 << 20)).unwrap();
    nodes.dfs(&["mkdir", "-p", "/a/hot"]).ok();
    for path in ["/a/f", "/a/hot/f"] {
        nodes.dfs(&["put", &nodes.path("f"), path]).ok();
    }
    nodes.dfs(&["storage", "set", "replicated", "/a/hot"]).ok();
    let estimate = nodes
        .dfs(&["storage", "set", "--dry-run", "rs-2-1", "/a"])
        .text();
    assert!(
        estimate.contains("12 MiB now, peak up to 15 MiB, final 9.0 MiB"),
        "{estimate}"
    );
    assert_eq!(nodes.dfs(&["storage", "ls"]).text(), "/a/hot: replicated\n");
    back_up(&nodes, "backups", "1h");
    convert(&nodes, "rs-2-1", "/a");
    assert_eq!(
        nodes.dfs(&["storage", "ls"]).text(),
        "/a: rs-2-1\n/a/hot: replicated\n"
    );
    assert!(
        nodes
            .dfs(&["stat", "/a/f"])
            .text()
            .ends_with("Stored: rs-2-1\n")
    );
    assert!(!nodes.dfs(&["stat", "/a/hot/f"]).text().contains("Stored"));

    let status: serde_json::Value =
        serde_json::from_slice(&nodes.dfs(&["status", "--json"]).out).unwrap();
    let released = nodes.dfs(&[
        "admin",
        "holds",
        "--release",
        &status["holds"][0]["backup"].to_string(),
    ]);
    assert!(
        released.status == Some(0) && released.err.contains("no backup restores"),
        "{}",
        released.err
    );
    wait_originals_deleted(&nodes);
    assert!(
        nodes
            .dfs(&["status"])
            .text()
            .contains("may not restore the files converted since")
    );
}

#[test]
fn ok_to_stop_and_maintenance_answer_by_their_exit_status() {
    let nodes = Nodes::up(1, 3);
    nodes.put_tree("tree", 20);
    let datanode = |line: &str| {
        nodes.dfs(&Vec::from_iter(
            ["datanode"].into_iter().chain(line.split(' ')),
        ))
    };
    datanode("ok-to-stop 1").ok();
    datanode("ok-to-stop 1 2").fails(1, "writes would fail");
    datanode("ok-to-stop --rack default").fails(1, "would have no replica");
    datanode("ok-to-stop 1 --host typo").fails(1, "no datanode has the host");
    datanode("ok-to-stop 1,2").fails(1, "no datanode has the id");
    datanode("ok-to-stop").fails(2, "required");
    convert(&nodes, "rs-2-1", "/tree");
    datanode("maintenance 1").ok();
    datanode("ok-to-stop --json 2").fails(1, "fewer than 2 fragments");
    datanode("maintenance 2").fails(1, "--force");
    datanode("decommission 2").fails(1, "writes would fail");
    let forced = datanode("maintenance --force 2");
    assert!(
        forced.status == Some(0) && forced.err.contains("unreadable"),
        "{}",
        forced.err
    );
}

fn back_up(nodes: &Nodes, directory: &str, hold: &str) {
    nodes
        .dfs(&["namenode", "backup", "--hold", hold, &nodes.path(directory)])
        .ok();
}

fn recover_tree(nodes: &mut Nodes, source: &str, datanodes: &[&str]) {
    nodes.destroy("n1");
    datanodes.iter().for_each(|it| nodes.kill(it));
    recover(nodes, source, datanodes);
    nodes.check_tree("tree");
}

/// Trap 15. Two of the three fragments of each stripe are no longer where the backups say.
#[test]
fn backups_from_before_during_and_after_a_conversion_are_recovered() {
    let mut nodes = Nodes::up(1, 3);
    nodes.put_tree("tree", 60);
    back_up(&nodes, "before", "1h");
    nodes
        .dfs(&["admin", "settings", "background_bandwidth=1M"])
        .ok();
    nodes.dfs(&["storage", "set", "rs-2-1", "--after", "0", "/tree"]);
    eventually("a stripe is in use", || {
        nodes
            .dfs(&["storage", "status", "/tree"])
            .text()
            .contains("done")
    });
    back_up(&nodes, "during", "1h");
    nodes
        .dfs(&["admin", "settings", "background_bandwidth=100M"])
        .ok();
    convert(&nodes, "rs-2-1", "/tree");
    back_up(&nodes, "after", "1h");
    nodes.start("d4");
    nodes.start("d5");
    nodes.wait_alive(5);
    let ids = ["d1", "d2"].map(|it| nodes.id(it));
    nodes.destroy("d1");
    nodes.dfs(&["datanode", "decommission", &ids[0], &ids[1]]);
    eventually("both are decommissioned", || {
        ["d1", "d2"]
            .iter()
            .all(|it| nodes.entry(it)["state"] == "decommissioned")
    });
    nodes.destroy("d2");
    for source in ["before", "during", "after"] {
        recover_tree(&mut nodes, source, &["d3", "d4", "d5"]);
    }
}

#[test]
fn the_newest_backup_outlasts_its_hold_and_an_older_one_is_refused() {
    let mut nodes = Nodes::up(1, 3);
    nodes.put_tree("tree", 20);
    back_up(&nodes, "backups", "1s");
    let entries = fs::read_dir(nodes.path("backups"))
        .unwrap()
        .map(|it| it.unwrap().path());
    let older = entries.max().unwrap().display().to_string();
    convert(&nodes, "rs-2-1", "/tree");
    eventually("the hold has expired", || {
        nodes
            .dfs(&["admin", "holds"])
            .out
            .ends_with(b"converted data only\n")
    });
    nodes.wait_status("the originals are held", |it| {
        it["counts"]["chunks_held"] != 0 && it["counts"]["chunks_dead"] == 0
    });

    back_up(&nodes, "backups", "1h");
    wait_originals_deleted(&nodes);
    assert!(
        nodes
            .dfs(&["admin", "holds"])
            .err
            .contains("no longer restore")
    );
    nodes
        .dfs(&[
            "namenode",
            "recover",
            &older,
            "--config",
            &nodes.configure("n2"),
        ])
        .fails(1, "Nothing was changed");
    assert!(!fs::exists(nodes.path("n2")).unwrap());

    back_up(&nodes, "backups", "1s");
    let holds = String::from_utf8(nodes.dfs(&["admin", "holds"]).out).unwrap();
    let second = holds
        .lines()
        .nth(1)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap();
    nodes.dfs(&["admin", "holds", "--release", second]).ok();
    eventually("the hold has expired", || {
        nodes
            .dfs(&["admin", "holds"])
            .out
            .ends_with(b"converted data only\n")
    });
    convert(&nodes, "replicated", "/tree");
    nodes.wait_status("nothing more is deleted", |it| {
        it["counts"]["chunks_dead"] == 0
    });
    recover_tree(&mut nodes, "backups", &["d1", "d2", "d3"]);
}

/// Trap 9.
#[test]
#[ignore = "needs the released program: make test-upgrade"]
fn the_last_release_keeps_a_file_open_through_conversion_and_losses() {
    const PART: usize = 20 << 20;
    if !can_mount() {
        return;
    }
    let mut nodes = Nodes::up(1, 5);
    nodes.put_tree("tree", 40);
    let bytes = content(1, 3 * PART);
    fs::write(nodes.path("tree/large"), &bytes).unwrap();
    nodes.dfs(&["put", &nodes.path("tree/large"), "/tree"]).ok();
    nodes.program = super::upgrade::released();
    let mount = Mounted::start(
        nodes.command(&["mount", "-f"]),
        nodes.path("mount").into(),
        &[],
    );
    nodes.program = binary();
    let file = fs::File::open(mount.path().join("tree/large")).unwrap();
    // Backwards, so that no part was read ahead.
    let check = |part: usize| {
        let mut found = vec![0; PART];
        file.read_exact_at(&mut found, (part * PART) as u64)
            .unwrap();
        assert!(found == bytes[part * PART..][..PART]);
    };
    file.read_exact_at(&mut [0], 0).unwrap();
    check(2);
    convert(&nodes, "rs-3-2", "/tree");
    wait_originals_deleted(&nodes);
    check(1);
    nodes.dfs(&["admin", "pause"]).ok();
    nodes.kill("d1");
    nodes.kill("d2");
    check(0);
    drop(file);
    tool(
        "diff",
        &["-r", &nodes.path("tree"), &nodes.path("mount/tree")],
    )
    .ok();
    mount.unmount();
}
