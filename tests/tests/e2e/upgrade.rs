//! The rolling upgrade of docs/guide/upgrade.md, from the real program of the last release. `make test-upgrade` builds that and runs this.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use cairn_protocol::level;

use super::mounted::{Mounted, can_mount, tool};
use super::node_faults::make_directories;
use super::nodes::Nodes;
use super::program::{binary, content, eventually};
use super::released_data::unpack;

/// Stores files through a mount and with `dfs put`, and keeps local copies. Any failed operation fails the test.
struct Load {
    stop: Arc<AtomicBool>,
    rounds: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Load {
    fn start(nodes: &Nodes, mount: &Mounted) -> Self {
        let (stop, rounds) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (stopped, counted) = (stop.clone(), rounds.clone());
        let (local, remote) = (PathBuf::from(nodes.path("load")), mount.path().join("load"));
        fs::create_dir(&local).expect("a local directory");
        fs::create_dir(&remote).expect("a directory on the mount");
        let mut put: Command = nodes.command(&["put", "-f"]);
        put.arg(local.join("put")).arg("/load/put");
        let thread = thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let round = counted.load(Ordering::Relaxed);
                let (name, bytes) = (round.to_string(), content(round, 70_000));
                fs::write(local.join(&name), &bytes).expect("a local file");
                fs::write(remote.join("partial"), &bytes).expect("write on the mount");
                let file = fs::File::open(remote.join("partial")).expect("open on the mount");
                file.sync_all().expect("fsync on the mount");
                fs::rename(remote.join("partial"), remote.join(&name)).expect("rename");
                assert!(fs::read(remote.join(&name)).expect("read on the mount") == bytes);
                fs::write(local.join("put"), bytes).expect("a local file");
                super::program::finish(&mut put, b"").ok();
                counted.fetch_add(1, Ordering::Relaxed);
            }
        });
        Self {
            stop,
            rounds,
            thread,
        }
    }

    fn wait_for_progress(&self) {
        let target = self.rounds.load(Ordering::Relaxed) + 2;
        eventually("the load makes progress", || {
            assert!(!self.thread.is_finished(), "an operation failed");
            self.rounds.load(Ordering::Relaxed) >= target
        });
    }

    fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("no operation failed");
    }
}

/// Restarts one node at a time with `nodes.program`. Every second one crashes instead of stopping.
fn roll(nodes: &mut Nodes, load: &Load, names: &[&str]) {
    for (position, node) in names.iter().enumerate() {
        if nodes.entry(node)["role"] == "leader" {
            nodes.dfs(&["namenode", "transfer"]).ok();
        }
        match position % 2 {
            0 => nodes.stop(node),
            _ => nodes.kill(node),
        }
        load.wait_for_progress();
        nodes.start(node);
        nodes.wait_healthy();
        load.wait_for_progress();
    }
}

#[test]
#[ignore = "needs the released program: make test-upgrade"]
fn the_last_release_exchanges_votes_snapshots_and_leadership_with_new_namenodes() {
    if !can_mount() {
        return;
    }
    let (old, new) = (released(), binary());
    let mut nodes = Nodes::new(3);
    nodes.program = old.clone();
    nodes.settings =
        "replication = 1\n[raft]\nsnapshot_every_entries = 100\nlog_retention = 0".to_owned();
    nodes.found(1);
    nodes.wait_healthy();
    let mount = Mounted::start(
        nodes.command(&["mount", "-f"]),
        nodes.path("mount").into(),
        &[],
    );
    let load = Load::start(&nodes, &mount);

    // n1 always runs the release, and n2 the new program once it has restarted.
    for (ahead, behind, program) in [("n1", "n2", new), ("n2", "n1", old)] {
        nodes.make_leader("n3");
        nodes.kill(behind);
        // This file names the state's directory, which only a snapshot replaces.
        let current = nodes.path(&format!("{behind}/state/CURRENT"));
        let state_before = fs::read(&current).expect("a state");
        let tree = format!("{behind}-tree");
        nodes.put_tree(&tree, 10);
        nodes.dfs(&["mkdir", &format!("/{behind}-missed")]).ok();
        make_directories(&nodes, &format!("{behind}-missed/"), 400);
        load.wait_for_progress();

        // Only `ahead` can win now. Its election and every commit need the other version.
        nodes.kill("n3");
        nodes.program = program;
        nodes.start(behind);
        eventually(&format!("{ahead} is elected"), || {
            nodes.entry(ahead)["role"] == "leader"
        });
        load.wait_for_progress();
        assert_ne!(
            fs::read(&current).expect("a state"),
            state_before,
            "no snapshot"
        );

        transfer_in_one_term(&nodes, ahead, behind);
        load.wait_for_progress();
        nodes.check_tree(&tree);
        let missed = fs::read_dir(mount.path().join(format!("{behind}-missed")));
        assert_eq!(missed.expect("a listing").count(), 400);
        nodes.start("n3");
        nodes.wait_healthy();
    }
    load.finish();
    mount.unmount();
    for node in ["n1", "n2", "n3"] {
        nodes.make_leader(node);
        nodes.check_tree("load");
    }
}

