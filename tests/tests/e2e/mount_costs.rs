//! What work on a mount costs in requests, appends and commits: counted, never timed.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::XattrFlags;

use crate::mounted::{Mounted, can_mount, has, shell};
use crate::program::{Cluster, eventually, free_ports, requests};

/// What a synced append of less than a checksum block adds to the `.sum` files: two records on each of three replicas.
const APPEND_SUM_BYTES: u64 = 3 * 2 * 16;

fn write_in_pieces(path: &Path) {
    let mut file = File::create_new(path).expect("create");
    for _ in 0..4 {
        file.write_all(&[7; 256]).expect("write");
    }
}

#[test]
fn a_small_file_is_one_append_and_one_commit_which_it_shares_where_nobody_looks() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &["-o", "wsync"]);
    let counts = || (requests(&port, "Mutate"), cluster.replica_bytes(".sum"));
    let costs = (0..10).map(|number| {
        let before = counts();
        write_in_pieces(&mounted.path().join(number.to_string()));
        eventually("the close is sent", || counts().0 >= before.0 + 3);
        let after = counts();
        (after.0 - before.0, after.1 - before.1)
    });
    // The create, the commit, and the close, which no later mutation carries here. Some files also pay
    // for a new chunk, or for what goes on in the background.
    assert_eq!(costs.min(), Some((3, APPEND_SUM_BYTES)));

    // Directories are delegated only once the mount hears of changes.
    let mounted = mounted.afresh(&cluster);
    let mut round = 0;
    eventually("100 files are made and committed in 25 requests", || {
        round += 1;
        let directory = mounted.path().join(format!("round-{round}"));
        fs::create_dir(&directory).expect("mkdir");
        let before = requests(&port, "Mutate");
        for number in 0..100 {
            write_in_pieces(&directory.join(number.to_string()));
        }
        shell(&directory, "sync .");
        requests(&port, "Mutate") - before <= 25
    });
    let (directory, mut number) = (mounted.path().join("alone"), 0);
    fs::create_dir(&directory).expect("mkdir");
    shell(&directory, "sync .");
    eventually("one file is made and committed in one request", || {
        number += 1;
        let before = requests(&port, "Mutate");
        write_in_pieces(&directory.join(number.to_string()));
        eventually("it is told", || requests(&port, "Mutate") > before);
        shell(&directory, "sync .");
        requests(&port, "Mutate") - before == 1
    });
    mounted.unmount();
    let stored = cluster.run(["cat", &format!("/round-{round}/*")]).ok();
    assert!(stored == vec![7; 100 * 1024]);
}

#[test]
fn the_kernel_reads_ahead_and_asks_a_mebibyte_at_a_time() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    eventually("read-ahead is raised", || {
        let setting = "cat /sys/class/bdi/$(mountpoint -d mnt)/read_ahead_kb";
        shell(work.path(), setting) == "1024\n"
    });
    for line in [
        "dd if=/dev/zero of=mnt/file bs=1M count=32 conv=fsync",
        "dd if=mnt/file of=/dev/null bs=1M iflag=direct",
    ] {
        let before = mounted.requests();
        shell(work.path(), line);
        // A few open and close the file. Of half the size there would be 64.
        let count = mounted.requests() - before;
        assert!((32..64).contains(&count), "{count} requests for {line}");
    }
    mounted.unmount();
}

#[test]
fn the_kernel_keeps_what_it_was_told_and_a_listing_brings_attributes() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let fill =
        "head -c 32M /dev/zero > large; for d in $(seq 20); do mkdir $d; touch $d/{1..20}; done";
    shell(mounted.path(), fill);
    let mounted = mounted.afresh(&cluster);
    let cost = |line: &str| {
        let before = mounted.requests();
        shell(mounted.path(), line);
        mounted.requests() - before
    };
    // The kernel may keep something only once the mount hears of changes.
    eventually("1,000 stats ask nothing", || {
        cost("stat $(yes large | head -1000) > /dev/null") < 10
    });
    eventually("a file is read again from the kernel's pages", || {
        cost("cksum large") < 10
    });
    let mut directory = 0;
    eventually("20 names are listed with their attributes", || {
        directory += 1;
        cost(&format!("find {directory} -size +1")) < 20
    });
    mounted.unmount();
}

