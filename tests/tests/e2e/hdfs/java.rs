//! Hadoop's Java client: blocks, flushes and leases.

use super::site::{NAMESERVICE, Site, url_of};
use crate::mounted::{Mounted, can_mount};

/// Runs a scenario of a Java program on a new cluster.
fn run(class: &str, scenario: &str) {
    if let Some(site) = Site::up(&["jars"]) {
        site.hadoop(&[class, NAMESERVICE, scenario]);
        site.fsck();
    }
}

/// Traps 1 and 2: three blocks, and appends at sizes around a checksum's and a block's end.
#[test]
fn files_of_several_blocks_are_written_appended_to_and_concatenated() {
    run("Blocks", "write");
}

/// Trap 5: after `hflush`, the client sends the last partial 512 bytes again.
/// `CAIRN_HDFS_FLUSHES` sets the number of flushes per writer.
#[test]
fn flushes_of_odd_sizes_give_the_right_bytes_in_few_extents() {
    let Some(site) = Site::up(&["jars"]) else {
        return;
    };
    let flushes = std::env::var("CAIRN_HDFS_FLUSHES").unwrap_or_else(|_| "300".to_owned());
    site.hadoop(&["Blocks", NAMESERVICE, "flush", &flushes]);
    let total = 8 * flushes.parse::<u64>().unwrap();
    let extents = site.fsck()["extents"].as_u64().unwrap();
    assert!(extents <= total / 20, "{extents} extents, {total} flushes");
}

#[test]
fn flushed_bytes_are_readable_at_once_and_survive_recover_lease() {
    run("Leases", "open-file");
}

/// Trap 10: the path and the mode of an open file do not matter, but its deletion does.
#[test]
fn a_writer_follows_its_file_until_it_is_deleted() {
    run("Leases", "path-and-mode");
}

/// Trap 11: the writer must not take the mount's bytes for its own.
#[test]
fn a_writer_fails_after_a_mount_has_appended_to_its_file() {
    if !can_mount() {
        return;
    }
    let Some(site) = Site::up(&["jars"]) else {
        return;
    };
    let _mount = Mounted::on(&site.cluster, site.directory().join("mount"), &[]);
    site.hadoop(&["Leases", NAMESERVICE, "mount", "mount"]);
    site.fsck();
}

/// Trap 14: Java asks for three replicas, whatever the server's default is.
#[test]
fn a_client_with_default_settings_writes_to_a_single_datanode() {
    let Some(site) = Site::of_size(&["jars"], "1") else {
        return;
    };
    // This client has only an address, and none of the cluster's settings.
    std::fs::remove_file(site.directory().join("conf/hdfs-site.xml")).unwrap();
    let url = url_of(&site.nodes("namenodes")[0]);
    site.hadoop(&["Blocks", &url, "too-few-datanodes"]);
}

/// Trap 16.
#[test]
fn a_reader_never_sees_the_file_that_replaced_its_own() {
    run("Blocks", "replace");
}
