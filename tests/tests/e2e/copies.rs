//! What copies keep: holes, and what an interrupted one had done.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, symlink};
use std::path::Path;
use std::process::Command;

use tempfile::tempdir;

use super::mounted::has;
use super::program::{Cluster, Running, content, eventually};

const MIB: u64 = 1 << 20;

fn text(path: &Path) -> &str {
    path.to_str().expect("tests name their files in UTF-8")
}

#[test]
fn holes_stay_holes() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let local = |name: &str| work.path().join(name);
    // Data between holes that begin and end anywhere, and a hole at the end.
    let file = File::create(local("sparse")).unwrap();
    for (seed, at) in [(1, 3 * MIB + 5), (2, 40 * MIB), (3, 42 * MIB + 70_000)] {
        file.write_all_at(&content(seed, 300_000), at).unwrap();
    }
    file.set_len(2 << 30).unwrap();
    File::create(local("empty"))
        .unwrap()
        .set_len(1 << 40)
        .unwrap();
    let allocated = |path: &Path| fs::metadata(path).unwrap().blocks() * 512;
    if allocated(&local("sparse")) > 4 * MIB {
        // A file system without holes has none to keep.
        return;
    }
    for name in ["sparse", "empty"] {
        let (from, to, back) = (local(name), format!("/{name}"), local("back"));
        cluster.run(["put", text(&from), &to]).ok();
        let told = cluster.run(["stat", "-c", "%s %b", &to]).text();
        let numbers: Vec<u64> = told
            .split_whitespace()
            .map(|n| n.parse().unwrap())
            .collect();
        assert_eq!(numbers[0], fs::metadata(&from).unwrap().len());
        assert!(numbers[1] < 4 * MIB, "{told}");
        let whole = cluster.run(["du", "-b", &to]).text();
        assert!(whole.starts_with(&format!("{}\t", numbers[0])), "{whole}");
        cluster.run(["get", "-f", &to, text(&back)]).ok();
        assert_eq!(fs::metadata(&back).unwrap().len(), numbers[0]);
        assert!(allocated(&back) < 8 * MIB, "{}", allocated(&back));
    }
    let (from, back) = (local("sparse"), local("back"));
    cluster.run(["get", "-f", "/sparse", text(&back)]).ok();
    let (from, back) = (File::open(from).unwrap(), File::open(back).unwrap());
    let (mut first, mut second) = (vec![0; 45 << 20], vec![0; 45 << 20]);
    from.read_exact_at(&mut first, 0).unwrap();
    back.read_exact_at(&mut second, 0).unwrap();
    assert!(first == second);
    // A stream has no holes, and all their zeros.
    cluster.run(["truncate", "-s", "45M", "/sparse"]).ok();
    assert!(cluster.run(["get", "/sparse", "/dev/stdout"]).ok() == first);
}

#[test]
fn an_interrupted_copy_of_a_tree_goes_on() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let tree = work.path().join("tree");
    fs::create_dir_all(tree.join("sub")).unwrap();
    fs::write(tree.join("small"), "small").unwrap();
    fs::write(tree.join("sub/large"), content(1, 3_000_000)).unwrap();
    symlink("small", tree.join("link")).unwrap();
    let inside = tree.join(".");
    // As far as it had come: all but a file.
    cluster.run(["put", text(&tree), "/tree"]).ok();
    cluster.run(["rm", "/tree/small"]).ok();
    let inode = || cluster.run(["stat", "-c", "%i", "/tree/sub/large"]).text();
    let before = inode();
    cluster.run(["put", text(&inside), "/tree"]).ok();
    assert_eq!(cluster.run(["cat", "/tree/small"]).text(), "small");
    assert_eq!(inode(), before);
    assert_eq!(cluster.run(["ls", "/tree"]).text(), "link\nsmall\nsub\n");

    let back = work.path().join("back");
    cluster.run(["get", "/tree", text(&back)]).ok();
    fs::remove_file(back.join("small")).unwrap();
    cluster.run(["get", "/tree/.", text(&back)]).ok();
    assert_eq!(fs::read(back.join("small")).unwrap(), b"small");
    assert!(!back.join("tree").exists());

    let moved = work.path().join("moved");
    fs::create_dir(&moved).unwrap();
    fs::write(moved.join("new"), "new").unwrap();
    let held = moved.join(".");
    cluster
        .run(["put", "--remove-source", text(&held), "/tree"])
        .ok();
    assert_eq!(cluster.run(["cat", "/tree/new"]).text(), "new");
    assert_eq!(fs::read_dir(&moved).unwrap().count(), 0);

    // What differs is in the way, and so is what was named.
    fs::write(tree.join("small"), "other").unwrap();
    fs::write(tree.join("sub/large"), content(2, 3_000_000)).unwrap();
    let refused = cluster.run(["put", text(&inside), "/tree"]);
    let mut lines: Vec<&str> = refused.err.lines().collect();
    lines.sort_unstable();
    assert_eq!(
        lines,
        [
            "dfs: /tree/small: File exists (put -f replaces it)",
            "dfs: /tree/sub/large: File exists (put -f replaces it)"
        ]
    );
    for name in ["small", "sub/large"] {
        let local = back.join(name);
        let remote = format!("/tree/{name}");
        let again = [OsStr::new("put"), local.as_os_str(), OsStr::new(&remote)];
        cluster.run(again).fails(1, "File exists");
        cluster
            .run(["get", &remote, text(&local)])
            .fails(1, "File exists");
    }
    fs::write(back.join("small"), "other").unwrap();
    cluster
        .run(["get", "/tree/.", text(&back)])
        .fails(1, "small: File exists (get -f replaces it)\n");
}

