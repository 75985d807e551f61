//! Without a configured address, `dfs` uses whichever namenode of `dfs up` replies.

use std::path::Path;

use crate::program::{binary, dfs_at, finish};
use crate::tools::{can_unshare, has};

/// Runs a script beside a cluster on the default ports, in namespaces of its own.
fn beside_a_cluster(options: &str, script: &str, expected: &str) {
    if !can_unshare() || !has("ip") {
        return;
    }
    let script = format!(
        r#"ip link set lo up
        if [ -d /etc/cairn ]; then mount -t tmpfs none /etc/cairn; fi
        "$0" up --dir data --processes --namenodes 3 --datanodes 1 {options} >up.log &
        until grep -qs ^Ctrl-C up.log; do kill -0 $!; sleep 0.1; done
        eval "$(grep -o 'export CAIRN_.*' up.log)"
        unset CAIRN_CLUSTER
        echo hello | "$0" put - /file
        {script}"#
    );
    let work = tempfile::tempdir().expect("a directory");
    let mut command = dfs_at(Path::new("unshare"), work.path());
    command
        .args(["--net", "--pid", "--kill-child", "--mount-proc"])
        .args(["bash", "-ec", &script])
        .arg(binary())
        .current_dir(work.path());
    let done = finish(&mut command, b"");
    assert_eq!(done.status, Some(0), "{}", done.err);
    assert_eq!(done.out, expected.as_bytes());
}

const FREEZE_THEN_KILL: &str = r#"for signal in STOP KILL; do
    kill -$signal "$(cat data/pids/namenode-1)"
    "$0" cat /file
done"#;

#[test]
fn a_frozen_or_killed_first_namenode_is_skipped() {
    beside_a_cluster("", FREEZE_THEN_KILL, "hello\nhello\n");
}

#[test]
fn a_frozen_or_killed_first_namenode_of_a_secured_cluster_is_skipped() {
    beside_a_cluster("--secure", FREEZE_THEN_KILL, "hello\nhello\n");
}

#[test]
fn another_cluster_on_a_later_port_is_never_used() {
    let script = r#"kill $! && wait $!
        "$0" up --dir other --port 9001 --datanodes 1 >other.log &
        until grep -qs ^Ctrl-C other.log; do kill -0 $!; sleep 0.1; done
        "$0" mkdir /misplaced 2>&1 | grep -o 'no namenode answers at 127.0.0.1:9000'
        "$0" --cluster 127.0.0.1:9001 ls /"#;
    beside_a_cluster("", script, "no namenode answers at 127.0.0.1:9000\n");
}

#[test]
fn up_prints_its_address_if_another_cluster_is_configured() {
    let script = r#"kill $! && wait $!
        mkdir -p "$XDG_CONFIG_HOME/cairn"
        echo 'namenodes = ["127.0.0.1:9100"]' >"$XDG_CONFIG_HOME/cairn/cluster.toml"
        "$0" up --dir other --datanodes 1 >other.log &
        until grep -qs ^Ctrl-C other.log; do kill -0 $!; sleep 0.1; done
        grep -ho 'CAIRN_CLUSTER=.*' up.log other.log"#;
    beside_a_cluster("", script, "CAIRN_CLUSTER=127.0.0.1:9000\n");
}
