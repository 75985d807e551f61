//! A machine boots before its cluster.

use super::run_isolated;
use crate::mounted::can_mount;
use crate::program::free_ports;
use crate::tools::repository;

const SCRIPT: &str = r#"
export CAIRN_CLUSTER=127.0.0.1:$PORT CAIRN_NOSHARECACHE=1
mkdir unit netdev plain never
waits() { test "$(grep -c 'no namenode answers at' "$1")" -ge 2; }
line=$(sed -nE "s#^ExecStart=/usr/local/bin/##; T; s# --systemd##; s#/var/log/##; s#%f#unit#; p" "$UNIT")
OPTIONS='--timeout 1s' sh -c "$line" 2>unit.said & unit=$!
mount.cairn cairn:/ netdev -o rw,_netdev,timeout=1s 2>netdev.said & netdev=$!
mount.cairn cairn:/ plain -o rw,timeout=1s 2>plain.said & plain=$!
refused 'no namenode answers' mount.cairn cairn:/ never -o _netdev,timeout=1s,retry=1s
refused 'omit --foreground' dfs mount -f never -o retry=1s
for each in unit netdev plain; do await waits $each.said; touch $each/early; done

dfs up --dir cluster --port "$PORT" --http 0 --s3 0 --namenodes 1 --datanodes 1 >up.log 2>&1 &
for process in $unit $netdev $plain; do wait $process; done
test "$(grep -c fuse.cairn /proc/self/mounts)" = 3
for each in unit netdev plain; do grep -q 'the mount hides those files' $each.said; done

# Waiting would not help here.
refused 'nowhere/log' mount.cairn cairn:/ never -o _netdev,log=nowhere/log
"#;

#[test]
fn the_unit_and_fstab_wait_for_the_cluster() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let unit = repository("deploy/systemd/cairn-mount@.service");
    let port = free_ports().to_string();
    let variables = [("PORT", &*port), ("UNIT", unit.to_str().expect("text"))];
    run_isolated(SCRIPT, work.path(), &variables);
}
