//! A cluster as an operator runs it: one settings file and one process for each node.
//!
//! `n1` to `n9` are namenodes and `d1` to `d9` datanodes. A node's data is in the directory of its name.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::mounted::tool;
use super::program::{Finished, binary, content, dfs_at, eventually, finish, free_ports, signal};

pub(crate) struct Nodes {
    processes: BTreeMap<String, Child>,
    first_port: u16,
    founders: usize,
    /// Used for the processes and commands that start from now on.
    pub(crate) program: PathBuf,
    /// Appended to the `[cluster]` section of the namenodes.
    pub(crate) settings: String,
    /// Whether the settings turn the trash off.
    pub(crate) disables_trash: bool,
    work: TempDir,
}

impl Nodes {
    /// Nothing runs yet.
    pub(crate) fn new(founders: usize) -> Self {
        Self {
            processes: BTreeMap::new(),
            first_port: free_ports(),
            founders,
            program: binary(),
            settings: String::new(),
            disables_trash: true,
            work: tempfile::tempdir().expect("a directory"),
        }
    }

    /// The nodes of a recording that was unpacked in `work`. Nothing runs yet.
    pub(crate) fn recorded(work: TempDir) -> Self {
        let mut nodes = Self::new(3);
        // The recorded namenodes know each other by their ports.
        nodes.first_port = 9739;
        nodes.work = work;
        for number in 1..=3 {
            for (node, role) in [("n", "namenode"), ("d", "datanode")] {
                let recorded = format!("cluster/{role}-{number}");
                let link = nodes.path(&format!("{node}{number}"));
                std::os::unix::fs::symlink(recorded, link).expect("link the directory");
            }
        }
        nodes
    }

    pub(crate) fn work(&self) -> &TempDir {
        &self.work
    }

    /// A founded cluster.
    pub(crate) fn up(namenodes: usize, datanodes: usize) -> Self {
        let mut nodes = Self::new(namenodes);
        nodes.found(datanodes);
        nodes
    }

    /// Starts the founders and so many datanodes, and founds the cluster.
    pub(crate) fn found(&mut self, datanodes: usize) {
        (1..=self.founders).for_each(|number| self.start(&format!("n{number}")));
        eventually("the cluster is founded", || {
            self.dfs(&["namenode", "found"]).status == Some(0)
        });
        (1..=datanodes).for_each(|number| self.start(&format!("d{number}")));
        self.wait_alive(datanodes);
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.work.path().join(name).display().to_string()
    }

    pub(crate) fn address(&self, node: &str) -> String {
        let number: u16 = node[1..].parse().expect("a numbered node");
        let offset = if node.starts_with('n') { 0 } else { 10 };
        format!("127.0.0.1:{}", self.first_port + offset + number)
    }

    fn founder_addresses(&self) -> Vec<String> {
        let numbers = 1..=self.founders;
        Vec::from_iter(numbers.map(|number| self.address(&format!("n{number}"))))
    }

    /// Writes the node's settings, and returns their path.
    pub(crate) fn configure(&self, node: &str) -> String {
        let (directory, address) = (self.path(node), self.address(node));
        let namenodes = self.founder_addresses();
        let common = format!(
            "listen = {address:?}\nadvertise = {address:?}\nnamenodes = {namenodes:?}\nhttp = \"\"\nreserve = \"64 MiB\"\n"
        );
        let trash = if self.disables_trash {
            "trash_retention = \"0s\""
        } else {
            ""
        };
        let own = match node.starts_with('n') {
            true => format!(
                "directory = {directory:?}\ncache = \"8 MiB\"\n[cluster]\nchunk_size = \"1 MiB\"\nreclaim_grace = \"1s\"\n\
                 datanode_dead_after = \"5s\"\n{trash}\n{}\n",
                self.settings
            ),
            false => format!(
                "volumes = [{directory:?}]\nhost = {node:?}\nheartbeat_interval = \"200ms\"\n"
            ),
        };
        let path = self.path(&format!("{node}.toml"));
        fs::write(&path, common + &own).expect("write the settings");
        path
    }

    pub(crate) fn start(&mut self, node: &str) {
        self.start_with(node, &[]);
    }

    pub(crate) fn start_with(&mut self, node: &str, options: &[&str]) {
        let role = match node.starts_with('n') {
            true => "namenode",
            false => "datanode",
        };
        let mut command = dfs_at(&self.program, self.work.path());
        command.args([role, "--config", &self.configure(node)]);
        let mut log = fs::File::options();
        let log = log.create(true).append(true).open(self.log_path(node));
        command.args(options).stdout(Stdio::null());
        let child = command.stderr(log.expect("a log")).spawn();
        let earlier = self
            .processes
            .insert(node.to_owned(), child.expect("start"));
        assert!(earlier.is_none(), "{node} runs already");
    }

    fn log_path(&self, node: &str) -> String {
        self.path(&format!("{node}.log"))
    }

