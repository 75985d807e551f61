//! Hadoop's own `hdfs ec`.

use std::fs;

use super::site::Site;
use crate::program::{eventually, finish};

/// Runs a class below `org.apache.hadoop`, checks its exit status, and returns what it printed.
#[track_caller]
fn run(site: &Site, line: &str, status: i32) -> String {
    let mut java = site.command("java");
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:-UsePerfData",
        "-cp",
    ])
    .arg(format!("conf:{}/*", site.tools.path("hadoop").display()))
    .args(format!("org.apache.hadoop.{line}").split(' '));
    let ended = finish(&mut java, b"");
    let text = format!("{}{}", String::from_utf8_lossy(&ended.out), ended.err);
    assert_eq!(ended.status, Some(status), "{line}: {text}");
    text
}

#[test]
fn ec_admin_sets_and_shows_policies() {
    let Some(site) = Site::up(&["hadoop"]) else {
        return;
    };
    let ec = |line: &str, status, expected: &str| {
        let text = run(&site, &format!("hdfs.tools.ECAdmin {line}"), status);
        assert!(text.contains(expected), "{line}: {text}");
        text
    };
    let list = ec("-listPolicies", 0, "numDataUnits=12, numParityUnits=4");
    assert_eq!(list.matches("State=ENABLED").count(), 41, "{list}");
    for built_in in ["RS-3-2-1024k", "RS-6-3-1024k", "RS-10-4-1024k"] {
        assert_eq!(list.matches(built_in).count(), 1, "{list}");
    }
    ec("-listCodecs", 0, "RS [CAIRN]");
    ec("-enablePolicy -policy RS-3-2-1024k", 0, "needs 5 datanodes");
    ec("-verifyClusterSetup", 2, "needs 9 datanodes");
    ec("-verifyClusterSetup -policy RS-2-1-1024k", 0, "can support");

    site.cluster.run(["mkdir", "-p", "/a/b"]).ok();
    ec("-setPolicy -path /a", 0, "Set default");
    ec("-getPolicy -path /a/b", 0, "RS-6-3-1024k");
    ec("-setPolicy -path /a/b -replicate", 0, "Set replication");
    ec("-setPolicy -path /a -policy RS-2-1-1024k", 0, "Set RS-2-1");
    ec("-getPolicy -path /a/b", 0, "unspecified");
    ec("-unsetPolicy -path /a/b", 0, "Unset");

    // These fail if the client switches to the striped protocol.
    fs::write(site.directory().join("f"), "plain blocks").unwrap();
    run(&site, "fs.FsShell -put f /a/b/f", 0);
    assert!(run(&site, "fs.FsShell -cat /a/b/f", 0).contains("plain blocks"));
    ec("-getPolicy -path /a/b/f", 0, "RS-2-1-1024k");
}

#[test]
fn a_degraded_stripe_is_counted_once_by_dfsadmin_and_fsck() {
    let Some(site) = Site::up(&["hadoop"]) else {
        return;
    };
    let dfs = |line: &str| {
        let ended = site.cluster.run(format!("--user 0 {line}").split(' '));
        assert_eq!(ended.status, Some(0), "{line}: {}", ended.err);
        String::from_utf8(ended.out).unwrap()
    };
    let local = site.directory().join("f");
    fs::write(&local, vec![7; 3 << 20]).unwrap();
    dfs(&format!("put {} /f", local.display()));
    dfs("storage set rs-2-1 / --after 0s");
    dfs("storage status / --wait");
    dfs("admin pause");
    let datanodes = site.nodes("datanodes");
    let (_, port) = datanodes[0]["address"]
        .as_str()
        .unwrap()
        .rsplit_once(':')
        .unwrap();
    site.cluster.kill(&site.cluster.datanode_on(port));
    eventually("the stripe is degraded", || {
        dfs("fsck").contains("1 stripe: 1 degraded")
    });
    let report = run(&site, "hdfs.tools.DFSAdmin -report", 0);
    for line in [
        "Under replicated blocks: 0",
        "Low redundancy block groups: 1",
    ] {
        assert!(report.contains(line), "{report}");
    }
}