#[test]
fn a_file_that_is_replaced_leaves_its_attributes_and_is_found_through_links() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let put = |words: &[&str], bytes: &str| cluster.run_with(words, bytes.as_bytes());
    let stat = |path: &str| cluster.run(["stat", "-c", "%a %u %g %r", path]).text();
    put(&["put", "--replication", "2", "-", "/secret"], "old").ok();
    cluster.run(["chmod", "600", "/secret"]).ok();
    cluster.run(["chown", "4321:4322", "/secret"]).ok();
    cluster.run(["ln", "-s", "secret", "/link"]).ok();
    let kept = "600 4321 4322 2\n";
    assert_eq!(stat("/secret"), kept);
    let new = work.path().join("new");
    fs::write(&new, "new").unwrap();
    put(&["put", "-f", "-", "/link"], "streamed").ok();
    assert_eq!(cluster.run(["cat", "/secret"]).text(), "streamed");
    assert_eq!(stat("/secret"), kept);
    cluster.run(["put", "-f", text(&new), "/link"]).ok();
    assert_eq!(cluster.run(["cat", "/secret"]).text(), "new");
    assert_eq!(stat("/secret"), kept);
    put(&["put", "-", "/other"], "other").ok();
    cluster.run(["cp", "/other", "/link"]).ok();
    assert_eq!(cluster.run(["cat", "/secret"]).text(), "other");
    assert_eq!(stat("/secret"), kept);
    assert_eq!(cluster.run(["readlink", "/link"]).text(), "secret\n");

    cluster.run(["mkdir", "/d"]).ok();
    cluster.run(["ln", "-s", "../link", "/d/up"]).ok();
    put(&["put", "-f", "-", "/d/up"], "from below").ok();
    assert_eq!(cluster.run(["cat", "/secret"]).text(), "from below");

    cluster.run(["ln", "-s", "nowhere", "/dangling"]).ok();
    let refused = "refusing to follow or replace a dangling symbolic link";
    cluster.run(["cp", "/other", "/dangling"]).fails(1, refused);
    put(&["put", "-f", "-", "/dangling"], "x").fails(1, refused);
    cluster.run(["ln", "/other", "/same"]).ok();
    for command in ["cp", "mv"] {
        let done = cluster.run([command, "/other", "/same"]);
        done.fails(1, "/other and /same are the same file");
    }
    assert_eq!(cluster.run(["cat", "/other", "/same"]).text(), "otherother");
}