#[test]
#[ignore = "needs the released program: make test-upgrade"]
fn the_last_release_at_an_older_level_is_raised_by_the_first_new_leader_and_can_return() {
    if !can_mount() {
        return;
    }
    let (old, new) = (released(), binary());
    let mut nodes = Nodes::recorded(unpack(&format!("level-{}", level::FLOOR - 1)));
    nodes.program = old.clone();
    for node in ["n1", "n2", "n3", "d1", "d2", "d3"] {
        nodes.start(node);
    }
    nodes.wait_healthy();
    let path = nodes.path("mount");
    let mount = Mounted::start(nodes.command(&["mount", "-f"]), path.clone().into(), &[]);
    let load = Load::start(&nodes, &mount);
    nodes.make_leader("n1");

    // A new client reads, and explains why it does not write. It leaves the old mount running.
    nodes.program = new;
    assert_eq!(nodes.dfs(&["cat", "/tree/many/3"]).text(), "1\n2\n3\n");
    nodes.dfs(&["mkdir", "/early"]).fails(1, "feature level");
    nodes
        .dfs(&["mount", &path, "--takeover"])
        .fails(1, "feature level");
    roll(&mut nodes, &load, &["n2", "n3"]);
    assert_eq!(nodes.status()["level"], level::FLOOR - 1);
    roll(&mut nodes, &load, &["n1"]);
    assert_eq!(nodes.status()["level"], level::FLOOR);
    nodes.dfs(&["mount", &path, "--takeover"]).ok();
    load.wait_for_progress();

    nodes.program = old;
    nodes.dfs(&["mount", &path, "--takeover"]).ok();
    roll(&mut nodes, &load, &["n2", "n3", "n1"]);
    load.finish();
    mount.unmount();
    nodes.check_tree("load");
    nodes.dfs(&["get", "/tree", &nodes.path("tree")]).ok();
    let trees = [nodes.path("expected"), nodes.path("tree")];
    tool("diff", &["-r", "--no-dereference", &trees[0], &trees[1]]).ok();
}

/// If the leader refused its successor's first ballot, the election would take another term.
fn transfer_in_one_term(nodes: &Nodes, from: &str, to: &str) {
    let term = || nodes.status()["term"].as_u64().expect("a term");
    eventually(&format!("{from} hands over to {to}"), || {
        nodes.make_leader(from);
        let before = term();
        let transfer = nodes.dfs(&["namenode", "transfer", &nodes.id(to)]);
        transfer.status == Some(0) && nodes.entry(to)["role"] == "leader" && term() == before + 1
    });
}

pub(crate) fn released() -> PathBuf {
    PathBuf::from(std::env::var_os("RELEASED").expect("the program of the last release"))
}