#[test]
fn what_needs_no_wait_is_answered_by_the_thread_that_took_the_request() {
    if !can_mount() || !has("strace") {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &["-o", "wsync"]);
    let handed_on = |mounted: &Mounted, directory: &str| {
        shell(mounted.path(), &format!("mkdir {directory}"));
        mounted.handed_on_during(|| {
            let before = mounted.requests();
            for number in 0..100 {
                let path = mounted.path().join(format!("{directory}/{number}"));
                write_in_pieces(&path);
                fs::read(path).expect("read it");
            }
            let asked = mounted.requests() - before;
            assert!(asked >= 1000, "{asked} requests");
        })
    };
    // Each create and each close waits for the cluster.
    let count = handed_on(&mounted, "waited");
    assert!(count >= 200, "{count}");

    // Directories are delegated only once the mount hears of changes.
    let (mounted, mut round) = (mounted.afresh(&cluster), 0);
    eventually(
        "fewer requests are handed on than one for two files",
        || {
            round += 1;
            handed_on(&mounted, &round.to_string()) < 50
        },
    );
    mounted.unmount();
}

#[test]
fn many_names_of_one_directory_are_not_asked_for_one_by_one() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    shell(
        mounted.path(),
        "for d in {1..10}; do mkdir $d; touch $d/{1..300}; done",
    );
    let mounted = mounted.afresh(&cluster);
    // Only once the mount hears of changes, and not while its keeper clears away.
    let costs = (1..=10).map(|directory| {
        let before = requests(&port, "Query");
        shell(
            mounted.path(),
            &format!("stat {directory}/{{1..300}} > /dev/null"),
        );
        requests(&port, "Query") - before
    });
    // A directory that was listed ahead costs nothing.
    let least = costs
        .filter(|&cost| cost > 0)
        .min()
        .expect("the first one asks");
    assert!(least < 60, "{least} questions");
    mounted.unmount();
}

#[test]
fn files_that_another_client_made_are_read_again_and_changed_in_few_requests() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    shell(
        work.path(),
        "mkdir tree; for i in $(seq 200); do echo $i >tree/$i; done",
    );
    let local = work.path().join("tree").display().to_string();
    cluster.run(["put", &local, "/tree"]).ok();
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    eventually("200 files are listed and read in 5 queries", || {
        let before = requests(&port, "Query");
        assert_eq!(
            shell(mounted.path(), "cat tree/* | sort -u | wc -l"),
            "200\n"
        );
        requests(&port, "Query") - before <= 5
    });
    eventually("200 modes are changed in 25 requests", || {
        let before = requests(&port, "Mutate");
        shell(mounted.path(), "chmod 600 tree/*; sync .");
        requests(&port, "Mutate") - before <= 25
    });
    assert_eq!(
        cluster
            .run(["stat", "--format", "%a", "/tree/77"])
            .text()
            .trim(),
        "600"
    );
    mounted.unmount();
}

#[test]
fn an_fsync_in_a_delegated_directory_does_not_ask_the_leader() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let syncs = |line: &str| {
        let before = requests(&port, "Sync");
        shell(
            mounted.path(),
            &format!(
                "cd $(mktemp -d -p .); {line}; echo b | dd of=f bs=2 seek=1 conv=notrunc,fsync"
            ),
        );
        requests(&port, "Sync") - before
    };
    eventually("a new file needs no request", || syncs("true") == 0);
    eventually("write-back has synced", || syncs("echo a > f; sync .") == 0);
    mounted.unmount();
}

#[test]
fn syncs_in_a_delegated_directory_share_a_commit_and_other_clients_see_each_one() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let mut round = 0;
    for appends in [false, true] {
        eventually("100 syncs take at most 25 requests", || {
            round += 1;
            fs::create_dir(mounted.path().join(round.to_string())).expect("mkdir");
            let name = format!("{round}/log");
            let mut options = File::options();
            options.create(true).write(true).append(appends);
            let mut file = options.open(mounted.path().join(&name)).expect("open");
            let before = requests(&port, "Mutate");
            for byte in 0..100 {
                file.write_all(&[byte]).expect("write");
                file.sync_data().expect("sync");
            }
            let count = requests(&port, "Mutate") - before;
            let stored = cluster.run(["cat", &format!("/{name}")]).ok();
            assert_eq!(stored, Vec::from_iter(0..100));
            count <= 25
        });
    }
    mounted.unmount();
}