#[test]
fn who_may_read_a_file_may_read_its_copy_and_nobody_else() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "/d"]).ok();
    cluster.run_with(["put", "-", "/d/f"], b"secret").ok();
    cluster
        .run(["setfattr", "-n", "user.x", "-v", "0saGk=", "/d/f"])
        .ok();
    let entries = "user::rw-,user:4321:r--,group::---,mask::r--,other::---";
    cluster.run(["setfacl", "--set", entries, "/d/f"]).ok();
    let list = |path: &str| {
        let told = cluster.run(["getfacl", path]).text();
        let lines = told.lines().filter(|line| !line.starts_with('#'));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let kept = list("/d/f");
    assert!(kept.contains(&"user:4321:r--".to_owned()), "{kept:?}");
    cluster.run(["cp", "-a", "/d", "/copy"]).ok();
    assert_eq!(list("/copy/f"), kept);
    let value = ["getfattr", "-n", "user.x", "--only-values", "/copy/f"];
    assert_eq!(cluster.run(value).text(), "hi");

    let back = work.path().join("back");
    let got = cluster.run(["get", "-p", "/d/f", text(&back)]);
    if !got.err.contains("not preserved: Operation not supported") {
        got.ok();
    }
    cluster.run(["put", "-p", text(&back), "/again"]).ok();
    if list("/again") != kept {
        // The local disk keeps no lists: then the group has what is its own, which is nothing.
        assert_eq!(fs::metadata(&back).unwrap().mode() & 0o777, 0o600);
    }
    // What its directory gives to all others does not come on top.
    cluster.run(["mkdir", "/open"]).ok();
    cluster
        .run(["setfacl", "-m", "default:user:4444:rwx", "/open"])
        .ok();
    cluster.run_with(["put", "-", "/plain"], b"x").ok();
    cluster.run(["chmod", "640", "/plain"]).ok();
    cluster.run(["cp", "-p", "/plain", "/open/plain"]).ok();
    assert_eq!(list("/open/plain"), list("/plain"));
}

#[test]
fn a_slash_behind_a_link_means_what_it_leads_to() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "/v1"]).ok();
    cluster.run_with(["put", "-", "/v1/f"], b"x").ok();
    cluster.run(["ln", "-s", "v1", "/latest"]).ok();
    cluster.run(["cp", "-r", "/latest/", "/backup"]).ok();
    assert_eq!(cluster.run(["cat", "/backup/f"]).text(), "x");
    let back = work.path().join("back");
    cluster.run(["get", "-r", "/latest/", text(&back)]).ok();
    assert_eq!(fs::read(back.join("f")).unwrap(), b"x");
    assert_eq!(
        cluster.run(["find", "/latest/", "-type", "f"]).text(),
        "/latest/f\n"
    );
    assert_eq!(cluster.run(["find", "/latest", "-type", "f"]).text(), "");
    assert_eq!(
        cluster.run(["stat", "-c", "%F", "/latest/"]).text(),
        "directory\n"
    );

    // Into itself, by another way.
    let copied = cluster.run(["cp", "-r", "/latest/", "/v1/sub"]);
    copied.fails(1, "/latest/sub: cannot be copied into itself");
    assert_eq!(cluster.run(["ls", "/v1/sub"]).text(), "f\n");

    // Directories that become empty on the way are.
    cluster.run(["mkdir", "-p", "/e/a", "/e/b/c"]).ok();
    cluster
        .run(["find", "/e", "-type", "d", "-empty", "-delete"])
        .ok();
    cluster.run(["test", "-e", "/e"]).fails(1, "");
    cluster.run(["mkdir", "/shared"]).ok();
    cluster.run(["chmod", "2775", "/shared"]).ok();
    cluster.run(["chmod", "-R", "755", "/shared"]).ok();
    assert_eq!(
        cluster.run(["stat", "-c", "%a", "/shared"]).text(),
        "2755\n"
    );
}

/// Lets nobody open a file of a directory until all of them are being opened: an open waits for a lease to end, see fcntl(2).
const BARRIER: &str = "
import fcntl, os, signal, sys, time
signal.signal(signal.SIGIO, signal.SIG_IGN)
signal.alarm(120)
files = [open(entry.path) for entry in os.scandir(sys.argv[1])]
for file in files: fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
os.mkdir(sys.argv[2])
while any(fcntl.fcntl(file, fcntl.F_GETLEASE) == fcntl.F_WRLCK for file in files): time.sleep(0.01)
";

#[test]
fn the_files_of_a_directory_are_put_in_parallel() {
    if !has("python3") {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let (tree, ready) = (work.path().join("tree"), work.path().join("ready"));
    // Written by another process: a child that a neighbouring test forks would keep them open, and no lease could be had.
    cluster.run(["mkdir", "/source"]).ok();
    for (seed, length) in (0..).zip([1, 10, 100, 1000, 2 << 20, 3 << 20]) {
        cluster
            .run_with(
                ["put", "-", &format!("/source/{seed}")],
                &content(seed, length),
            )
            .ok();
    }
    cluster.run(["get", "/source", text(&tree)]).ok();
    let barrier =
        Running::start(Command::new("python3").args(["-c", BARRIER, text(&tree), text(&ready)]));
    eventually("the barrier stands", || ready.exists());
    cluster.run(["put", text(&tree), "/copy"]).ok();
    barrier.finish().ok();
    assert!(cluster.run(["cat", "/copy/*"]).ok() == cluster.run(["cat", "/source/*"]).ok());
}
