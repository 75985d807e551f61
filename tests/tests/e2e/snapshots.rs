//! Snapshots with real processes: the commands, a mount, a database that is being written, and failures.

use std::process::Command;

use tempfile::tempdir;

use crate::mounted::{Mounted, can_mount, has, shell, tool};
use crate::nodes::Nodes;
use crate::program::{Cluster, Running, eventually};

#[test]
fn snapshots_are_taken_compared_restored_and_deleted() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let snapshot = |line: &str| cluster.run(["snapshot"].into_iter().chain(line.split(' ')));
    cluster.run(["mkdir", "-p", "/d/sub"]).ok();
    for path in ["/d/changed", "/d/sub/deleted", "/d/moved"] {
        cluster.run_with(["put", "-", path], b"old").ok();
    }
    snapshot("create /d one").fails(1, "snapshot");
    snapshot("allow /d").ok();
    assert_eq!(snapshot("create /d one").text(), "/d/.snapshot/one\n");
    snapshot("create /d one").fails(1, "/d");
    cluster.run_with(["append", "-", "/d/changed"], b"er").ok();
    cluster.run(["rm", "-r", "--skip-trash", "/d/sub"]).ok();
    cluster.run(["mv", "/d/moved", "/d/here"]).ok();
    assert_eq!(
        snapshot("diff /d one").text(),
        "M\t.\nM\t./changed\nR\t./moved -> ./here\n-\t./sub\n"
    );
    assert_eq!(
        cluster.run(["cat", "/d/.snapshot/one/changed"]).text(),
        "old"
    );
    assert!(
        cluster
            .run(["du", "-sb", "/d/.snapshot/one"])
            .text()
            .starts_with('9')
    );
    cluster
        .run(["rm", "/d/.snapshot/one/changed"])
        .fails(1, "read-only");
    cluster.run(["rm", "-r", "/d"]).fails(1, "snapshots");
    assert!(
        cluster
            .run(["status"])
            .text()
            .contains(" only in 1 snapshot ")
    );

    cluster.run(["-renameSnapshot", "/d", "one", "two"]).ok();
    assert!(snapshot("ls /d").text().ends_with("manual  two\n"));
    assert!(snapshot("ls").text().ends_with("  /d\n"));
    snapshot("restore /d two changed --to /copy").ok();
    snapshot("restore /d two /copy").fails(2, "is not below");
    snapshot("restore /d none").fails(1, "has no snapshot");
    assert_eq!(
        snapshot("restore --dry-run /d two").text(),
        "replace\t/d/changed\nkeep\t/d/here\ncreate\t/d/moved\ncreate\t/d/sub\ncreate\t/d/sub/deleted\n\
         4 restored, 0 unchanged, 0 deleted, 1 kept (not in the snapshot); dry run, nothing was changed\n"
    );
    assert_eq!(
        snapshot("restore --delete /d two").text(),
        "4 restored, 0 unchanged, 1 deleted\n"
    );
    snapshot("rm /d two").ok();
    snapshot("disallow /d").ok();
    let files = ["cat", "/copy", "/d/changed", "/d/sub/deleted", "/d/moved"];
    assert_eq!(cluster.run(files).text(), "old".repeat(4));
    cluster.run(["fsck"]).ok();
}

/// With tokens, the mount reaches the inodes of a snapshot through handles.
#[test]
fn a_mount_flushes_before_a_snapshot_and_shows_it_read_only() {
    if !can_mount() {
        return;
    }
    for options in [&[][..], &["--secure"]] {
        let work = tempdir().unwrap();
        let cluster = Cluster::up(&work, options);
        let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
        shell(mount.path(), "mkdir d");
        cluster.run(["snapshot", "allow", "/d"]).ok();
        shell(
            mount.path(),
            "mkdir d/e; for n in $(seq 200); do seq $n > d/e/$n; done
             ln d/e/7 d/hard; ln -s e/9 d/soft; cp -a d ../expected",
        );
        cluster.run(["snapshot", "create", "/d", "s"]).ok();
        let listed = shell(
            mount.path(),
            "echo more >> d/hard; : > d/e/8; rm -r d/e d/soft
             diff -r ../expected d/.snapshot/s; [ d/.snapshot/s/hard -ef d/.snapshot/s/e/7 ]
             for change in 'touch new' 'rm hard' 'chmod 0 hard' 'truncate -s 0 hard' 'mv e f' 'ln hard ../../out'; do
                 if (cd d/.snapshot/s && $change) 2> /dev/null; then echo \"$change\"; fi
             done
             cp d/.snapshot/s/e/200 ../back; cp d/.snapshot/s/e/200 back; cmp back ../back
             ls -A d; ls d/.snapshot",
        );
        assert_eq!(listed, "hard\ns\n");
        let numbers = shell(mount.path(), "stat -c %i d/.snapshot d/.snapshot/s/hard");
        assert!(
            numbers
                .lines()
                .all(|it| it.parse::<u64>().unwrap() < 1 << 53),
            "{numbers}"
        );
        assert_eq!(
            cluster
                .run(["stat", "-c", "%i", "/d/.snapshot", "/d/.snapshot/s/hard"])
                .text(),
            numbers
        );
        cluster.run(["snapshot", "rm", "/d", "s"]).ok();
        eventually("the mount forgets the snapshot", || {
            shell(
                mount.path(),
                "ls d/.snapshot; ls d/.snapshot/s 2> /dev/null || true",
            )
            .is_empty()
        });
        mount.unmount();
        cluster.run(["fsck"]).ok();
    }
}

