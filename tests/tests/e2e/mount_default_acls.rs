//! Write-behind below a default ACL gives the permissions that a local file system gives.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use cairn_protocol::acl::{self, Entry, Tag};
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, removexattr, setxattr};

use crate::mounted::{Mounted, can_mount, shell};
use crate::program::{Cluster, eventually, finish, free_ports, requests};

const ACCESS: &str = "system.posix_acl_access";
const DEFAULT: &str = "system.posix_acl_default";
const TEAM: u32 = 4321;

/// Makes entries of each kind, with umasks and modes that differ from the ACL.
const JOB: &str = "for mask in 000 022 077; do umask $mask
    echo text > file-$mask; mkdir dir-$mask; mkfifo fifo-$mask; ln -s file-$mask link-$mask
    mkdir dir-$mask/sub; echo text > dir-$mask/sub/deep; mv file-$mask dir-$mask/moved
    echo text > narrow-$mask; chmod 604 narrow-$mask; chmod 750 dir-$mask; : > dir-$mask/later
    done";

fn list(entries: &[(Tag, u16)]) -> Vec<u8> {
    let entry = |&(tag, permissions)| Entry { tag, permissions };
    acl::encode(entries.iter().map(entry))
}

fn team_list() -> Vec<u8> {
    list(&[
        (Tag::Owner, 7),
        (Tag::Group, 0),
        (Tag::NamedGroup(TEAM), 7),
        (Tag::Mask, 7),
        (Tag::Other, 1),
    ])
}

fn set(path: &Path, name: &str, value: &[u8]) {
    setxattr(path, name, value, XattrFlags::empty()).expect("set an ACL");
}

/// Whether a member of this group, who owns nothing, can run the shell line.
fn succeeds_in_group(gid: u32, directory: &Path, line: &str) -> bool {
    let mut command = Command::new("sh");
    command.args(["-ec", line]).current_dir(directory);
    finish(command.uid(2000).gid(gid), b"").status == Some(0)
}

/// The mode, owners and ACLs of everything below a directory.
fn permissions(top: &Path) -> BTreeMap<PathBuf, String> {
    let describe = |name: &str| {
        let path = top.join(name);
        let found = fs::symlink_metadata(&path).expect("stat");
        let mut buffer = [0; 256];
        let length = llistxattr(&path, &mut buffer).expect("list the attributes");
        let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
        let lists = [ACCESS, DEFAULT].map(|name| {
            let length = lgetxattr(&path, name, &mut buffer).ok();
            (names.contains(name), length.map(|it| buffer[..it].to_vec()))
        });
        let (mode, uid, gid) = (found.mode(), found.uid(), found.gid());
        (name.into(), format!("{mode:o} {uid}:{gid} {lists:?}"))
    };
    shell(top, "find .").lines().map(describe).collect()
}

/// Works in a directory as the superuser and as a member of the team, while its ACLs change.
fn work_in(top: &Path) {
    let without_mask = list(&[(Tag::Owner, 7), (Tag::Group, 5), (Tag::Other, 0)]);
    for (name, default) in [("team", team_list()), ("plain", without_mask)] {
        let directory = top.join(name);
        fs::create_dir(&directory).expect("mkdir");
        set(&directory, DEFAULT, &default);
        shell(&directory, "for i in $(seq 40); do : > $i; done");
        shell(&directory, JOB);
    }
    let team = top.join("team");
    shell(&team, "mkdir member closed removed; chmod g-w closed");
    assert!(succeeds_in_group(TEAM, &team.join("member"), JOB));
    assert!(!succeeds_in_group(TEAM, &team.join("closed"), ": > file"));
    assert!(!succeeds_in_group(0, &team, ": > member/file"));
    assert!(succeeds_in_group(TEAM, &team, "cat dir-077/moved"));
    assert!(!succeeds_in_group(0, &team, "cat 40"));
    removexattr(team.join("removed"), DEFAULT).expect("remove");
    shell(&team.join("removed"), JOB);
    shell(&team, ": > stripped; : > replaced");
    removexattr(team.join("stripped"), ACCESS).expect("remove");
    let private = list(&[(Tag::Owner, 6), (Tag::Group, 4), (Tag::Other, 0)]);
    set(&team.join("replaced"), ACCESS, &private);
    shell(
        &team,
        "mkdir last; cd last; mkdir pending; : > pending/file",
    );
}

#[test]
fn the_mount_and_the_cluster_give_the_permissions_of_a_local_directory() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    shell(work.path(), "chmod 755 .; mkdir -m 755 local mnt/top");
    let (local, top) = (work.path().join("local"), mounted.path().join("top"));
    work_in(&local);
    work_in(&top);
    let expected = permissions(&local);
    assert_eq!(permissions(&top), expected);
    let mounted = mounted.afresh(&cluster);
    assert_eq!(permissions(&top), expected);
    mounted.unmount();
}

#[test]
fn the_files_of_a_team_member_share_commits() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    shell(work.path(), "chmod 755 .");
    let mut round = 0;
    eventually("300 files take at most 150 requests", || {
        round += 1;
        let team = mounted.path().join(round.to_string());
        fs::create_dir(&team).expect("mkdir");
        set(&team, ACCESS, &team_list());
        set(&team, DEFAULT, &team_list());
        let before = requests(&port, "Mutate");
        let job =
            "for d in $(seq 10); do mkdir $d; for f in $(seq 30); do echo x > $d/$f; done; done";
        assert!(succeeds_in_group(TEAM, &team, job));
        let listed = cluster.run(["ls", &format!("/{round}/10")]).text();
        assert_eq!(listed.lines().count(), 30);
        requests(&port, "Mutate") - before <= 150
    });
    mounted.unmount();
}
