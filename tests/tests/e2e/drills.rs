//! The recipes of docs/guide/backup.md, with real processes. Every file is compared.

mod older_disks;
mod stops;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::mounted::{shell, tool};
use super::nodes::{Nodes, files_below};
use super::program::eventually;

/// Recovers `n1` from `source`, and starts it and the datanodes, which must be stopped.
pub(crate) fn recover(nodes: &mut Nodes, source: &str, datanodes: &[&str]) {
    let (source, settings) = (nodes.path(source), nodes.configure("n1"));
    nodes
        .dfs(&["namenode", "recover", &source, "--config", &settings])
        .ok();
    nodes.start("n1");
    for datanode in datanodes {
        nodes.start_with(datanode, &["--adopt"]);
    }
    nodes.wait_alive(datanodes.len());
    nodes.wait_verdict("IN RECOVERY: the cluster is read-only and deletes nothing");
    nodes.wait_verdict("Start every datanode with --adopt");
}

fn move_aside(nodes: &Nodes, from: &str, to: &str) {
    fs::rename(nodes.path(from), nodes.path(to)).expect("rename");
}

fn wait_fsck(nodes: &Nodes) {
    eventually("fsck finds the cluster healthy", || {
        nodes.dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
}

#[test]
fn two_of_three_namenodes_are_lost() {
    let datanodes = ["d1", "d2", "d3"];
    let mut nodes = Nodes::up(3, 3);
    nodes.make_leader("n1");
    nodes.put_tree("before", 40);
    let old_cluster = nodes.status()["cluster"].clone();
    nodes.kill("n2");
    nodes.kill("n3");
    nodes.wait_verdict("NO QUORUM");

    let (own, settings) = (nodes.path("n1"), nodes.configure("n1"));
    let in_place = ["namenode", "recover", &own, "--config", &settings];
    nodes.dfs(&in_place).fails(1, "in use by another process");
    nodes.kill("n1");
    nodes
        .dfs(&in_place)
        .fails(1, "already belongs to a namenode");
    move_aside(&nodes, "n1", "survivor");
    datanodes.iter().for_each(|datanode| nodes.kill(datanode));
    move_aside(&nodes, "n2", "survivor/n2");
    let (survivor, settings) = (nodes.path("survivor"), nodes.configure("n1"));
    let nested = nodes.dfs(&["namenode", "recover", &survivor, "--config", &settings]);
    nested.fails(1, "contains another namenode's directory");
    move_aside(&nodes, "survivor/n2", "n2");
    let sums = || {
        shell(
            Path::new(&survivor),
            "find . -type f ! -name LOCK -exec cksum {} + | sort",
        )
    };
    let before = sums();
    recover(&mut nodes, "survivor", &datanodes);
    assert_eq!(sums(), before);
    assert_ne!(nodes.status()["cluster"], old_cluster);
    nodes.check_tree("before");
    nodes.dfs(&["rm", "-r", "/before"]).fails(1, "read-only");
    wait_fsck(&nodes);
    nodes.dfs(&["admin", "end-recovery"]).ok();
    nodes.put_tree("after", 10);

    // The old majority returns, elects a leader, and changes nothing.
    nodes.start("n2");
    nodes.start("n3");
    let old = ["--cluster", &nodes.address("n2"), "status", "--json"];
    eventually("the old cluster has a leader", || {
        nodes.dfs(&old).status == Some(0)
    });
    nodes.kill("d1");
    nodes.start_with("d1", &["--adopt"]);
    eventually("the datanode registers again", || {
        nodes.log("n1").matches("datanode registered").count() >= 4
    });
    let seen = String::from_utf8(nodes.dfs(&old).out).unwrap();
    assert!(!seen.replace(' ', "").contains("\"alive\":true"), "{seen}");

    for lost in ["n2", "n3"] {
        nodes.destroy(lost);
    }
    for lost in ["n2", "n3"] {
        nodes.start(lost);
        eventually("the namenode is added", || {
            nodes.dfs(&["namenode", "add", &nodes.address(lost)]).status == Some(0)
        });
    }
    nodes.wait_healthy();
    nodes.kill("n1");
    nodes.check_tree("before");
    nodes.check_tree("after");
}

#[test]
fn all_namenodes_are_lost_after_a_compaction_and_a_rebalance() {
    let mut nodes = Nodes::new(3);
    nodes.settings = "replication = 2".to_owned();
    nodes.found(3);
    nodes.put_tree("kept", 60);
    nodes.put_tree("deleted", 30);
    let backups = nodes.path("backups");
    nodes.dfs(&["namenode", "backup", &backups]).ok();
    assert!(nodes.dfs(&["status"]).text().contains("Last backup"));
    for table in files_below(Path::new(&backups), "sst") {
        assert_eq!(table.metadata().unwrap().permissions().mode() & 0o077, 0);
    }

    // The open chunk grows, a whole tree dies, and the rest of the chunks is compacted.
    nodes.put_tree("newer", 30);
    nodes.dfs(&["rm", "-r", "/deleted"]).ok();
    nodes.wait_status("chunks are held", |it| it["counts"]["chunks_held"] != 0);
    let paths = (0..60).filter(|number| number % 5 != 0);
    let paths = Vec::from_iter(paths.map(|number| format!("/kept/{number}")));
    let mut remove = vec!["rm"];
    remove.extend(paths.iter().map(String::as_str));
    nodes.dfs(&remove).ok();
    eventually("a compaction has run", || {
        let mut logs = ["n1", "n2", "n3"].into_iter().map(|node| nodes.log(node));
        logs.any(|log| log.contains("compacted"))
    });
    // Every replica moves to datanodes that the backup does not know, once by repair and twice by decommissioning.
    let datanodes = ["d4", "d5"];
    datanodes.iter().for_each(|datanode| nodes.start(datanode));
    nodes.wait_alive(5);
    let ids = ["d1", "d2", "d3"].map(|datanode| nodes.id(datanode));
    nodes.destroy("d1");
    nodes.dfs(&["datanode", "decommission", &ids[0], &ids[1], &ids[2]]);
    for datanode in ["d1", "d2", "d3"] {
        eventually("the datanode is decommissioned", || {
            nodes.entry(datanode)["state"] == "decommissioned"
        });
    }
    for node in ["d2", "d3", "n1", "n2", "n3"] {
        nodes.destroy(node);
    }
    datanodes.iter().for_each(|datanode| nodes.kill(datanode));

    let replicas = datanodes.map(|datanode| nodes.replicas(datanode));
    recover(&mut nodes, "backups", &datanodes);
    nodes.check_tree("kept");
    nodes.check_tree("deleted");
    nodes.dfs(&["ls", "/newer"]).fails(1, "No such file");
    let fsck = nodes.dfs(&["fsck"]);
    assert_eq!(fsck.status, Some(0), "{}", fsck.out.escape_ascii());
    assert!(fsck.err.contains("will be deleted when recovery ends"));
    let first_highest = replicas[0].keys().filter_map(|it| it.file_name()).max();
    assert_eq!(datanodes.map(|datanode| nodes.replicas(datanode)), replicas);

    nodes.dfs(&["admin", "end-recovery"]).fails(1, "--force");
    nodes.dfs(&["admin", "end-recovery", "--force"]).ok();
    eventually("the newer chunks are deleted", || {
        let left = nodes.replicas("d4");
        !left.keys().any(|file| file.file_name() == first_highest)
    });
    nodes.put_tree("after", 10);
    wait_fsck(&nodes);
    for tree in ["kept", "deleted", "after"] {
        nodes.check_tree(tree);
    }
}

#[test]
fn one_backup_is_restored_twice_and_fsck_names_what_is_lost() {
    let mut nodes = Nodes::new(1);
    nodes.settings = "replication = 1".to_owned();
    nodes.found(1);
    nodes.put_tree("kept", 10);
    let large = nodes.path("large");
    fs::write(&large, super::program::content(1, 3 << 20)).unwrap();
    nodes.dfs(&["put", &large, "/unheld"]).ok();
    let backups = nodes.path("backups");
    for _ in 0..3 {
        let backup = [
            "namenode", "backup", &backups, "--hold", "0s", "--keep", "2",
        ];
        nodes.dfs(&backup).ok();
    }
    let names = fs::read_dir(&backups).unwrap().map(|it| it.unwrap());
    assert_eq!(names.filter(|it| it.path().is_dir()).count(), 2);
    let count = nodes.replicas("d1").len();
    nodes.dfs(&["rm", "/unheld"]).ok();
    eventually("the chunks without a hold are deleted", || {
        nodes.replicas("d1").len() < count
    });

    let mut chunks = Vec::new();
    for round in ["first", "second"] {
        nodes.destroy("n1");
        nodes.kill("d1");
        recover(&mut nodes, "backups", &["d1"]);
        let fsck = String::from_utf8(nodes.dfs(&["fsck"]).out).unwrap();
        assert!(fsck.contains("lost") && fsck.contains("/unheld"), "{fsck}");
        assert!(!fsck.contains("/kept"), "{fsck}");
        let before = nodes.replicas("d1");
        nodes.dfs(&["admin", "end-recovery", "--force"]).ok();
        nodes.put_tree(round, 3);
        nodes.check_tree(round);
        nodes.check_tree("kept");
        let after = nodes.replicas("d1").into_keys();
        let new: Vec<_> = after.filter(|file| !before.contains_key(file)).collect();
        assert!(!new.is_empty() && new.iter().all(|file| !chunks.contains(file)));
        chunks.extend(new);
    }
}

#[test]
fn a_damaged_backup_is_refused_and_leaves_nothing_that_starts() {
    let mut nodes = Nodes::up(1, 0);
    let backups = nodes.path("backups");
    nodes.dfs(&["namenode", "backup", &backups]).ok();
    let table = files_below(Path::new(&backups), "sst").remove(0);
    let mut bytes = fs::read(&table).unwrap();
    bytes[10] ^= 1;
    fs::write(&table, bytes).unwrap();
    nodes.destroy("n1");
    let settings = nodes.configure("n1");
    let recover = |source: &str| nodes.dfs(&["namenode", "recover", source, "--config", &settings]);
    recover(&nodes.path("")).fails(1, "neither a backup nor");
    recover(&backups).fails(1, "is damaged");
    nodes.start("n1");
    assert!(nodes.wait_exit("n1").contains("did not finish"));
}

#[test]
fn metadata_that_was_copied_back_deletes_nothing_and_is_named() {
    let mut nodes = Nodes::new(1);
    nodes.settings = "replication = 1".to_owned();
    nodes.found(1);
    nodes.put_tree("before", 10);
    nodes.stop("n1");
    tool("cp", &["-a", &nodes.path("n1"), &nodes.path("copy")]).ok();
    nodes.start("n1");
    nodes.put_tree("newer", 20);
    nodes.destroy("n1");
    move_aside(&nodes, "copy", "n1");
    let replicas = nodes.replicas("d1");
    nodes.start("n1");
    nodes.wait_verdict("METADATA OUT OF DATE");
    let put = nodes.dfs(&["put", &nodes.path("newer/1"), "/again"]);
    put.fails(1, "older than the chunks");
    assert_eq!(nodes.replicas("d1"), replicas);

    nodes.kill("n1");
    nodes.kill("d1");
    move_aside(&nodes, "n1", "survivor");
    recover(&mut nodes, "survivor", &["d1"]);
    nodes.dfs(&["admin", "end-recovery"]).ok();
    nodes.put_tree("after", 5);
    nodes.check_tree("before");
    nodes.check_tree("after");
}
