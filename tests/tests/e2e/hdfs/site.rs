//! A cluster with its Hadoop configuration, and the client programs that run against it.
//!
//! A program asks for a fault by printing `request: kill-leader` or `request: kill-gateway
//! ADDRESS...`. It gets a line on its standard input when the process is dead.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::{TempDir, tempdir};

use super::tools::{Tools, source};
use crate::program::{Cluster, eventually, free_ports};

/// The URL of the HA nameservice that `dfs hadoop-config` defines.
pub(super) const NAMESERVICE: &str = "hdfs://cairn";

/// A program that runs for longer than this hangs.
const DEADLINE: &str = "400s";

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) tools: Tools,
    /// The HTTP port of the first namenode.
    pub(super) http_port: u16,
    // Declared last, so that it is removed after the cluster has stopped.
    work: TempDir,
}

impl Site {
    /// Three namenodes and three datanodes, or `None` if one of the `needed` tools is missing.
    pub(super) fn up(needed: &[&str]) -> Option<Self> {
        Self::of_size(needed, "3")
    }

    /// The same with this many nodes of each role.
    pub(super) fn of_size(needed: &[&str], nodes: &str) -> Option<Self> {
        let tools = Tools::with(needed)?;
        let work = tempdir().expect("a directory");
        let http_port = free_ports();
        let http = http_port.to_string();
        let size = ["--namenodes", nodes, "--datanodes", nodes];
        let arguments = [&["--processes", "--http", &http], size.as_slice()].concat();
        let cluster = Cluster::up(&work, &arguments);
        let configuration = work.path().join("conf");
        let command = [OsStr::new("hadoop-config"), configuration.as_os_str()];
        let written = cluster.run(command);
        assert_eq!(written.status, Some(0), "{}", written.err);
        Some(Self {
            cluster,
            tools,
            http_port,
            work,
        })
    }

    /// The working directory of the programs.
    pub(super) fn directory(&self) -> &Path {
        self.work.path()
    }

    /// The plain URL of a namenode that does not lead.
    pub(super) fn follower_url(&self) -> String {
        let namenodes = self.nodes("namenodes");
        let follower = namenodes.iter().find(|node| node["role"] != "leader");
        url_of(follower.expect("a follower"))
    }

    /// The `namenodes` or `datanodes` of the status.
    pub(super) fn nodes(&self, role: &str) -> Vec<Value> {
        // The status of a degraded cluster has another exit code.
        let status = self.cluster.run(["status", "--json"]);
        let status: Value = serde_json::from_slice(&status.out).expect("JSON");
        status[role].as_array().expect("a list of nodes").clone()
    }

    /// A program with a deadline, in the environment of a Hadoop user named `root`.
    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("timeout");
        command
            .args(["--foreground", "--verbose", "--kill-after=10s", DEADLINE])
            .arg(program)
            .current_dir(self.directory())
            .env("HOME", self.directory())
            .env("HADOOP_CONF_DIR", self.directory().join("conf"))
            .env("HADOOP_USER_NAME", "root")
            .envs(crate::tools::python_variables());
        for variable in ["HADOOP_HOME", "HADOOP_NAMENODE", "PYTHONOPTIMIZE"] {
            command.env_remove(variable);
        }
        command
    }

    /// Runs `hadoop ARGUMENT...`, where the first argument is `fs` or a class in `java/`.
    #[track_caller]
    pub(super) fn hadoop(&self, arguments: &[&str]) {
        let mut command = self.command("hadoop");
        self.tools.add_hadoop(&mut command);
        command.env("HADOOP_CLASSPATH", self.tools.classes());
        self.run(command.args(arguments));
    }

    /// Runs a scenario of a program in `python/` with the interpreter `python` or `spark`.
    #[track_caller]
    pub(super) fn python(&self, interpreter: &str, program: &str, url: &str, scenario: &str) {
        let mut command = self.command(self.tools.path(interpreter));
        command.arg(source("python").join(program));
        self.run(command.args([url, scenario]));
    }

    /// Runs a program to its successful end, and serves its requests.
    #[track_caller]
    fn run(&self, command: &mut Command) {
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("start the program");
        let mut replies = child.stdin.take().expect("a pipe");
        for line in BufReader::new(child.stdout.take().expect("a pipe")).lines() {
            let line = line.expect("text");
            println!("{line}");
            if let Some(request) = line.strip_prefix("request: ") {
                self.kill(&self.victim(request));
                // If the program has ended, its status says why.
                let _ = writeln!(replies, "done");
            }
        }
        let status = child.wait().expect("wait for the program");
        assert!(status.success(), "{status}: {:?}", command.get_args());
    }

    fn victim(&self, request: &str) -> String {
        if request == "kill-leader" {
            return self.cluster.leader();
        }
        let peers = request.strip_prefix("kill-gateway ").expect("a request");
        let mut gateways = self.nodes("datanodes");
        gateways.retain(|node| peers.split(' ').any(|it| node["hdfs_data_address"] == it));
        assert_eq!(gateways.len(), 1, "datanodes among {peers}: {gateways:?}");
        let address = gateways[0]["address"].as_str().expect("an address");
        let (_, port) = address.rsplit_once(':').expect("a port");
        self.cluster.datanode_on(port)
    }

    fn kill(&self, role: &str) {
        let process = format!("/proc/{}", self.cluster.process(role).expect("it runs"));
        self.cluster.kill(role);
        eventually("the process is gone", || !Path::new(&process).exists());
    }

    /// Checks the cluster's invariants, and returns the report.
    #[track_caller]
    pub(super) fn fsck(&self) -> Value {
        let report = self.cluster.run(["--user", "0", "fsck", "--json"]).ok();
        serde_json::from_slice(&report).expect("JSON")
    }
}

/// The plain URL of a namenode of the status.
pub(super) fn url_of(namenode: &Value) -> String {
    let address = namenode["hdfs_rpc_address"].as_str();
    format!("hdfs://{}", address.expect("an RPC address"))
}
