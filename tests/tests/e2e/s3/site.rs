//! A cluster of `dfs up`, and the programs that use it with the variables that it printed.

use std::path::Path;
use std::process::Command;

use tempfile::{TempDir, tempdir};

use crate::program::{Cluster, binary, free_ports};
use crate::tools::{Tools, python_variables};

/// A program that runs for longer than this hangs.
const DEADLINE: &str = "500s";

pub(super) struct Site {
    pub(super) cluster: Cluster,
    tools: Tools,
    // Declared last, so that it is removed after the cluster has stopped.
    work: TempDir,
}

impl Site {
    /// Returns `None`, and reports the test as skipped, if one of the `needed` tools is missing.
    pub(super) fn up(arguments: &[&str], needed: &[&str]) -> Option<Self> {
        let tools = Tools::with(needed)?;
        let (work, port) = (tempdir().expect("a directory"), free_ports().to_string());
        let cluster = Cluster::up(&work, &[arguments, &["--s3", &port]].concat());
        Some(Self {
            cluster,
            tools,
            work,
        })
    }

    /// The working directory of the programs.
    pub(super) fn directory(&self) -> &Path {
        self.work.path()
    }

    /// Runs a scenario to its successful end, then checks the cluster's invariants.
    #[track_caller]
    pub(super) fn run(&self, program: &str, scenario: &str, variables: &[(&str, &Path)]) {
        let source = format!(
            "{}/tests/e2e/s3/python/{program}.py",
            env!("CARGO_MANIFEST_DIR")
        );
        let lines = self.cluster.said.lines();
        let exports = lines.filter_map(|line| line.trim().strip_prefix("export "));
        let exported = exports.flat_map(|line| line.split(' ').filter_map(|it| it.split_once('=')));
        let tools = self.tools.0.iter();
        // Without the machine's proxies and credentials, clients can only reach this cluster.
        let status = Command::new("timeout")
            .args(["--foreground", "--verbose", "--kill-after=10s", DEADLINE])
            .arg(self.tools.path("python"))
            .args([&source, scenario])
            .current_dir(self.directory())
            .env_clear()
            .envs([("PATH", "/usr/bin:/bin"), ("LANG", "C.UTF-8")])
            .envs([
                ("AWS_EC2_METADATA_DISABLED", "true"),
                ("AWS_REGION", "us-east-1"),
            ])
            .envs([
                ("HOME", self.directory()),
                ("CLUSTER", self.cluster.directory()),
            ])
            .envs(python_variables())
            .env("DFS", binary())
            .envs(exported)
            .envs(tools.map(|(name, path)| (name.to_uppercase(), path)))
            .envs(variables.iter().copied())
            .status();
        let status = status.expect("start Python");
        assert!(status.success(), "{program}.py {scenario}: {status}");
        let checked = self.cluster.run(["--user", "0", "fsck"]);
        assert_eq!(checked.status, Some(0), "{}", checked.out.escape_ascii());
    }
}
