//! What is in flight at once, and what is fetched again: counted, never timed.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::process::Command;

use rustix::fs::{OFlags, fcntl_setfl};

use crate::mounted::{Mounted, can_mount, shell};
use crate::program::{Cluster, Running, content, eventually, finish, free_ports, signal};
use crate::tools::{can_unshare, has, repository};

const MIB: usize = 1 << 20;

#[test]
fn a_stuck_direct_read_has_all_its_pieces_in_flight_and_so_blocks_no_other() {
    if !can_mount() || !can_unshare() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &["--processes", "--datanodes", "1"]);
    let bytes = content(1, 80 * MIB + 777);
    cluster.run_with(["put", "-", "/file"], &bytes).ok();
    // Under another host name, it cannot read the replica itself.
    let mut far = Command::new("unshare");
    let dfs = cluster.command(["mount", "-f"]);
    far.args(["--uts", "sh", "-c", "hostname far && exec \"$@\"", "-"]);
    far.arg(dfs.get_program()).args(dfs.get_args());
    far.envs(
        dfs.get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let mounted = Mounted::start(far, work.path().join("mnt"), &[]);
    let (datanode, before) = (
        cluster.process("datanode-1").expect("it runs"),
        mounted.requests(),
    );
    signal("STOP", datanode);
    let mut dd = Command::new("dd");
    let reader = Running::start(
        dd.args(["if=mnt/file", "bs=128M", "iflag=direct", "status=none"])
            .current_dir(&work),
    );
    eventually("the mount has all pieces", || {
        mounted.requests() >= before + 81
    });
    signal("CONT", datanode);
    assert!(reader.finish().ok() == bytes);
    mounted.unmount();
}

#[test]
fn the_pieces_of_a_direct_append_stay_in_order() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let mut file = File::create_new(mounted.path().join("log")).expect("create");
    // The kernel writes in sequence through a handle that was opened to append.
    fcntl_setfl(&file, OFlags::APPEND | OFlags::DIRECT).expect("set the flags");
    let parts = [content(1, 9 * MIB), content(2, 5), content(3, 9 * MIB + 1)];
    for part in &parts {
        file.write_all(part).expect("append");
        cluster.run_with(["append", "-", "/log"], b"remote").ok();
    }
    drop(file);
    mounted.unmount();
    let expected = parts.map(|part| [&part[..], b"remote"].concat()).concat();
    assert!(cluster.run(["cat", "/log"]).ok() == expected);
}

#[test]
fn a_queued_write_with_o_dsync_outlives_the_mount_and_a_queued_append_stays_in_order() {
    if !can_mount() || !has("python3") {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]).with_short_sessions();
    cluster.run_with(["put", "-", "/disk"], &[0; 8192]).ok();
    let mut mounted = Mounted::on(&cluster, work.path().join("mnt"), &[]);
    let bytes = content(1, 12 * MIB);
    fs::write(work.path().join("source"), &bytes).expect("write");
    let script = repository("tests/tests/e2e/queued_write.py");
    let mut python = Command::new("python3");
    let writer = Running::start(
        python
            .arg(script)
            .args(["source", "mnt/log", "mnt/disk", "done"])
            .current_dir(&work),
    );
    eventually("both writes have returned", || {
        work.path().join("done").exists()
    });
    mounted.kill();
    writer.kill();
    assert!(cluster.run(["cat", "/disk"]).ok() == [&bytes[..4096], &[0; 4096]].concat());
    assert!(cluster.run(["cat", "/log"]).ok() == bytes);
}

#[test]
fn a_reader_keeps_the_pages_that_another_mount_has_not_changed() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::up(&work, &[]);
    let mut bytes = content(1, 32 * MIB + 100);
    cluster.run_with(["put", "-", "/file"], &bytes).ok();
    let [writer, reader] = ["a", "b"].map(|it| Mounted::on(&cluster, work.path().join(it), &[]));
    let cost = |expected: &[u8]| {
        let before = reader.requests();
        assert!(fs::read(reader.path().join("file")).expect("read") == expected);
        reader.requests() - before
    };
    // A mount that has lost its feed for a moment drops everything. Reading all takes 32 requests.
    for (is_append, is_open) in [(true, false), (true, true), (false, false), (false, true)] {
        let _open = is_open.then(|| File::open(reader.path().join("file")).expect("open"));
        eventually("only the changed pages are read again", || {
            cost(&bytes);
            let file = File::options().write(true).open(writer.path().join("file"));
            let offset = if is_append { bytes.len() } else { 5 * MIB - 1 };
            bytes.resize(bytes.len().max(offset + 2), 0);
            let changed = &mut bytes[offset..offset + 2];
            changed.iter_mut().for_each(|it| *it = !*it);
            file.and_then(|it| it.write_all_at(changed, offset as u64))
                .expect("write");
            cost(&bytes) < 16
        });
    }
    writer.unmount();
    reader.unmount();
}

#[test]
fn queries_and_changes_that_miss_the_cache_read_the_disk_together() {
    if !has("cc") || !has("curl") {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let port = free_ports().to_string();
    let cluster = Cluster::up(&work, &["--processes", "--datanodes", "1", "--http", &port]);
    let source = repository("tests/tests/e2e/slow_reads.c");
    shell(
        work.path(),
        &format!("cc -shared -fPIC -o slow.so {}", source.display()),
    );
    shell(
        work.path(),
        "mkdir -p tree/{0..64} && touch tree/{0..64}/a-rather-long-name-{1..150}",
    );
    let path = |name: &str| work.path().join(name).display().to_string();
    cluster.run(["put", &path("tree"), "/tree"]).ok();
    // It moves the changes into table files.
    cluster.run(["namenode", "backup", &path("backup")]).ok();
    let mut namenode = cluster.role("namenode-1");
    cluster.kill_all();
    let _namenode = Running::start(
        namenode
            .env("LD_PRELOAD", path("slow.so"))
            .env("OVERLAP", path("overlap")),
    );
    let ask = |method: &str, directories: &str, operation: &str| {
        let file = format!("tree/{directories}/a-rather-long-name-75");
        let url =
            format!("http://127.0.0.1:{port}/webhdfs/v1/{file}?user.name=root&op={operation}");
        let options = [
            "-sfZ",
            "--parallel-immediate",
            "--noproxy",
            "*",
            "-X",
            method,
        ];
        finish(Command::new("curl").args(options).arg(url), b"").status == Some(0)
    };
    eventually("the namenode serves", || {
        ask("PUT", "0", "SETPERMISSION&permission=600")
    });
    for (method, directories, operation, least) in [
        ("GET", "[1-32]", "GETFILESTATUS", 8),
        ("PUT", "[33-64]", "SETPERMISSION&permission=600", 4),
    ] {
        fs::write(path("overlap"), "").expect("start the log");
        assert!(ask(method, directories, operation));
        let log = fs::read_to_string(path("overlap")).expect("read the log");
        let most = log.lines().filter_map(|it| it.parse::<u32>().ok()).max();
        assert!(most >= Some(least), "{operation}: {most:?} reads at once");
    }
}
