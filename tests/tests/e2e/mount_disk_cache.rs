//! A mount's disk cache. A read with the datanode stopped shows what the cache holds.

use std::path::Path;

use crate::drills::recover;
use crate::mounted::{Mounted, Unmount, can_mount, shell};
use crate::nodes::Nodes;

/// One datanode with `/data`, of which `data` in the work directory is a copy.
fn cluster() -> Nodes {
    let mut nodes = Nodes::new(1);
    nodes.settings = "replication = 1".to_owned();
    nodes.found(1);
    run(
        &nodes,
        "mkdir data; head -c 9000001 /dev/urandom > data/large; seq 90000 | split -l 3000 - data/small",
    );
    nodes.dfs(&["put", &nodes.path("data"), "/data"]).ok();
    nodes
}

#[track_caller]
fn run(nodes: &Nodes, line: &str) -> String {
    shell(Path::new(&nodes.path("")), line)
}

fn mount(nodes: &Nodes, name: &str) -> Mounted {
    let options = format!("cache_dir={},cache_disk=64M", nodes.path("cache"));
    Mounted::start(
        nodes.command(&["mount", "-f"]),
        nodes.path(name).into(),
        &["-o", &options],
    )
}

/// Compares all files through a new mount, and returns its log.
#[track_caller]
fn compare(nodes: &Nodes) -> String {
    let mounted = mount(nodes, "m");
    run(nodes, "diff -r data m/data");
    let log = mounted.log();
    mounted.unmount();
    log
}

#[test]
fn two_mounts_fill_one_cache_from_which_a_third_reads_everything() {
    if !can_mount() {
        return;
    }
    let mut nodes = cluster();
    let mounts = ["a", "b"].map(|name| mount(&nodes, name));
    run(&nodes, "diff -r data a/data & diff -r data b/data; wait $!");
    mounts.into_iter().for_each(Mounted::unmount);
    nodes.kill("d1");
    compare(&nodes);
    let _mounted = mount(&nodes, "m");
    run(
        &nodes,
        "dd if=m/data/large bs=77777 iflag=direct | cmp - data/large",
    );
}

#[test]
fn damaged_files_are_fetched_again_and_replaced() {
    if !can_mount() {
        return;
    }
    let mut nodes = cluster();
    compare(&nodes);
    run(
        &nodes,
        "for f in cache/*/*; do echo damage | dd of=$f bs=1 seek=5000 conv=notrunc; done",
    );
    assert!(compare(&nodes).contains("is damaged"));
    // The removal of a damaged file also takes its sound blocks.
    compare(&nodes);
    nodes.kill("d1");
    compare(&nodes);
}

#[test]
fn a_full_or_read_only_cache_disk_fails_no_read() {
    if !can_mount() {
        return;
    }
    let nodes = cluster();
    run(
        &nodes,
        "mkdir cache; mount -t tmpfs -o size=3M,ro none cache",
    );
    let cache = nodes.path("cache");
    let _unmount = Unmount(Path::new(&cache));
    assert!(compare(&nodes).contains("Read-only file system"));
    run(&nodes, "mount -o remount,rw cache");
    compare(&nodes);
    run(&nodes, "cat /dev/zero > cache/filler || true");
    assert!(compare(&nodes).contains("the disk cache failed"));
}

#[test]
fn an_overwritten_file_reads_as_its_new_content() {
    if !can_mount() {
        return;
    }
    let nodes = cluster();
    let _mounts = ["a", "b"].map(|name| mount(&nodes, name));
    run(&nodes, "diff -r data a/data
        for d in data b/data; do echo new | dd of=$d/large bs=1 seek=2000000 conv=notrunc; echo new > $d/smallab; done
        diff -r data a/data");
    compare(&nodes);
}

#[test]
fn a_recovered_cluster_does_not_use_the_cache_of_its_predecessor() {
    if !can_mount() {
        return;
    }
    let mut nodes = cluster();
    nodes
        .dfs(&["namenode", "backup", &nodes.path("backups")])
        .ok();
    let put_later = |nodes: &Nodes| {
        run(nodes, "head -c 5000 /dev/urandom > data/later");
        nodes
            .dfs(&["put", &nodes.path("data/later"), "/data/later"])
            .ok();
    };
    put_later(&nodes);
    compare(&nodes);
    nodes.destroy("n1");
    nodes.kill("d1");
    recover(&mut nodes, "backups", &["d1"]);
    crate::program::eventually("the recovery ends", || {
        nodes.dfs(&["admin", "end-recovery", "--force"]).status == Some(0)
    });
    put_later(&nodes);
    compare(&nodes);
    assert_eq!(
        run(&nodes, "ls cache/* | cut -d- -f1 | sort -u | wc -l"),
        "2\n"
    );
}

#[test]
fn a_cached_file_still_needs_its_permission() {
    if !can_mount() {
        return;
    }
    let nodes = cluster();
    compare(&nodes);
    nodes.dfs(&["chmod", "600", "/data/large"]).ok();
    let mut command = nodes.command(&["mount", "-f"]);
    command.env("CAIRN_USER", "nobody");
    let options = format!("cache_dir={}", nodes.path("cache"));
    let _mounted = Mounted::start(command, nodes.path("m").into(), &["-o", &options]);
    let said = run(
        &nodes,
        "cmp data/smallaa m/data/smallaa; ! cat m/data/large 2>&1",
    );
    assert_eq!(said, "cat: m/data/large: Permission denied\n");
}

#[test]
fn a_wrong_place_for_the_cache_is_refused() {
    if !can_mount() {
        return;
    }
    let nodes = cluster();
    let point = nodes.path("m");
    let _unmount = Unmount(Path::new(&point));
    run(&nodes, "mkdir -p m open/cairn-0; chmod 755 open/cairn-0");
    for (place, cause) in [
        ("new/../m/cache", "inside a Cairn mount"),
        ("data/large", "Not a directory"),
        ("open", "mode 700"),
    ] {
        let options = format!("cache_dir={}", nodes.path(place));
        nodes
            .dfs(&["mount", "-o", &options, &point])
            .fails(1, cause);
    }
}
