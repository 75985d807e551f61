//! What a release stored opens, whole, in this version. `scripts/record-data-directory` made the recordings.

use tempfile::{TempDir, tempdir};

use super::mounted::tool;
use super::nodes::Nodes;
use super::program::{Cluster, eventually};

fn unpack(level: u32) -> TempDir {
    let work = tempdir().expect("a directory");
    let recording = format!(
        "{}/recordings/level-{level}.tar.gz",
        env!("CARGO_MANIFEST_DIR")
    );
    tool(
        "tar",
        &[
            "-xf",
            &recording,
            "-C",
            work.path().to_str().expect("UTF-8"),
        ],
    )
    .ok();
    work
}

/// One after the other, because the recorded clusters use the same ports.
#[test]
fn a_cluster_that_crashed_at_any_level_opens_whole_and_accepts_changes() {
    for level in (1..=4).chain(8..=cairn_protocol::level::RECORDED) {
        open_and_change(level);
    }
}

#[test]
fn a_backup_of_level_2_is_recovered() {
    let backups = unpack(2);
    let source = backups.path().join("backups");
    let nodes = Nodes::new(1);
    let settings = nodes.configure("n1");
    let recover = [
        "namenode",
        "recover",
        source.to_str().unwrap(),
        "--config",
        &settings,
    ];
    let said = nodes.dfs(&recover).text();
    assert!(said.starts_with("recovered 54 files"), "{said}");
}

fn open_and_change(level: u32) {
    let work = unpack(level);
    let at = |name: &str| {
        work.path()
            .join(name)
            .into_os_string()
            .into_string()
            .expect("UTF-8")
    };
    let cluster = Cluster::up(&work, &["--processes"]);
    let dfs = |arguments: &[&str]| cluster.run([&["--user", "0"], arguments].concat());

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
    dfs(&["admin", "upgrade"]).ok();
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