/// Runs a test with two `wsync` mounts, `a` and `b`. It gets their parent and the metrics port.
fn with_two_mounts(test: impl FnOnce(&Path, &str)) {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounts = ["a", "b"].map(|it| Mounted::on(&cluster, work.path().join(it), &["-o", "wsync"]));
    test(work.path(), &port);
    for mounted in mounts {
        mounted.unmount();
    }
}

#[test]
fn a_mount_that_writes_alone_looks_up_no_free_name_and_misses_no_taken_one() {
    with_two_mounts(|work, port| {
        eventually("60 changes and 20 stats need fewer than 30 queries", || {
            shell(work, "rm -rf a/d; mkdir a/d");
            let before = requests(port, "Query");
            for number in 0..20 {
                let path = |prefix| work.join(format!("a/d/{prefix}{number}"));
                write_in_pieces(&path("file"));
                fs::create_dir(path("old")).expect("mkdir");
                fs::rename(path("old"), path("new")).expect("rename");
                // This costs one query. Linux 6.18 would make it anyway, to check the next change.
                fs::metadata(work.join("a/d")).expect("stat");
            }
            requests(port, "Query") - before < 30
        });
        for change in [
            "rm file0",
            "mv file1 file2",
            "ln file3 link",
            "mv link new0",
            "mv -T new1 new2",
        ] {
            shell(&work.join("a/d"), change);
            assert_eq!(
                shell(work, "cd a; ls -iR d"),
                shell(work, "cd b; ls -iR d"),
                "{change}"
            );
        }
        shell(work, "mkdir a/e; touch a/e/{1..9}");
        fs::write(work.join("b/e/other"), "closed").expect("write");
        assert_eq!(fs::read(work.join("a/e/other")).expect("read"), b"closed");
    });
}

#[test]
fn a_second_mount_sees_a_change_without_a_query_and_never_goes_back() {
    with_two_mounts(|work, port| {
        let ours = File::create_new(work.join("a/file")).expect("create");
        let theirs = work.join("b/file");
        let seen = || fs::metadata(&theirs).expect("stat").len();
        let mut size = seen();
        eventually("a new size arrives with the change", || {
            let before = requests(port, "Query");
            size += 1;
            ours.set_len(size).expect("extend");
            eventually("the size is seen", || seen() == size);
            requests(port, "Query") == before
        });
        let mut log = File::options().append(true).open(&theirs).expect("open");
        for size in (100..2000).step_by(100) {
            ours.set_len(size).expect("extend");
            log.write_all(b"x").expect("append");
            assert_eq!(seen(), size + 1, "after an own change");
            ours.set_len(size + 2).expect("extend");
            ours.set_len(size + 3).expect("extend");
            let opened = File::open(&theirs).expect("open");
            assert_eq!(opened.metadata().expect("stat").len(), size + 3);
        }
    });
}

#[test]
fn the_attributes_after_an_append_cost_no_query_and_hide_no_later_change() {
    with_two_mounts(|work, port| {
        let (ours, theirs) = (work.join("a/log"), work.join("b/log"));
        let _open_elsewhere = File::create_new(&theirs).expect("create");
        let mut log = File::options().append(true).open(&ours).expect("open");
        let seen = || fs::metadata(&ours).expect("stat");
        let mut size = 0;
        eventually("the reply to an append answers a stat", || {
            log.write_all(b"x").expect("append");
            size += 1;
            let before = requests(port, "Query");
            assert_eq!(seen().len(), size);
            requests(port, "Query") == before
        });
        log.write_all(b"x").expect("append");
        shell(work, "chmod 600 a/log; ln a/log a/link");
        assert_eq!((seen().mode() & 0o777, seen().nlink()), (0o600, 2));
        log.write_all(b"x").expect("append");
        shell(work, "printf y >> b/log");
        eventually("the other append is seen", || seen().len() == size + 3);
    });
}

