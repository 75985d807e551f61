//! One round trip through a kernel mount, which a user with `fusermount3` can run too.

use std::fs;

use crate::mounted::{LISTING, Mounted, can_mount_as_user, shell};
use crate::program::{Cluster, content};

#[test]
fn a_tree_that_is_edited_on_a_mount_equals_a_local_one() {
    if !can_mount_as_user() {
        return;
    }
    let work = tempfile::tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let (local, mounted) = (work.path().join("local"), mount.path().join("tree"));
    for tree in [&local, &mounted] {
        fs::create_dir(tree).unwrap();
        fs::write(tree.join("large"), content(1, 3 << 20)).unwrap();
        shell(
            tree,
            "mkdir a; cp large a/copy; echo more >>a/copy; truncate -s 5000 large; mv a b
            echo patch | dd of=b/copy bs=1 seek=70000 conv=notrunc status=none
            ln -s b/copy link; chmod 600 large; touch gone; rm gone",
        );
    }
    let expected = shell(&local, LISTING);
    assert_eq!(shell(&mounted, LISTING), expected);
    cluster.run(["umount", mount.path().to_str().unwrap()]).ok();
    mount.wait_for_its_end();
    let stored = work.path().join("stored");
    cluster
        .run(["get", "-pq", "/tree", stored.to_str().unwrap()])
        .ok();
    assert_eq!(shell(&stored, LISTING), expected);
}
