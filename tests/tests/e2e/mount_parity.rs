//! What a local file system does, and a mount must do as well.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use tempfile::{TempDir, tempdir};

use crate::mounted::{Mounted, can_mount, has, shell};
use crate::program::Cluster;

/// A directory that other users can enter, with a cluster in it.
fn cluster() -> Option<(Cluster, TempDir)> {
    if !can_mount() || !has("python3") {
        return None;
    }
    let work = tempdir().expect("a directory");
    std::fs::set_permissions(work.path(), Permissions::from_mode(0o755)).expect("chmod");
    Some((Cluster::up(&work, &[]), work))
}

#[test]
fn supplementary_groups_count_on_a_mount_in_a_container() {
    let Some((cluster, work)) = cluster() else {
        return;
    };
    cluster.run(["mkdir", "/by-mode", "/by-acl"]).ok();
    cluster
        .run(["setfacl", "-m", "group:60000:rwx", "/by-acl"])
        .ok();
    let mount = Mounted::in_container(&cluster, work.path().join("mount"));
    let script = r#"
        mkdir delegated
        chown 0:60000 by-mode delegated; chmod 2770 by-mode delegated
        as() { setpriv --reuid 4001 --regid 4001 --groups "$@"; }
        for d in by-mode by-acl delegated; do
            as 60000 sh -ec "echo x >$d/file; mkdir $d/dir; ln -s file $d/link; mkfifo $d/fifo"
            if as 60001 touch $d/denied 2>/dev/null; then echo "$d admits a stranger"; fi
        done
        sync ."#;
    assert_eq!(shell(mount.path(), script), "");
    for (path, owner) in [
        ("/by-mode/file", "4001:60000\n"),
        ("/by-acl/dir", "4001:4001\n"),
        ("/delegated/fifo", "4001:60000\n"),
    ] {
        assert_eq!(cluster.run(["stat", "-c", "%u:%g", path]).text(), owner);
    }
    assert_eq!(mount.log(), "");
}

#[test]
fn a_change_of_content_clears_set_group_id_unless_a_member_makes_it() {
    let Some((cluster, work)) = cluster() else {
        return;
    };
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let script = r#"
        seq 100 >source
        for groups in 60001 60000; do
            for change in 'fallocate -o 4096 -l 4096 f' 'fallocate -p -l 4 f' 'truncate -s 1 f' 'echo x >>f' \
                'dd if=source of=f conv=notrunc status=none' 'cp source f'; do
                rm -f f; seq 10 >f; chown 0:60000 f; chmod 6666 f
                setpriv --reuid 4001 --regid 4001 --groups $groups sh -ec "$change"
                stat --cached=never --printf '%a ' f
            done
        done"#;
    assert_eq!(
        shell(mount.path(), script),
        "666 ".repeat(6) + &"2666 ".repeat(6)
    );
}

#[test]
fn a_position_in_a_directory_outlives_a_rewind() {
    const SEEKER: &str = r#"
import ctypes, os
libc = ctypes.CDLL(None)
libc.opendir.restype = libc.readdir.restype = ctypes.c_void_p
libc.telldir.restype = ctypes.c_long

def name_at(stream, position=None):
    if position is not None:
        libc.seekdir(stream, ctypes.c_long(position))
    entry = libc.readdir(stream)
    return entry and ctypes.string_at(entry + 19).decode()

for number in range(3000):
    open(f"n{number:04}", "w").close()
first, second = (ctypes.c_void_p(libc.opendir(b".")) for _ in range(2))
seen = [(libc.telldir(first), name_at(first)) for _ in range(3002)]
for stream in first, second:
    for index in 0, 2900, 5, 0, 1500, 3001, 2, 2000:
        assert name_at(stream, seen[index][0]) == seen[index][1], index
assert name_at(second, 100000) is None
os.unlink("n0100")
name_at(first, 0)
assert name_at(first, seen[2800][0]) == seen[2800][1]
"#;
    let Some((cluster, work)) = cluster() else {
        return;
    };
    for (name, options) in [("delegated", &[][..]), ("plain", &["-o", "wsync"])] {
        let mount = Mounted::on(&cluster, work.path().join(name), options);
        shell(
            mount.path(),
            &format!("mkdir {name}; cd {name}; python3 -c '{SEEKER}'"),
        );
    }
}

#[test]
fn a_mount_is_the_upper_layer_of_an_overlay() {
    let Some((cluster, work)) = cluster() else {
        return;
    };
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let script = r#"
        mkdir -p merged lower/{kept,emptied} mount/{upper,work}
        for name in changed moved removed kept/a emptied/b; do echo $name >lower/$name; done
        overlay() {
            unshare -m sh -ec "mount -t overlay none -o lowerdir=lower,upperdir=mount/upper,workdir=mount/work merged
                cd merged; $1"
        }
        overlay 'echo more >>changed; mv moved kept/new; rm -r removed emptied; mkdir emptied'
        overlay 'find . -mindepth 1 | sort; cat changed kept/new'
        stat -c '%F %t:%T' mount/upper/moved"#;
    assert_eq!(
        shell(work.path(), script),
        "./changed\n./emptied\n./kept\n./kept/a\n./kept/new\nchanged\nmore\nmoved\ncharacter special file 0:0\n"
    );
    assert_eq!(mount.log(), "");
}

#[test]
fn a_file_handle_opens_its_file_after_a_remount_and_a_rename() {
    let Some((cluster, work)) = cluster() else {
        return;
    };
    let libc = "import ctypes, os; libc = ctypes.CDLL(None, use_errno=True)";
    let save = r#"
handle = ctypes.create_string_buffer((128).to_bytes(4, "little"), 136)
assert libc.name_to_handle_at(-100, b"d/file", handle, ctypes.byref(ctypes.c_int()), 0) == 0
open("../handle", "wb").write(handle.raw)"#;
    let read = r#"
fd = libc.open_by_handle_at(os.open(".", os.O_RDONLY), open("../handle", "rb").read(), os.O_RDONLY)
print(os.read(fd, 9).decode().strip() if fd >= 0 else os.strerror(ctypes.get_errno()))"#;
    let python = |mount: &Mounted, code| shell(mount.path(), &format!("python3 -c '{libc}{code}'"));
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    shell(mount.path(), "mkdir d; echo content >d/file");
    python(&mount, save);
    let mount = mount.afresh(&cluster);
    cluster.run(["mv", "/d/file", "/moved"]).ok();
    assert_eq!(python(&mount, read), "content\n");
    cluster.run(["rm", "/moved"]).ok();
    let mount = mount.afresh(&cluster);
    assert_eq!(python(&mount, read), "Stale file handle\n");
    mount.unmount();
}
