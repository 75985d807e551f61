//! What a release stored opens, whole, in this version. `scripts/record-data-directory` made the recordings.

use std::path::Path;

use tempfile::tempdir;

use super::mounted::tool;
use super::program::{Cluster, eventually};

#[test]
fn a_cluster_that_crashed_at_level_1_opens_whole_and_accepts_changes() {
    let work = tempdir().unwrap();
    let at = |name: &str| {
        work.path()
            .join(name)
            .into_os_string()
            .into_string()
            .unwrap()
    };
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("recordings/level-1.tar.gz");
    tool("tar", &["-xf", recording.to_str().unwrap(), "-C", &at("")]).ok();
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

    let append = ["--user", "0", "append", "-", "/tree/log"];
    cluster.run_with(append, b"line 11\n").ok();
    assert_eq!(
        dfs(&["tail", "-n", "2", "/tree/log"]).text(),
        "line 10\nline 11\n"
    );
    eventually("fsck finds the cluster healthy", || {
        dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
}
