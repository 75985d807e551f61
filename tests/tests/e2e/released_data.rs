//! What a release stored opens, whole, in this version. `scripts/record-data-directory` made the recordings.

use std::fs;

use cairn_protocol::level;
use tempfile::{TempDir, tempdir};

use super::drills::recover;
use super::mounted::tool;
use super::nodes::Nodes;
use super::program::{Cluster, eventually};

/// The highest level of each release.
const RELEASES: [u32; 6] = [1, 8, 14, 15, 16, 17];

pub(crate) fn unpack(name: &str) -> TempDir {
    let work = tempdir().expect("a directory");
    let recording = format!("{}/recordings/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let directory = work.path().to_str().expect("UTF-8");
    tool("tar", &["-xf", &recording, "-C", directory]).ok();
    work
}

/// One after the other, because the recorded clusters use the same ports.
#[test]
fn a_cluster_that_crashed_at_any_level_opens_whole_and_accepts_changes() {
    for level in (1..=4).chain(8..=level::RECORDED) {
        let mut nodes = Nodes::recorded(unpack(&format!("level-{level}")));
        if RELEASES.contains(&level) && level < level::FLOOR {
            kill_the_first_leader(&mut nodes);
        }
        open_and_change(nodes.work(), level);
    }
}

/// The raise needs no datanode and only two namenodes, and another leader completes it.
fn kill_the_first_leader(nodes: &mut Nodes) {
    nodes.start("n1");
    nodes.start("n2");
    let mut leader = None;
    eventually("a leader begins the raise", || {
        // Without a pause, because the raise takes only milliseconds.
        leader = (0..2000).find_map(|_| {
            let leads = |node: &&str| nodes.log(node).contains("raising the feature level");
            ["n1", "n2"].into_iter().find(leads)
        });
        leader.is_some()
    });
    let leader = leader.expect("a leader");
    nodes.kill(leader);
    nodes.start("n3");
    nodes.wait_serving("n3");
    assert_eq!(nodes.status()["level"], level::FLOOR);
    for node in ["n1", "n2", "n3"].into_iter().filter(|it| *it != leader) {
        nodes.kill(node);
    }
}

/// The first release had no backups.
#[test]
fn the_metadata_backup_of_each_release_is_recovered_and_serves_its_files() {
    for level in [2].iter().chain(&RELEASES[1..]) {
        let (work, mut nodes) = (unpack(&format!("level-{level}")), Nodes::new(1));
        let datanodes = ["d1", "d2", "d3"];
        let sources = [
            "cluster/datanode-1",
            "cluster/datanode-2",
            "cluster/datanode-3",
        ];
        for (from, to) in sources
            .into_iter()
            .zip(datanodes)
            .chain([("backups", "backups")])
        {
            fs::rename(work.path().join(from), nodes.path(to)).unwrap();
        }
        recover(&mut nodes, "backups", &datanodes);
        assert_eq!(nodes.status()["level"], level::FLOOR.max(*level));
        nodes.dfs(&["get", "/tree", &nodes.path("found")]).ok();
        // These were changed after the backup.
        let later = ["1", "2", "clone", "log", "moved", "synced", "zero"];
        let mut diff = Vec::from_iter(later.map(|it| format!("--exclude={it}")));
        let expected = work.path().join("expected").display().to_string();
        diff.extend([
            "-r".into(),
            "--no-dereference".into(),
            expected,
            nodes.path("found"),
        ]);
        tool("diff", &diff).ok();
        assert_eq!(fs::read(nodes.path("found/many/2")).unwrap(), b"1\n2\n");
    }
}

fn open_and_change(work: &TempDir, level: u32) {
    let at = |name: &str| work.path().join(name).display().to_string();
    let cluster = Cluster::up(work, &["--processes"]);
    let dfs = |arguments: &[&str]| cluster.run([&["--user", "0"], arguments].concat());

    assert_eq!(cluster.status()["level"], level::FLOOR.max(level));
    dfs(&["get", "/tree", &at("found")]).ok();
    tool(
        "diff",
        &["-r", "--no-dereference", &at("expected"), &at("found")],
    )
    .ok();
    assert_eq!(
        dfs(&["stat", "-c", "%a %u %g", "/tree/deep"]).text(),
        "2750 1234 5678\n"
    );
    assert_eq!(dfs(&["stat", "-c", "%h", "/tree/hard"]).text(), "2\n");
    let attributes = dfs(&["getfattr", "-d", "/tree/clone"]).text();
    assert!(
        attributes.contains("user.origin=\"recorded\""),
        "{attributes}"
    );
    let acl = dfs(&["getfacl", "/tree/empty"]).text();
    assert!(acl.contains("user:4321:r-x"), "{acl}");
    if level >= 14 {
        dfs(&["rm", "/mirror/numbers"]).fails(1, "read-only side of a mirror");
        let round = dfs(&["mirror", "run", "cairn:/mirrored", "cairn:/mirror"]).text();
        assert!(round.ends_with(": 1 examined, 0 B copied\n"), "{round}");
    }
    if level >= 15 {
        let limits = dfs(&["limit", "ls"]).text();
        assert!(limits.contains("4321") && limits.contains("77"), "{limits}");
        // The recorded rule is overdue, of which the command warns.
        let listed = dfs(&["expire", "ls"]);
        assert_eq!(listed.status, Some(0), "{}", listed.err);
        let rules = String::from_utf8_lossy(&listed.out);
        assert!(rules.contains("/tree/many"), "{rules}");
    }
    if level >= 16 {
        let jobs = dfs(&["backup", "ls"]).text();
        assert!(
            jobs.contains("nightly") && jobs.contains("/tree/deep"),
            "{jobs}"
        );
        dfs(&["backup", "rm", "nightly"]).ok();
    }
    if level >= 17 {
        // The time for which the recording lay unused does not count.
        dfs(&["snapshot", "rm", "/retained", "kept"]).fails(1, "retained");
        let versions = dfs(&["versions", "ls", "--json", "/buckets/vault"]).text();
        let versions: Vec<serde_json::Value> = serde_json::from_str(&versions).expect("JSON");
        assert_eq!(versions.len(), 2, "{versions:?}");
        assert_eq!(dfs(&["cat", "/buckets/vault/key"]).text(), "second");
    }

    let append = ["--user", "0", "append", "-", "/tree/log"];
    cluster.run_with(append, b"line 11\n").ok();
    assert_eq!(
        dfs(&["tail", "-n", "2", "/tree/log"]).text(),
        "line 10\nline 11\n"
    );
    // The tree has a hard link, a clone and a hole.
    let walked = [
        dfs(&["du", "-s", "/tree"]).text(),
        dfs(&["du", "-sb", "/tree"]).text(),
        dfs(&["count", "/tree"]).text(),
    ];
    eventually("the files are counted", || {
        dfs(&["quota", "ls", "/tree"]).status == Some(0)
    });
    assert_eq!(dfs(&["du", "-s", "/tree"]).text(), walked[0]);
    assert_eq!(dfs(&["du", "-sb", "/tree"]).text(), walked[1]);
    assert_eq!(dfs(&["count", "/tree"]).text(), walked[2]);

    dfs(&["snapshot", "allow", "/tree"]).ok();
    eventually("the hard links are indexed", || {
        dfs(&["snapshot", "create", "/tree", "s"]).status == Some(0)
    });
    dfs(&["get", "/tree", &at("before")]).ok();
    dfs(&["admin", "upgrade"]).ok();
    for path in ["/tree/hard", "/tree/clone"] {
        dfs(&["truncate", "-s", "1", path]).ok();
    }
    dfs(&["rm", "-r", "/tree/*"]).ok();
    dfs(&["get", "/tree/.snapshot/s", &at("kept")]).ok();
    tool(
        "diff",
        &["-r", "--no-dereference", &at("before"), &at("kept")],
    )
    .ok();
    eventually("fsck finds the cluster healthy", || {
        dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
}
