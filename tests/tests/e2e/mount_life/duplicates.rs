//! One process reaches each file of a cluster through one mount only.

use super::run_isolated;
use crate::mounted::can_mount;
use crate::program::Cluster;

const SCRIPT: &str = r#"
mkdir -m 777 a b c d e
seq 1000 >original; dfs put original /file; dfs mkdir /part
dfs snapshot allow /; dfs snapshot create / monday
twice='already mounted at'

# A mount that accepts the risk does not keep the first one away, whichever starts first.
dfs mount c -o nosharecache
dfs mount a
CAIRN_NOSHARECACHE=1 dfs mount d
dfs umount c; dfs umount d
refused 'mount --bind' dfs mount b
refused "$twice" dfs mount b -o ro
refused "$twice" dfs mount b --takeover
refused "$twice" dfs mount b --cluster "localhost:${CAIRN_CLUSTER##*:}"
refused "$twice" mount.cairn cairn:/ b -o rw,_netdev
refused "$twice" privileged 2001 dfs mount b -o journal=none
refused "$twice" env CAIRN_NOSHARECACHE=1 dfs mount b -o sharecache
refused 'must be 0 or 1' env CAIRN_NOSHARECACHE=no dfs mount b
dfs mount a --takeover
refused "$twice" dfs mount b

# These show other files.
dfs mount c --cluster "$OTHER"
dfs mount d -o snapshot=/.snapshot/monday
dfs umount c; umount -i d

# The remedy works.
mount --bind a b
refused 'are the same file' cp a/file b/file
cmp a/file original
umount -i b; mount --bind a/part b; dfs umount a
refused 'only a part' dfs mount a
dfs umount b

# A detached mount counts while a program has a directory of it open, but not for a file.
dfs mount a; exec 8<a/part 9<a/file; umount -i -l a
refused 'still works in an earlier mount' dfs mount a 8<&- 9<&-
exec 8<&-; dfs mount a 9<&-; exec 9<&-; dfs umount a

# A frozen mount counts, and a dead one does not.
dfs mount -f a & process=$!
await test -e a/file
kill -STOP $process
refused "$twice" dfs mount b
kill -KILL $process; wait $process || true
dfs mount b
dfs umount b; umount -i -l a

# No process reaches the private mounts of two users.
privileged 2001 dfs mount a -o journal=none
privileged 2002 dfs mount b -o journal=none
refused "$twice" privileged 2001 dfs mount c -o journal=none
refused 'private to user 200' dfs mount c
umount -i a b

for place in a b c d e; do dfs mount $place 2>>racers & done
wait
test "$(grep -c fuse.cairn /proc/self/mounts) $(grep -c "$twice" racers)" = '1 4'
"#;

#[test]
fn a_second_mount_that_one_process_could_reach_is_refused() {
    if !can_mount() {
        return;
    }
    let works = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let small = ["--namenodes", "1", "--datanodes", "1"];
    let [cluster, other] = works.each_ref().map(|it| Cluster::up(it, &small));
    let variables = [
        ("CAIRN_CLUSTER", &*cluster.address),
        ("OTHER", &other.address),
    ];
    run_isolated(SCRIPT, works[0].path(), &variables);
}
