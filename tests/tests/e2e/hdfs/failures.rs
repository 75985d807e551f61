//! Writers continue while their gateway or the leader is killed.

use super::site::{NAMESERVICE, Site};
use crate::program::eventually;

/// Makes the leader the namenode that a client of the nameservice tries first. Returns its role.
fn lead_from_the_first_namenode(site: &Site) -> String {
    eventually("the first namenode leads", || {
        let first = &site.nodes("namenodes")[0];
        let leads = first["role"] == "leader";
        if !leads {
            let id = first["id"].to_string();
            site.cluster
                .run(["--user", "0", "namenode", "transfer", &id]);
        }
        leads
    });
    site.cluster.leader()
}

/// Trap 3: no datanode is left to replace the dead one. The client then also loses its namenode.
#[test]
fn a_java_writer_survives_its_gateway_and_then_the_leader() {
    let Some(site) = Site::up(&["jars"]) else {
        return;
    };
    let first = lead_from_the_first_namenode(&site);
    site.hadoop(&["Failover", NAMESERVICE, "gateway", "leader"]);
    assert_ne!(site.cluster.leader(), first);
}

#[test]
fn a_java_writer_with_a_plain_address_survives_the_leader() {
    let Some(site) = Site::up(&["jars"]) else {
        return;
    };
    let first = lead_from_the_first_namenode(&site);
    site.hadoop(&["Failover", &site.follower_url(), "leader"]);
    assert_ne!(site.cluster.leader(), first);
}

/// Trap 3: hdfs-native asks for a replacement once its block has data.
#[test]
fn hdfs_native_survives_its_gateway_in_the_middle_of_a_block() {
    if let Some(site) = Site::up(&["python"]) {
        site.python("python", "native.py", NAMESERVICE, "lose_gateway");
    }
}

/// Trap 3: libhdfs3 always asks for a replacement.
#[test]
fn chdb_survives_its_gateway_in_the_middle_of_a_block() {
    if let Some(site) = Site::up(&["python"]) {
        site.python("python", "clickhouse.py", NAMESERVICE, "lose_gateway");
    }
}
