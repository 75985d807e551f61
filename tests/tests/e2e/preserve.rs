//! `put -p` and `get -p` preserve ACLs and extended attributes, and report what they cannot.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use cairn_client::acl::Lists;
use rustix::fs::{XattrFlags, getxattr, listxattr, setxattr};
use tempfile::{TempDir, tempdir};

use super::program::{Cluster, Finished, content, finish};

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";

/// An unprivileged user and group. Modes do not restrict root, so root would prove little.
const USER: u32 = 4321;

/// A cluster and a local directory, both of which `USER` may write to.
struct Fixture {
    cluster: Cluster,
    work: TempDir,
}

impl Fixture {
    fn new() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            crate::tools::requires(false, "root, to act as another user");
            return None;
        }
        let work = tempdir().expect("a directory");
        let probe = work.path().join("probe");
        fs::write(&probe, "").expect("write");
        let is_stored =
            |name: &str, value: &[u8]| setxattr(&probe, name, value, XattrFlags::empty()).is_ok();
        if !is_stored("user.x", b"x") || !is_stored(ACCESS, &acl([1])) {
            eprintln!("not tested: the temporary directory has no extended attributes or ACLs");
            return None;
        }
        let cluster = Cluster::up(&work, &[]);
        cluster.run(["chmod", "777", "/"]).ok();
        chmod(work.path(), 0o777);
        // The build directory may be closed to other users.
        let program = cluster.command(["put"]).get_program().to_owned();
        let copy = work.path().join("dfs");
        if fs::hard_link(&program, &copy).is_err() {
            fs::copy(&program, &copy).expect("copy the program");
        }
        Some(Self { cluster, work })
    }

    /// Runs `dfs` in the local directory, with `id` as user and group.
    fn run(&self, id: u32, line: &str) -> Finished {
        let mut command = Command::new(self.work.path().join("dfs"));
        command
            .args(line.split(' '))
            .env_clear()
            .env("CAIRN_CLUSTER", &self.cluster.address)
            .current_dir(self.work.path())
            .uid(id)
            .gid(id);
        finish(&mut command, b"")
    }
}

/// An ACL that names `users`, and lets the owning group do less than the mask.
fn acl(users: impl IntoIterator<Item = u32>) -> Vec<u8> {
    let mut entries = vec!["user::rwx,group::r-x,mask::rwx,other::r-x".to_owned()];
    entries.extend(users.into_iter().map(|user| format!("user:{user}:rwx")));
    let text = entries.join(",");
    let lists = Lists::parse(&text, true, str::parse, str::parse).expect("an ACL");
    lists.access.encode()
}

fn set(path: &Path, name: &str, value: &[u8]) {
    setxattr(path, name, value, XattrFlags::empty()).expect("set an attribute");
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("chmod");
}

/// The mode and the extended attributes, which include the ACLs.
fn attributes(path: &Path) -> (u32, BTreeMap<String, Vec<u8>>) {
    let mut buffer = vec![0_u8; 64 << 10];
    let length = listxattr(path, &mut buffer[..]).expect("list attributes");
    let names = String::from_utf8(buffer[..length].to_vec()).expect("text");
    let mut values = BTreeMap::new();
    for name in names.split_terminator('\0') {
        let length = getxattr(path, name, &mut buffer[..]).expect("get an attribute");
        values.insert(name.to_owned(), buffer[..length].to_vec());
    }
    values.remove("security.selinux");
    (fs::metadata(path).expect("stat").mode() & 0o7777, values)
}

#[test]
fn a_read_only_tree_keeps_its_acls_and_xattrs_and_inherits_none() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let local = |name: &str| fixture.work.path().join(name);
    let run = |line: &str| fixture.run(USER, line).ok();
    let entries = [
        ("", 0o755),
        ("plain", 0o644),
        ("small", 0o444),
        ("large", 0o440),
        ("closed", 0o555),
        ("closed/f", 0o400),
    ];
    let tree = local("tree");
    fs::create_dir_all(tree.join("closed")).unwrap();
    for name in ["plain", "small", "closed/f"] {
        fs::write(tree.join(name), name).unwrap();
    }
    fs::write(tree.join("large"), content(1, 1_500_000)).unwrap();
    for name in ["small", "large", "closed", "closed/f"] {
        set(&tree.join(name), "user.name", name.as_bytes());
        set(&tree.join(name), "user.empty", b"");
    }
    for name in ["small", "large", "closed"] {
        set(&tree.join(name), ACCESS, &acl([1]));
    }
    set(&tree.join("closed"), DEFAULT, &acl([2]));
    for (name, mode) in entries {
        chown(tree.join(name), Some(USER), Some(USER)).unwrap();
        chmod(&tree.join(name), mode);
    }
    let assert_same = |copy: &str| {
        for (name, _) in entries {
            let copied = attributes(&local(copy).join(name));
            assert_eq!(copied, attributes(&tree.join(name)), "{copy}/{name}");
        }
    };

    run("mkdir /into");
    run("setfacl -m default:user:3:rwx /into");
    fs::create_dir(local("into")).unwrap();
    chmod(&local("into"), 0o777);
    set(&local("into"), DEFAULT, &acl([4]));
    run("put -p tree /into");
    run("get -p /into/tree into");
    assert_same("into/tree");

    // A resumed copy updates what exists, although that is read-only by now.
    for name in ["large", "closed"] {
        set(&tree.join(name), "user.name", b"resumed");
    }
    run("put -p tree/. /into/tree");
    run("get -p /into/tree/. into/tree");
    assert_same("into/tree");

    // A file that is replaced leaves none of its attributes to its successor.
    for (name, length) in [("small", 10), ("large", 1_500_000)] {
        let source = tree.join(name);
        fs::remove_file(&source).unwrap();
        fs::write(&source, content(2, length)).unwrap();
        chown(&source, Some(USER), Some(USER)).unwrap();
        set(&source, "user.new", b"new");
        run(&format!("put -pf tree/{name} /into/tree"));
        run(&format!("get -pf /into/tree/{name} into/tree"));
    }
    assert_same("into/tree");

    run("put tree/small /bare");
    assert_eq!(run("getfattr /bare"), b"");
    run("get /into/tree/small bare");
    assert!(attributes(&local("bare")).1.is_empty());
}