/// The new program inherits `wsync`, and starts a journal only once that is turned off.
fn take_over_old_mount(nodes: &mut Nodes) {
    let (path, journals) = (nodes.path("mount"), nodes.path("journals"));
    let mount = Mounted::start(
        nodes.command(&["mount", "-f"]),
        path.clone().into(),
        &["-owsync"],
    );
    let old = std::mem::replace(&mut nodes.program, binary());
    for (option, has_journal) in [
        (format!("-ojournal={journals}"), false),
        ("-onowsync".to_owned(), true),
    ] {
        nodes.dfs(&["mount", &path, "--takeover", &option]).ok();
        assert_eq!(fs::exists(&journals).expect("a local path"), has_journal);
    }
    tool(
        "cp",
        &["-r", &nodes.path("load"), &nodes.path("mount/copy")],
    )
    .ok();
    nodes.program = old;
    nodes.dfs(&["mount", &path, "--takeover"]).ok();
    tool(
        "diff",
        &["-r", &nodes.path("load"), &nodes.path("mount/copy")],
    )
    .ok();
    mount.unmount();
}

#[test]
#[ignore = "needs the released program: make test-upgrade"]
fn the_last_release_is_upgraded_downgraded_and_upgraded_under_load() {
    let old = released();
    if !can_mount() {
        return;
    }
    let all = ["d1", "d2", "d3", "n2", "n3", "n1"];
    let mut nodes = Nodes::new(3);
    nodes.program = old.clone();
    nodes.disables_trash = false;
    nodes.found(3);
    nodes.put_tree("before", 30);
    let mount = Mounted::start(
        nodes.command(&["mount", "-f"]),
        nodes.path("mount").into(),
        &[],
    );
    let load = Load::start(&nodes, &mount);

    nodes.program = binary();
    roll(&mut nodes, &load, &["d1", "d2", "n2"]);
    nodes.make_leader("n2");
    let refused = nodes.dfs(&["admin", "upgrade"]);
    refused.fails(1, &format!("datanode {} runs older", nodes.address("d3")));
    nodes.put_tree("deleted", 5);
    nodes.dfs(&["rm", "-r", "/deleted"]).ok();
    nodes.dfs(&["admin", "settings", "session_ttl=20s"]).ok();
    roll(&mut nodes, &load, &["d3", "n3", "n1"]);
    assert_eq!(nodes.status()["level"], level::FLOOR);

    nodes.program = old.clone();
    roll(&mut nodes, &load, &all);
    nodes.check_tree("before");

    nodes.program = binary();
    roll(&mut nodes, &load, &all);
    eventually("the status offers the upgrade", || {
        let status = nodes.dfs(&["status"]);
        String::from_utf8_lossy(&status.out)
            .contains(&format!("all nodes support {}", level::SUPPORTED))
    });
    nodes.dfs(&["admin", "upgrade"]).ok();
    nodes
        .dfs(&["namenode", "backup", &nodes.path("backups")])
        .ok();
    nodes.dfs(&["trash", "restore", "/deleted"]).ok();
    nodes.check_tree("deleted");
    // A new member replays the log from its first entry.
    nodes.start("n4");
    let add = ["namenode", "add", &nodes.address("n4")];
    eventually("it is added", || nodes.dfs(&add).status == Some(0));
    load.wait_for_progress();
    load.finish();

    // The old command and the old mount work at the new level, and old nodes cannot join.
    nodes.program = old;
    tool(
        "diff",
        &["-r", &nodes.path("load"), &nodes.path("mount/load")],
    )
    .ok();
    mount.unmount();
    take_over_old_mount(&mut nodes);
    nodes.dfs(&["rm", "-r", "/before"]).ok();
    nodes.dfs(&["trash", "restore", "/before"]).ok();
    nodes.check_tree("before");
    nodes.check_tree("load");
    // A chunk that was written during a restart may still await its third replica.
    eventually("fsck finds no fault", || {
        nodes.dfs(&["fsck"]).out.ends_with(b"healthy\n")
    });
    nodes.start("n5");
    nodes.start("d4");
    nodes.stop("n3");
    nodes.start("n3");
    nodes.wait_exit("n3");
    nodes.program = binary();
    nodes.wait_verdict(&format!("Datanode {} was refused", nodes.address("d4")));
    let add = nodes.dfs(&["namenode", "add", &nodes.address("n5")]);
    add.fails(1, "upgrade it first");
    nodes.start("n3");
    nodes.make_leader("n4");
    nodes.check_tree("load");
}
