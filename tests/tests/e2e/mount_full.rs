//! A mount of a cluster that cannot store more: `mv` must fail and keep its source.

use std::path::Path;

use tempfile::tempdir;

use crate::mounted::{Mounted, Unmount, can_mount, shell, tool};
use crate::program::{Cluster, eventually};

/// Moves a tree of small files into `target`, and expects that to fail without a loss.
fn a_move_fails_and_keeps_its_source(target: &Path) {
    let source = tempdir().expect("a directory");
    shell(
        source.path(),
        "mkdir tree; seq 50000 | split -l 5000 - tree/f",
    );
    let moved = tool("mv", &[&source.path().join("tree"), target]);
    assert_eq!(moved.status, Some(1));
    assert!(moved.err.contains("No space left"), "{}", moved.err);
    shell(source.path(), "cat tree/* | cmp - <(seq 50000)");
}

#[test]
fn when_the_datanodes_are_full() {
    if !can_mount() {
        return;
    }
    let (work, mounts) = (tempdir().unwrap(), tempdir().unwrap());
    shell(
        mounts.path(),
        &format!("mount -t tmpfs -o size=2G none {}", work.path().display()),
    );
    let _unmount = Unmount(work.path());
    let cluster = Cluster::up(&work, &[]);
    cluster.run_with(["put", "-", "/notes"], b"old\n").ok();
    // Less than a datanode's reserve of one chunk is left, and enough for the namenode.
    shell(
        work.path(),
        "mount -o remount,size=$(( $(df --output=used . | tail -1) + 150 * 1024 ))k .",
    );
    eventually("the cluster refuses data", || {
        let put = cluster.run_with(["put", "-f", "-", "/probe"], &vec![1; 4 << 20]);
        put.status != Some(0)
    });
    let mount = Mounted::on(&cluster, mounts.path().join("mount"), &[]);
    a_move_fails_and_keeps_its_source(mount.path());
    assert_eq!(shell(mount.path(), "stat -f -c %a ."), "0\n");
    let script = "echo new > notes || echo refused; echo new > fresh || echo refused; cat notes";
    let said = shell(mount.path(), &format!("exec 2> /dev/null; {script}"));
    assert_eq!(said.trim(), "refused\nrefused\nold");
}

#[test]
fn when_a_directory_needs_more_datanodes_than_there_are() {
    if !can_mount() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "/five"]).ok();
    assert_eq!(cluster.run(["setrep", "5", "/five"]).status, Some(0));
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    a_move_fails_and_keeps_its_source(&mount.path().join("five"));
}