#[test]
fn close_to_open_holds_in_a_busy_directory() {
    with_two_mounts(|work, _| {
        std::thread::scope(|scope| {
            for mount in ["a", "b"] {
                let path = move |it| work.join(format!("{mount}/{mount}-{it}"));
                scope.spawn(move || {
                    (0..50).for_each(|it| drop(File::create_new(path(it)).expect("create")))
                });
            }
        });
        for number in 0..20 {
            let path = |prefix| work.join(format!("{prefix}{number}"));
            fs::write(path("a/file"), "old").expect("write");
            fs::write(path("b/file"), "rewritten").expect("write");
            assert_eq!(fs::read(path("a/file")).expect("read"), b"rewritten");
            fs::write(path("b/new"), "replaced").expect("write");
            fs::rename(path("b/new"), path("b/file")).expect("rename");
            assert_eq!(fs::read(path("a/file")).expect("read"), b"replaced");
        }
    });
}

#[test]
fn a_program_that_buffers_as_stat_recommends_writes_a_mebibyte_in_few_requests() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let before = mounted.requests();
    let line = "touch f; dd if=/dev/zero of=f bs=$(stat -c %o f) count=4M iflag=count_bytes";
    shell(mounted.path(), line);
    let count = mounted.requests() - before;
    assert!(count <= 4 * 64, "{count} requests");
    mounted.unmount();
}

#[test]
fn a_job_shares_commits_again_soon_after_another_client_has_listed_its_directory() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let mut round = 0;
    eventually("300 files take at most 150 requests", || {
        round += 1;
        let listed = || cluster.run(["ls", &format!("/{round}")]).text();
        let directory = mounted.path().join(round.to_string());
        fs::create_dir(&directory).expect("mkdir");
        write_in_pieces(&directory.join("first"));
        assert_eq!(listed(), "first\n");
        let before = requests(&port, "Mutate");
        (0..300).for_each(|number| write_in_pieces(&directory.join(number.to_string())));
        assert_eq!(listed().lines().count(), 301);
        requests(&port, "Mutate") - before <= 150
    });
    mounted.unmount();
}

#[test]
fn rewrites_and_extended_attributes_share_commits() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let source = work.path().join("source");
    fs::create_dir(&source).expect("mkdir");
    for number in 0..200 {
        let path = source.join(number.to_string());
        fs::write(&path, format!("copy {number}")).expect("write");
        rustix::fs::setxattr(&path, "user.origin", b"here", XattrFlags::empty()).expect("label");
    }
    for (prepare, job, content) in [
        ("", "cp -a ../../source/* .", "copy 7"),
        (
            "cp ../../source/* .",
            "for f in *; do printf $f > $f; done",
            "7",
        ),
        ("touch $(seq 200)", "cp ../../source/* .", "copy 7"),
    ] {
        eventually("200 files take at most 100 requests", || {
            shell(mounted.path(), "rm -rf job; mkdir job");
            let directory = mounted.path().join("job");
            shell(&directory, &format!("{prepare}\nsync ."));
            let before = requests(&port, "Mutate");
            shell(&directory, &format!("{job}; sync ."));
            requests(&port, "Mutate") - before <= 100
        });
        assert_eq!(cluster.run(["cat", "/job/7"]).text(), content);
        let attributes = cluster.run(["getfattr", "-d", "/job/7"]).text();
        assert_eq!(attributes.contains("user.origin"), job.starts_with("cp -a"));
    }
    mounted.unmount();
}

#[test]
fn a_job_shares_commits_in_a_large_directory_that_another_client_made() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--http", &port]);
    cluster.run(["mkdir", "/large"]).ok();
    let old = (0..20_001).map(|number| format!("/large/{number}"));
    cluster
        .run(["touch".to_owned()].into_iter().chain(old))
        .ok();
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let (directory, mut rounds) = (mounted.path().join("large"), 0);
    eventually("100 files take at most 50 requests", || {
        rounds += 1;
        let before = requests(&port, "Mutate");
        (0..100).for_each(|number| write_in_pieces(&directory.join(format!("{rounds}-{number}"))));
        shell(&directory, "sync .");
        requests(&port, "Mutate") - before <= 50
    });
    let listed = cluster.run(["ls", "/large"]).text();
    assert_eq!(listed.lines().count(), 20_001 + 100 * rounds);
    mounted.unmount();
}