    pub(crate) fn log(&self, node: &str) -> String {
        fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    pub(crate) fn kill(&mut self, node: &str) {
        let mut child = self.processes.remove(node).expect("it was started");
        child.kill().expect("kill");
        child.wait().expect("wait");
    }

    /// Stops it as systemd would.
    pub(crate) fn stop(&mut self, node: &str) {
        signal("TERM", self.processes[node].id());
        self.wait_exit(node);
    }

    /// Runs `work` while the node's process is suspended.
    pub(crate) fn while_suspended(&self, node: &str, work: impl FnOnce()) {
        signal("STOP", self.processes[node].id());
        eventually("all threads have stopped", || {
            let threads = fs::read_dir(format!("/proc/{}/task", self.processes[node].id()))
                .expect("list the threads");
            let mut states = threads
                .flatten()
                .flat_map(|it| fs::read_to_string(it.path().join("stat")));
            states.all(|state| state.contains(") T "))
        });
        work();
        signal("CONT", self.processes[node].id());
    }

    /// Waits until this namenode itself serves a client. The status can lag behind a restart.
    pub(crate) fn wait_serving(&self, node: &str) {
        let list = ["--cluster", &self.address(node), "ls", "/"];
        eventually(&format!("{node} serves"), || {
            self.dfs(&list).status == Some(0)
        });
    }

    /// Waits until it has exited by itself, and returns its log.
    pub(crate) fn wait_exit(&mut self, node: &str) -> String {
        let child = self.processes.get_mut(node).expect("it was started");
        eventually(&format!("{node} exits"), || {
            child.try_wait().expect("wait").is_some()
        });
        self.processes.remove(node);
        self.log(node)
    }

    /// Kills it and deletes its data.
    pub(crate) fn destroy(&mut self, node: &str) {
        self.kill(node);
        fs::remove_dir_all(self.path(node)).expect("remove its directory");
    }

    /// A command of the superuser for this cluster.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = dfs_at(&self.program, self.work.path());
        command.env("CAIRN_CLUSTER", self.founder_addresses().join(","));
        command.env("CAIRN_USER", "0").args(arguments);
        command
    }

    pub(crate) fn dfs(&self, arguments: &[&str]) -> Finished {
        finish(&mut self.command(arguments), b"")
    }

    /// `Null` if no namenode responds.
    pub(crate) fn status(&self) -> Value {
        serde_json::from_slice(&self.dfs(&["status", "--json"]).out).unwrap_or_default()
    }

    pub(crate) fn wait_status(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        eventually(what, || holds(&self.status()));
    }

    /// Waits until the status or the advice of a finding contains `text`, and returns all of them.
    pub(crate) fn wait_verdict(&self, text: &str) -> String {
        let mut verdict = String::new();
        eventually(&format!("the status says `{text}`"), || {
            let status = self.status();
            verdict = status["verdict"].as_str().unwrap_or_default().to_owned();
            for finding in status["findings"].as_array().into_iter().flatten() {
                verdict += &format!(" {}", finding["advice"].as_str().expect("advice"));
            }
            verdict.contains(text)
        });
        verdict
    }

    /// Waits until the status has nothing to warn of.
    pub(crate) fn wait_healthy(&self) {
        self.wait_status("the cluster is healthy", |status| {
            status["verdict"]
                .as_str()
                .is_some_and(|it| it.starts_with("All data is safe") && !it.contains(". "))
        });
    }

    pub(crate) fn wait_alive(&self, datanodes: usize) {
        self.wait_status("the datanodes are alive", |status| {
            let all = status["datanodes"].as_array().into_iter().flatten();
            all.filter(|it| it["alive"] == true).count() == datanodes
        });
    }

    /// The node's entry in the status; `Null` if it has none.
    pub(crate) fn entry(&self, node: &str) -> Value {
        let status = self.status();
        let lists = ["namenodes", "datanodes"].map(|list| status[list].as_array());
        let mut entries = lists.into_iter().flatten().flatten();
        let found = entries.rfind(|entry| entry["address"] == self.address(node));
        found.cloned().unwrap_or_default()
    }

    pub(crate) fn id(&self, node: &str) -> String {
        self.entry(node)["id"].to_string()
    }

    pub(crate) fn make_leader(&self, node: &str) {
        eventually(&format!("{node} leads"), || {
            self.entry(node)["role"] == "leader" || {
                self.dfs(&["namenode", "transfer", &self.id(node)]);
                false
            }
        });
    }

    /// Stores `count` files of up to 300 kB in `/NAME`, and keeps a local copy.
    pub(crate) fn put_tree(&self, name: &str, count: u64) {
        let local = self.path(name);
        fs::create_dir(&local).expect("make the tree");
        let seed = name.bytes().map(u64::from).sum::<u64>() * 1000;
        for number in 0..count {
            let bytes = content(seed + number, (number as usize * 37_003) % 300_000 + 1);
            fs::write(format!("{local}/{number}"), bytes).expect("write the tree");
        }
        self.dfs(&["put", &local, "/"]).ok();
    }

    /// Compares every file of `/NAME` with the local copy.
    #[track_caller]
    pub(crate) fn check_tree(&self, name: &str) {
        let found = self.path("found");
        self.dfs(&["get", &format!("/{name}"), &found]).ok();
        tool("diff", &["-r", &self.path(name), &found]).ok();
        fs::remove_dir_all(found).expect("remove the copy");
    }

    /// The names and lengths of a datanode's data files.
    pub(crate) fn replicas(&self, node: &str) -> BTreeMap<PathBuf, u64> {
        let files = files_below(Path::new(&self.path(node)), "data").into_iter();
        let lengths = files.filter_map(|file| Some((file.clone(), file.metadata().ok()?.len())));
        lengths.collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "{}",
                self.dfs(&["--timeout", "5s", "status"]).out.escape_ascii()
            );
        }
        for (node, mut child) in std::mem::take(&mut self.processes) {
            let _ = child.kill();
            if std::thread::panicking() {
                let log = self.log(&node);
                let lines: Vec<_> = log.lines().collect();
                eprintln!(
                    "{node}:\n{}",
                    lines[lines.len().saturating_sub(12)..].join("\n")
                );
            } else {
                let _ = child.wait();
            }
        }
    }
}

/// The files with this extension, at any depth.
pub(crate) fn files_below(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let below = |path: PathBuf| match path.extension().is_some_and(|it| it == extension) {
        true => vec![path],
        false => files_below(&path, extension),
    };
    entries.flat_map(|entry| below(entry.path())).collect()
}
