//! `dfs sync` from `hdfs://`, with the gateway in the place of HDFS.

use std::fs;

use tempfile::tempdir;

use super::up;
use crate::program::finish;

const SITE: &str = "<configuration xmlns:xi='http://www.w3.org/2001/XInclude'>
    <xi:include href='ids.xml'/>
    <property name='dfs.namenode.rpc-address.old.a' value='${env.ADDRESS}'/>
</configuration>";
const IDS: &str = "<property name='dfs.ha.namenodes.old' value='a'/>";

#[test]
fn a_sync_resolves_the_settings_and_refuses_ciphertext() {
    let work = tempdir().unwrap();
    let (cluster, rpc) = up(&work, "1");
    let cluster = cluster.with_superuser();
    fs::write(work.path().join("hdfs-site.xml"), SITE).unwrap();
    fs::write(work.path().join("ids.xml"), IDS).unwrap();
    cluster.run(["mkdir", "/d"]).ok();
    for path in ["/d/plain", "/d/secret"] {
        cluster.run_with(["put", "-", path], b"bytes").ok();
    }
    let key = "security.raw.hdfs.crypto.file.encryption.info";
    cluster
        .run(["setfattr", "-n", key, "-v", "key", "/d/secret"])
        .ok();
    let mut sync = cluster.command(["sync", "-q", "hdfs://old/.reserved/raw/d", "cairn:/copy"]);
    sync.env("HADOOP_CONF_DIR", work.path())
        .env("HADOOP_USER_NAME", "root");
    finish(sync.env_remove("ADDRESS"), b"").fails(1, "undefined or cyclic");
    finish(sync.env("ADDRESS", &rpc[0]), b"").fails(1, "encryption zone");
    assert_eq!(cluster.run(["cat", "/copy/*"]).text(), "bytes");
}
