//! A node that is unsound, cloned or without a disk is named in the status, and no change of membership stops the cluster.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::mounted::{Unmount, can_mount, has, tool};
use super::nodes::{Nodes, files_below};
use super::program::eventually;

fn copy(nodes: &Nodes, from: &str, to: &str) {
    tool("cp", &["-a", &nodes.path(from), &nodes.path(to)]).ok();
}

/// Makes one log entry for each directory.
pub(super) fn make_directories(nodes: &Nodes, prefix: &str, count: usize) {
    let paths = Vec::from_iter((0..count).map(|number| format!("/{prefix}{number}")));
    let mut mkdir = vec!["mkdir"];
    mkdir.extend(paths.iter().map(String::as_str));
    nodes.dfs(&mkdir).ok();
}

fn with_frequent_snapshots() -> Nodes {
    let mut nodes = Nodes::new(3);
    nodes.settings =
        "replication = 1\n[raft]\nsnapshot_every_entries = 100\nlog_retention = 0".to_owned();
    nodes.found(1);
    nodes.wait_serving("n3");
    nodes.make_leader("n1");
    nodes
}

fn member_count(nodes: &Nodes) -> usize {
    nodes.status()["namenodes"].as_array().map_or(0, Vec::len)
}

#[test]
fn a_follower_that_was_restored_from_an_older_copy_catches_up() {
    let mut nodes = with_frequent_snapshots();
    for (copy_name, entries) in [("by-log", 10), ("by-snapshot", 400)] {
        nodes.kill("n3");
        copy(&nodes, "n3", copy_name);
        nodes.start("n3");
        nodes.kill("n2");
        make_directories(&nodes, copy_name, entries);
        nodes.destroy("n3");
        fs::rename(nodes.path(copy_name), nodes.path("n3")).unwrap();
        nodes.start("n3");
        // Only the restored namenode can give this its quorum.
        make_directories(&nodes, &format!("after-{copy_name}"), 1);
        nodes.start("n2");
        nodes.wait_healthy();
    }
}

#[test]
fn a_namenode_with_a_damaged_table_stops_is_named_and_is_replaced() {
    let mut nodes = with_frequent_snapshots();
    nodes.put_tree("tree", 20);
    make_directories(&nodes, "some-long-name-", 1000);
    let id = nodes.id("n3");
    nodes.wait_healthy();
    // A crash could leave an unfinished table, which the namenode would never read.
    nodes.stop("n3");
    let tables = files_below(Path::new(&nodes.path("n3/state")), "sst");
    let length = |path: &Path| path.metadata().unwrap().len();
    let table = tables.iter().max_by_key(|path| length(path)).unwrap();
    let file = fs::File::options().write(true).open(table).unwrap();
    file.write_all_at(b"XXXX", length(table) / 3).unwrap();
    for _ in 0..2 {
        nodes.start("n3");
        assert!(nodes.wait_exit("n3").contains("Corruption"));
    }
    nodes.wait_verdict(&nodes.address("n3"));
    let transfer = nodes.dfs(&["namenode", "transfer", &id]);
    transfer.fails(1, "does not respond");
    nodes.check_tree("tree");

    fs::remove_dir_all(nodes.path("n3")).unwrap();
    nodes.start("n3");
    let replace = ["namenode", "add", &nodes.address("n3"), "--replace", &id];
    eventually("it is replaced", || nodes.dfs(&replace).status == Some(0));
    nodes.wait_healthy();
    nodes.make_leader("n3");
    nodes.check_tree("tree");
}

/// Thaws a file system, also if the test fails.
struct Frozen(String);

impl Drop for Frozen {
    fn drop(&mut self) {
        tool("fsfreeze", &["--unfreeze", &self.0]);
    }
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_is_named() {
    if !can_mount() || !has("fsfreeze") || !has("mkfs.ext4") {
        return;
    }
    let mut nodes = Nodes::new(3);
    let (image, disk) = (nodes.path("image"), nodes.path("n1"));
    fs::create_dir(&disk).unwrap();
    fs::File::create(&image).unwrap().set_len(1 << 30).unwrap();
    tool("mkfs.ext4", &["-q", &image]).ok();
    tool("mount", &["-o", "loop", &image, &disk]).ok();
    let _unmount = Unmount(Path::new(&disk));
    nodes.found(3);
    nodes.make_leader("n1");

    tool("fsfreeze", &["--freeze", &disk]).ok();
    let frozen = Frozen(disk.clone());
    make_directories(&nodes, "while-frozen", 1);
    nodes.wait_verdict(&nodes.address("n1"));
    eventually("another namenode leads", || {
        ["n2", "n3"]
            .iter()
            .any(|it| nodes.entry(it)["role"] == "leader")
    });
    make_directories(&nodes, "under-the-next-leader", 1);
    drop(frozen);
    nodes.wait_healthy();
}

#[test]
fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut nodes = Nodes::up(3, 0);
    nodes.make_leader("n1");
    let [leader, live, dead] = ["n1", "n2", "n3"].map(|node| nodes.id(node));
    nodes.kill("n3");
    for id in [&leader, &live] {
        let removed = nodes.dfs(&["namenode", "remove", id]);
        removed.fails(1, "would stop the cluster");
    }
    assert_eq!(member_count(&nodes), 3);
    nodes.dfs(&["namenode", "transfer"]).ok();
    eventually("n2 leads", || nodes.entry("n2")["role"] == "leader");
    nodes.dfs(&["namenode", "remove", &dead]).ok();
    make_directories(&nodes, "still-writable", 1);
    assert_eq!(member_count(&nodes), 2);
}