/// Moves money between accounts, and adds rows, until the file `stop` exists.
const TRANSFERS: &str = "
import os, random, sqlite3, sys
db = sqlite3.connect(sys.argv[1])
db.executescript('create table account(id integer primary key, balance, note); create index i on account(note)')
while not os.path.exists(sys.argv[2]):
    with db:
        for amount in (7, -7):
            db.execute('insert into account(balance, note) values (?, ?)', (amount, random.randbytes(3000)))
            db.execute('update account set balance = balance + ? where id = 1', (amount,))
";

const CHECK: &str = "
import sqlite3, sys
db = sqlite3.connect(sys.argv[1])
print(*db.execute('pragma integrity_check').fetchone(), *db.execute('select total(balance) from account').fetchone())
";

#[test]
fn a_database_that_is_being_written_is_consistent_in_every_snapshot() {
    if !can_mount() || !has("python3") {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let mount = Mounted::on(&cluster, work.path().join("mount"), &[]);
    shell(mount.path(), "mkdir d");
    cluster.run(["snapshot", "allow", "/d"]).ok();
    let (database, stop) = (mount.path().join("d/db"), work.path().join("stop"));
    let writer = Running::start(
        Command::new("python3")
            .args(["-c", TRANSFERS])
            .args([&database, &stop]),
    );
    let size = || database.metadata().map_or(0, |it| it.len());
    let names = Vec::from_iter((0..10).map(|number| format!("s{number}")));
    for name in &names {
        let before = size();
        eventually("the database grows", || size() > before + 20_000);
        cluster.run(["snapshot", "create", "/d", name]).ok();
    }
    std::fs::write(&stop, "").unwrap();
    writer.finish().ok();
    for name in &names {
        // SQLite rolls a journal back, so it needs a copy that it can write to.
        shell(mount.path(), &format!("cp -r d/.snapshot/{name} ../{name}"));
        let copy = work.path().join(name).join("db");
        assert_eq!(
            tool("python3", &["-c", CHECK, copy.to_str().unwrap()]).text(),
            "ok 0.0\n"
        );
    }
}

#[test]
fn a_snapshot_outlives_deletion_compaction_a_lost_datanode_and_a_crash_of_everything() {
    let mut nodes = Nodes::up(3, 4);
    let check = |nodes: &Nodes| {
        let found = nodes.path("found");
        nodes.dfs(&["get", "/kept/.snapshot/s", &found]).ok();
        tool("diff", &["-r", &nodes.path("kept"), &found]).ok();
        std::fs::remove_dir_all(found).unwrap();
    };
    // The files that are deleted before the snapshot leave holes in every chunk.
    nodes.put_tree("kept", 60);
    nodes.dfs(&["admin", "pause"]).ok();
    for number in (0..60).filter(|number| number % 4 != 0) {
        nodes.dfs(&["rm", &format!("/kept/{number}")]).ok();
        std::fs::remove_file(nodes.path(&format!("kept/{number}"))).unwrap();
    }
    nodes.dfs(&["snapshot", "allow", "/kept"]).ok();
    nodes.dfs(&["snapshot", "create", "/kept", "s"]).ok();
    nodes
        .dfs(&["put", "-f", &nodes.path("kept/4"), "/kept/8"])
        .ok();
    nodes.dfs(&["truncate", "-s", "5", "/kept/12"]).ok();
    check(&nodes);
    nodes.dfs(&["rm", "-r", "/kept/*"]).ok();
    nodes.dfs(&["admin", "resume"]).ok();
    eventually("chunks are compacted", || {
        ["n1", "n2", "n3"]
            .iter()
            .any(|node| nodes.log(node).contains("compacted"))
    });
    check(&nodes);

    nodes.destroy("d1");
    nodes.wait_alive(3);
    eventually("the replicas are replaced", || {
        nodes.dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
    let rest = ["n1", "n2", "n3", "d2", "d3", "d4"];
    rest.iter().for_each(|node| nodes.kill(node));
    rest.iter().for_each(|node| nodes.start(node));
    eventually("the cluster is back", || {
        nodes.dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
    check(&nodes);

    nodes.dfs(&["snapshot", "rm", "/kept", "s"]).ok();
    eventually("the space comes back", || {
        rest[3..]
            .iter()
            .all(|node| nodes.replicas(node).values().all(|length| *length == 0))
    });
}