#[test]
fn what_needs_root_is_reported_in_a_few_lines_and_is_no_failure() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let local = |name: &str| fixture.work.path().join(name);
    fs::create_dir(local("tree")).unwrap();
    chmod(&local("tree"), 0o755);
    for number in 0..20 {
        let file = local(&format!("tree/{number}"));
        fs::write(&file, "x").unwrap();
        chmod(&file, 0o644);
    }
    set(&local("tree/0"), "user.x", b"x");
    if setxattr(local("tree/0"), "security.x", b"x", XattrFlags::empty()).is_err() {
        crate::tools::requires(false, "CAP_SYS_ADMIN");
        return;
    }
    fixture.run(0, "put -p tree /tree").ok();
    fixture.run(0, "get -p /tree same").ok();
    assert_eq!(attributes(&local("same/0")), attributes(&local("tree/0")));

    for (line, copy) in [("put -p tree /own", "/own"), ("get -p /tree own", "own")] {
        let Finished { status, err, .. } = fixture.run(USER, line);
        assert_eq!(status, Some(0), "{err}");
        let named = err.matches(": ownership 0:0 not preserved: ").count();
        assert_eq!(named, 5, "{err}");
        assert!(err.contains("ownership not preserved (16 more): "), "{err}");
        let lost = "extended attribute security.x not preserved: Operation not permitted";
        assert!(err.contains(&format!("dfs: {copy}/0: {lost}")), "{err}");
    }
    let names = fixture.run(0, "getfattr /own/0").text();
    assert_eq!(names, "# file: /own/0\nuser.x\n");
    assert!(attributes(&local("own/0")).1.contains_key("user.x"));
}

#[test]
fn a_file_system_without_xattrs_gets_the_file_and_the_command_fails() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    let source = fixture.work.path().join("f");
    fs::write(&source, "content").unwrap();
    set(&source, "user.x", b"x");
    set(&source, ACCESS, &acl([1]));
    fixture.run(0, "put -p f /f").ok();
    fs::create_dir(fixture.work.path().join("ram")).unwrap();
    let on_ramfs = |line: &str| {
        let script = format!("mount -t ramfs none ram && {line}");
        let mut command = Command::new("unshare");
        command
            .args(["--mount", "sh", "-c", &script])
            .env("CAIRN_CLUSTER", &fixture.cluster.address)
            .current_dir(fixture.work.path());
        finish(&mut command, b"")
    };
    if on_ramfs("true").status != Some(0) {
        crate::tools::requires(false, "the right to mount ramfs");
        return;
    }
    let got = on_ramfs("./dfs get -p /f ram; echo $? $(stat -c %a ram/f) $(cat ram/f)");
    // The source's mode is 775, where the 7 of the group is the mask.
    assert_eq!(got.out, b"1 755 content\n", "{}", got.err);
    for lost in ["ACL", "extended attribute user.x"] {
        let line = format!("dfs: ram/f: {lost} not preserved: Operation not supported");
        assert!(got.err.contains(&line), "{}", got.err);
    }
}

#[test]
fn attributes_over_the_clusters_limits_fail_the_put_and_keep_the_source() {
    let Some(fixture) = Fixture::new() else {
        return;
    };
    // Unlike ext4, tmpfs stores more than the cluster does.
    let roomy = tempfile::tempdir_in("/dev/shm").unwrap();
    let source = roomy.path().join("f");
    fs::write(&source, "content").unwrap();
    let large = (0..16).map(|number| (format!("user.{number}"), vec![0; 64 << 10]));
    for (name, value) in large.chain([(ACCESS.to_owned(), acl(1..600))]) {
        if setxattr(&source, name.as_str(), &value, XattrFlags::empty()).is_err() {
            eprintln!("not tested: /dev/shm does not store large extended attributes");
            return;
        }
    }
    let line = format!("put -p --remove-source {} /f", source.display());
    let put = fixture.run(0, &line);
    assert!(
        put.err.contains("dfs: /f: ACL not preserved"),
        "{}",
        put.err
    );
    put.fails(1, "not preserved: over the cluster's limit for a file");
    assert!(source.exists());
    assert_eq!(fixture.run(0, "cat /f").text(), "content");
    assert_eq!(fixture.run(0, "stat --format %a /f").text(), "755\n");
    let names = fixture.run(0, "getfattr /f").text();
    assert_eq!(names.matches("\nuser.").count(), 15, "{names}");
}
