//! Cairn beside a real HDFS: snapshot calls give the same results, and the migration guide works.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use super::site::{NAMESERVICE, Site};
use super::tools::{repository, source};
use crate::program::{Running, free_ports};
use crate::readme::recipes;

/// One NameNode and one DataNode of Hadoop 3, which stop when this is dropped.
struct RealHdfs {
    process: Child,
    url: String,
}

impl RealHdfs {
    fn start(site: &Site) -> Self {
        let directory = site.directory().join("real-hdfs");
        let mut process = site
            .command("python3")
            .arg(source("python/real_hdfs.py"))
            .args([site.tools.path("hdfs"), &directory])
            .args([&free_ports().to_string(), "1"])
            .env("PYTHONPATH", repository("bench"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("start Python");
        let mut lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        let url = lines.next().expect("HDFS starts").expect("text");
        Self { process, url }
    }
}

impl Drop for RealHdfs {
    fn drop(&mut self) {
        // `wait` closes the standard input, which stops the servers.
        let _ = self.process.wait();
    }
}

#[test]
fn snapshot_calls_give_the_same_results_as_on_hdfs() {
    let Some(site) = Site::up(&["jars", "hdfs"]) else {
        return;
    };
    let hdfs = RealHdfs::start(&site);
    site.hadoop(&["Snapshots", &hdfs.url, NAMESERVICE]);
    site.fsck();
}

#[test]
fn the_migration_guide_copies_a_tree_from_hdfs() {
    let Some(site) = Site::up(&["jars", "hdfs"]) else {
        return;
    };
    let hdfs = RealHdfs::start(&site);
    site.hadoop(&["SampleTree", &hdfs.url]);

    let cairn = site.follower_url();
    let (mut script, mut expected) = (String::from("exec 2>&1\n"), String::new());
    for (command, output) in recipes("docs/guide/migrate-from-hdfs.md", None) {
        script += &format!("{command}\n");
        expected.extend(output.iter().map(|line| format!("{line}\n")));
    }
    let localize = |text: &str| {
        text.replace("hdfs://old-namenode:8020", &hdfs.url)
            .replace("hdfs://node1:8020", &cairn)
    };
    let mut bash = site.command("bash");
    site.tools.add_hadoop(&mut bash);
    bash.args(["-c", &localize(&script)]);
    // The command has its own deadline.
    let done = Running::start(&mut bash).finish_within(Duration::from_secs(600));
    assert_eq!(String::from_utf8_lossy(&done.out), localize(&expected));

    // The guide found both descriptions identical. They must also describe the tree.
    let description = fs::read_to_string(site.directory().join("new.txt")).unwrap();
    for part in [
        "regular file flume analysts 640 1500000000123 2109497 1048576\t/data/logs/2026.log",
        "regular file Dora.Lee analysts 600 1500000000123 513 134217728\t/data/private/ü [1]",
        "directory hdfs analysts 1777 1500000000123 0 0\t/data/tmp",
        "/data/logs/2026.log\tMD5-of-2048MD5-of-512CRC32C\t",
        "default:group:bi:r-x",
        "user.source=\"web\"",
    ] {
        assert!(description.contains(part), "no {part} in\n{description}");
    }
    site.fsck();
}