#[test]
fn a_namenode_changes_its_address_but_its_clone_is_refused() {
    let mut nodes = Nodes::up(3, 3);
    nodes.make_leader("n1");
    let id = nodes.id("n3");
    nodes.wait_serving("n3");
    nodes.kill("n3");
    copy(&nodes, "n3", "n5");
    nodes.start("n3");
    nodes.wait_serving("n3");
    nodes.wait_healthy();
    nodes.start("n5");
    assert!(nodes.wait_exit("n5").contains("is already running"));
    nodes.wait_verdict(&format!("was started at {}", nodes.address("n5")));

    nodes.kill("n3");
    fs::rename(nodes.path("n3"), nodes.path("n4")).unwrap();
    nodes.start("n4");
    let address = nodes.address("n4");
    eventually("the address is changed", || {
        nodes.dfs(&["namenode", "add", &address]).status == Some(0)
    });
    nodes
        .dfs(&["namenode", "add", &address, "--replace", &id])
        .ok();
    assert_eq!((member_count(&nodes), nodes.id("n4")), (3, id));
    nodes.kill("n2");
    make_directories(&nodes, "with-the-moved-one", 1);
}

#[test]
fn a_cloned_datanode_is_refused_and_a_moved_one_is_not() {
    let mut nodes = Nodes::up(1, 3);
    nodes.put_tree("tree", 10);
    let id = nodes.id("d1");
    // `cp` fails if a file is renamed under it.
    nodes.while_suspended("d1", || copy(&nodes, "d1", "d4"));
    let settings = nodes.configure("d4");
    nodes
        .dfs(&["datanode", "--config", &settings])
        .fails(78, "is already running");
    nodes.wait_verdict(&format!("Datanode {} was refused", nodes.address("d4")));
    assert_eq!(nodes.id("d1"), id);

    nodes.kill("d1");
    nodes.start("d4");
    // The cluster counts as healthy until it misses the old address.
    eventually("the moved datanode has its id", || nodes.id("d4") == id);
    nodes.wait_healthy();
    nodes.check_tree("tree");
}

#[test]
fn an_absent_disk_is_named_and_nothing_is_written_in_its_place() {
    if !can_mount() {
        return;
    }
    // The volume is the mount point, or a directory on the disk.
    for below in ["", "/volume"] {
        let mut nodes = Nodes::new(1);
        nodes.settings = "replication = 1".to_owned();
        nodes.found(0);
        let [first, disk, point] = ["first", "disk", "point"].map(|name| nodes.path(name));
        let second = format!("{point}{below}");
        fs::create_dir(&disk).unwrap();
        fs::create_dir(&point).unwrap();
        let _unmount = Unmount(Path::new(&point));
        let mount = || tool("mount", &["--bind", &disk, &point]).ok();
        let volumes = ["--volume", &first, "--volume", &second];
        mount();
        nodes.start_with("d1", &volumes);
        nodes.wait_alive(1);
        nodes.put_tree("tree", 60);
        assert!(!files_below(Path::new(&disk), "data").is_empty());

        for fault in [&["mount", "-o", "remount,bind,ro"][..], &["umount"]] {
            nodes.stop("d1");
            tool(fault[0], &[&fault[1..], &[point.as_str()]].concat()).ok();
            nodes.start_with("d1", &volumes);
            let verdict = nodes.wait_verdict("DATA UNAVAILABLE");
            nodes.wait_verdict(&format!("volume {second} of"));
            assert!(!verdict.contains("remove"), "{verdict}");
            let fsck = String::from_utf8(nodes.dfs(&["fsck"]).out).unwrap();
            assert!(
                !fsck.contains("damaged") && !fsck.contains("lost"),
                "{fsck}"
            );
        }
        assert_eq!(fs::read_dir(&point).unwrap().count(), 0);

        nodes.stop("d1");
        mount();
        nodes.start_with("d1", &volumes);
        nodes.wait_healthy();
        nodes.check_tree("tree");
    }
}

#[test]
fn a_missing_volume_is_not_created_and_an_empty_directory_is_a_new_disk() {
    let mut nodes = Nodes::up(1, 2);
    let [first, second] = ["first", "second"].map(|name| nodes.path(name));
    let volumes = ["--volume", &first, "--volume", &second];
    nodes.start_with("d3", &volumes);
    nodes.wait_alive(3);
    nodes.put_tree("tree", 20);

    nodes.stop("d3");
    fs::remove_dir_all(&second).unwrap();
    nodes.start_with("d3", &volumes);
    nodes.wait_verdict(&format!("volume {second} of"));
    assert!(!Path::new(&second).exists());
    nodes.stop("d3");
    fs::create_dir(&second).unwrap();
    nodes.start_with("d3", &volumes);
    nodes.wait_healthy();

    // A datanode with one disk has no other volume that remembers it.
    let old = nodes.id("d1");
    nodes.destroy("d1");
    nodes.start("d1");
    assert!(nodes.wait_exit("d1").contains("mount its disk"));
    fs::create_dir(nodes.path("d1")).unwrap();
    nodes.start("d1");
    eventually("it joins as a new datanode", || nodes.id("d1") != old);
    nodes.check_tree("tree");
}
