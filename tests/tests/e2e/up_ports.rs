//! `dfs up` keeps the ports that it has chosen until its roles listen on them.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use crate::mounted::{can_mount, has};
use crate::program::{binary, dfs_at};

/// With so few ports, the HTTP listener of one datanode is likely to get the port of a later one.
const WITH_FEW_PORTS: &str = "ip link set lo up
    echo 40000 40399 >/proc/sys/net/ipv4/ip_local_port_range
    exec \"$0\" up --dir \"$HOME/cluster\" --port 0 --datanodes 9";

#[test]
fn no_listener_on_a_free_port_takes_the_port_of_a_later_role() {
    if !can_mount() || !has("ip") {
        return;
    }
    for _ in 0..3 {
        let work = tempfile::tempdir().unwrap();
        let mut up = dfs_at(Path::new("unshare"), work.path())
            .args(["--net", "sh", "-ec", WITH_FEW_PORTS])
            .arg(binary())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let is_ready = BufReader::new(up.stdout.take().unwrap())
            .lines()
            .any(|line| line.unwrap().starts_with("Ctrl-C"));
        up.kill().unwrap();
        up.wait().unwrap();
        assert!(is_ready);
    }
}
