//! `dfs quota`, `count -q` and `du -s`, and quotas on a mount.

use tempfile::tempdir;

use crate::mounted::{Mounted, can_mount, shell};
use crate::program::{Cluster, content};

fn as_root(cluster: &Cluster, line: &str) -> String {
    let out = cluster
        .run(["--user", "0"].into_iter().chain(line.split(' ')))
        .text();
    out.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn quotas_are_set_shown_enforced_and_cleared() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "-p", "/q/sub"]).ok();
    cluster.run_with(["put", "-", "/q/sub/f"], b"12345").ok();
    cluster.run(["ln", "/q/sub/f", "/q/hard"]).ok();
    as_root(&cluster, "quota set --names 5 --space 1M /q");
    assert_eq!(
        as_root(&cluster, "count -q /q"),
        "5 1 1048576 1048561 2 2 5 /q"
    );
    assert_eq!(
        as_root(&cluster, "quota ls -h"),
        "NAMES NAME_QUOTA SPACE SPACE_QUOTA PATH 4 5 15 1.0M /q"
    );
    assert_eq!(as_root(&cluster, "du -s /q"), "5 15 /q");
    assert!(as_root(&cluster, "du /q").ends_with("5 15 /q"));
    let upload = cluster.run_with(["put", "-", "/q/large"], &content(1, 3 << 20));
    upload.fails(1, "the space quota of /q is 1048576 bytes");
    cluster
        .run(["mkdir", "/q/a", "/q/b"])
        .fails(1, "the name quota of /q is 5 names");
    cluster
        .run(["--user", "7", "quota", "clear", "/q"])
        .fails(1, "only the superuser");
    cluster.run(["quota", "set", "/q"]).fails(2, "--names");
    as_root(&cluster, "quota clear --names /q");
    assert_eq!(
        as_root(&cluster, "count -q /q"),
        "none inf 1048576 1048561 3 2 5 /q"
    );
}

#[test]
fn a_mount_reports_the_limit_gives_edquot_and_loses_nothing_that_it_acknowledged() {
    if !can_mount() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "/names", "/space"]).ok();
    as_root(&cluster, "quota set --space 12M /space");
    // Far from its limit, so that the mount gets delegations.
    as_root(&cluster, "quota set --names 100k /names");
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let run = |line: &str| shell(mount.path(), line).trim().to_owned();
    assert_eq!(
        run("df -k --output=size,avail space | tail -1 | xargs"),
        "4096 4096"
    );
    let full = run("LC_ALL=C dd if=/dev/zero of=space/endless bs=1M 2>&1 || true");
    assert!(full.contains("Disk quota exceeded"), "{full}");

    run("mkdir -p names/deep/own; touch names/deep/own/first");
    run(
        "mkdir -p ../source/t/{1..40}; for d in ../source/t/*; do for f in {1..50}; do echo $d/$f > $d/$f; done; done",
    );
    as_root(&cluster, "quota set --names 100 /names");
    assert_eq!(run("df --output=itotal names/deep | tail -1"), "100");
    run("tar -C ../source -c t | LC_ALL=C tar -C names/deep/own -x 2> ../errors || true");
    assert_ne!(run("grep -c 'Disk quota exceeded' ../errors"), "0");
    let listing = "cd names/deep/own; find t -type f | sort | xargs md5sum";
    let acknowledged = run(listing);
    assert_eq!(
        acknowledged,
        run(&listing
            .replace("| xargs", "| (cd ../../../../source; xargs")
            .replace("md5sum", "md5sum)"))
    );
    assert!(!mount.log().contains("is lost"), "{}", mount.log());
    let mount = mount.afresh(&cluster);
    assert_eq!(shell(mount.path(), listing).trim(), acknowledged);
}

#[test]
fn a_program_that_ignores_close_still_learns_of_the_quota() {
    if !can_mount() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "/q"]).ok();
    cluster
        .run_with(["put", "-", "/q/big"], &content(1, 1000))
        .ok();
    cluster.run_with(["put", "-", "/q/notes"], b"old").ok();
    as_root(&cluster, "quota set --space 300 /q");
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let run = |line: &str| shell(&mount.path().join("q"), line);
    let refused = |line: &str| {
        let said = run(&format!("export LC_ALL=C; ! {{ {line}; }} 2>&1"));
        assert!(said.contains("Disk quota exceeded"), "{line}: {said}");
    };
    refused("echo new > notes");
    refused("echo new >> notes");
    refused("echo new > fresh");
    refused("truncate -s 100 sparse; echo new 1<> sparse");
    run("printf O 1<> notes");
    assert_eq!(cluster.run(["cat", "/q/notes"]).text(), "Old");

    run(": > big");
    // Each write fits by itself, so only a commit is refused.
    refused("{ printf %60s >&3 && printf %60s >&4; } 3> a 4> b && sync a b");
    run("echo 1 > a && echo 2 > b && sync a b");
}

#[test]
fn a_tree_that_was_just_written_cannot_be_moved_past_a_quota() {
    if !can_mount() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["mkdir", "-p", "/q", "/stage/part"]).ok();
    as_root(&cluster, "quota set --space 1000 /q");
    cluster
        .run_with(["put", "-", "/stage/part/f"], &content(1, 1000))
        .ok();
    cluster
        .run(["mv", "/stage", "/q"])
        .fails(1, "the space quota of /q");
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    let said = shell(
        mount.path(),
        "mkdir -p job/a/b; seq 1000 > job/a/b/f; ! LC_ALL=C mv job q 2>&1",
    );
    assert!(said.contains("Disk quota exceeded"), "{said}");
    shell(mount.path(), "echo fits > job/a/b/f; mv job q");
}
