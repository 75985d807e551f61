//! The console in a real browser, and `/api/v1` under a machine that tries what people do not.
//!
//! `make test-tools` installs browser and tools. `CAIRN_SCREENSHOTS=docs/console` makes the pictures of the documentation anew.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::program::{Cluster, Running, eventually, finish, free_ports, signal};
use crate::tools::Tools;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A cluster with HTTP.
struct Served {
    cluster: Cluster,
    base: String,
    // Removed after the cluster has stopped.
    work: TempDir,
}

impl Served {
    /// Three namenodes and three datanodes.
    fn up() -> Self {
        Self::with(&["--processes", "--namenodes", "3", "--datanodes", "3"])
    }

    fn with(flags: &[&str]) -> Self {
        let work = tempfile::tempdir().expect("a directory");
        let port = free_ports().to_string();
        let cluster = Cluster::up(&work, &[flags, &["--http", &port]].concat());
        let is_secured = flags.contains(&"--secure");
        let scheme = if is_secured { "https" } else { "http" };
        let served = Self {
            cluster,
            base: format!("{scheme}://127.0.0.1:{port}"),
            work,
        };
        eventually("the gateway is ready", || served.get("/readyz").0);
        served
    }

    /// Whether a request succeeds, and what it says.
    fn get(&self, path: &str) -> (bool, Vec<u8>) {
        let url = format!("{}{path}", self.base);
        let done = finish(Command::new("curl").args(["-skf", &url]), b"");
        (done.status == Some(0), done.out)
    }
}

/// The names in a document, with those around them.
fn names(document: &Value, around: &str, found: &mut BTreeSet<String>) {
    match document {
        Value::Object(all) => all.iter().for_each(|(name, value)| {
            let name = format!("{around}.{name}");
            names(value, &name, found);
            found.insert(name);
        }),
        Value::Array(all) => all.iter().for_each(|value| names(value, around, found)),
        _ => {}
    }
}

#[test]
fn status_over_http_says_what_the_command_says() {
    let served = Served::up();
    let all = |document: &Value| {
        let mut found = BTreeSet::new();
        names(document, "", &mut found);
        found
    };
    // What a gateway says of the cluster is up to a second old.
    eventually("both say the same", || {
        let (ok, text) = served.get("/api/v1/status");
        assert!(ok);
        let here = serde_json::from_slice(&text).expect("JSON");
        all(&here) == all(&served.cluster.status())
    });
    // And so do those who watch over it, also when something is wrong.
    served.cluster.run_with(["put", "-", "/file"], b"x").ok();
    let agree = || {
        let [here, metrics] = ["/api/v1/status", "/metrics"].map(|path| served.get(path).1);
        let here: Value = serde_json::from_slice(&here).expect("JSON");
        let there = served.cluster.status();
        let metrics = String::from_utf8(metrics).expect("text");
        let metric = |name: &str| {
            let name = format!("dfs_namenode_cluster_{name} ");
            let value = metrics.lines().find_map(|line| line.strip_prefix(&name));
            value.map(|value| value.parse::<u64>().expect("a number"))
        };
        let counts = &there["counts"];
        let told = [
            "files",
            "chunks",
            "chunks_under_replicated",
            "chunks_unavailable",
        ];
        let datanodes = there["datanodes"].as_array().expect("a list").iter();
        let dead = datanodes.filter(|one| one["alive"] == false).count() as u64;
        let same = here["counts"] == *counts
            && told
                .iter()
                .all(|name| metric(name) == counts[*name].as_u64())
            && metric("datanodes_dead") == Some(dead)
            && metric("level") == here["level"].as_u64();
        (same, dead)
    };
    eventually("all is well for all three", || agree() == (true, 0));
    served.cluster.kill("datanode-2");
    eventually("all three miss a datanode", || agree() == (true, 1));
}

#[test]
fn the_console_is_used_in_a_browser() {
    drive(Served::up, "drive");
}

#[test]
fn a_person_finds_uploads_and_restores_files_in_a_browser() {
    drive(Served::up, "daily");
}

#[test]
fn a_person_signs_in_and_out_of_a_secured_console() {
    drive(|| Served::with(&["--secure", "--datanodes=1"]), "secured");
}

/// Runs a driver of `console/` to its successful end.
fn drive(up: fn() -> Served, driver: &str) {
    let Some(tools) = Tools::with(&["playwright", "chromium"]) else {
        return;
    };
    let (modules, chromium) = (tools.path("playwright"), tools.path("chromium"));
    let served = up();
    let screenshots = std::env::var_os("CAIRN_SCREENSHOTS").map(|path| root().join(path));
    let dfs = served.cluster.command(["status"]);
    let variables = dfs.get_envs();
    let variables = variables.filter_map(|(name, value)| Some((name.to_str()?, value?.to_str()?)));
    let settings = json!({
        "base": served.base,
        "chromium": chromium,
        "modules": modules,
        "work": served.work.path(),
        "dfs": dfs.get_program().to_str(),
        "environment": BTreeMap::from_iter(variables),
        "screenshots": screenshots,
    });
    let script = root().join(format!("tests/tests/e2e/console/{driver}.mjs"));
    let errors = served.work.path().join("drive.err");
    let mut driver = Command::new("node")
        .arg(script)
        .arg(settings.to_string())
        // Chromium finds no file with a name beyond ASCII in the C locale.
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(fs::File::create(&errors).expect("a file"))
        .spawn()
        .expect("start node");
    let mut done = driver.stdin.take().expect("a pipe");
    let asked = BufReader::new(driver.stdout.take().expect("a pipe"));
    let mut revived = None;
    let gateway = || served.cluster.process("namenode-1").expect("it runs");
    for line in asked.lines().map_while(Result::ok) {
        match line.as_str() {
            "freeze" => signal("STOP", gateway()),
            "thaw" => signal("CONT", gateway()),
            "kill the gateway" => served.cluster.kill("namenode-1"),
            "kill" => served.cluster.kill("datanode-2"),
            "revive" => revived = Some(Running::start(&mut served.cluster.role("datanode-2"))),
            other => panic!("the driver says {other}"),
        }
        writeln!(done, "done").expect("the driver listens");
    }
    let status = driver.wait().expect("it ends");
    let wrong = fs::read_to_string(errors).expect("what it says");
    assert!(status.success(), "{wrong}");
    drop(revived);
}

mod long {
    use super::{Command, Served, Tools, drive, finish};

    #[test]
    fn one_name_is_found_among_a_million() {
        drive(|| Served::with(&["--datanodes=1"]), "million");
    }

    #[test]
    fn no_answer_of_the_api_is_a_surprise() {
        let Some(tools) = Tools::with(&["schemathesis"]) else {
            return;
        };
        let program = tools.path("schemathesis");
        let served = Served::up();
        // What the examples of the description speak of.
        for path in ["/a", "/f", "/log", "/counter"] {
            served.cluster.run_with(["put", "-", path], b"content").ok();
        }
        // It asks as nobody, and is to reach more than refusals.
        served.cluster.run(["chmod", "-R", "a+rwX", "/"]).ok();
        // An open cluster has no tokens, and says so with 501.
        let settings = "[[operations]]\ninclude-path-regex = '^/api/v1/tokens'\n\
                        checks.not_a_server_error.expected-statuses = ['2xx', '4xx', '501']\n";
        std::fs::write(served.work.path().join("schemathesis.toml"), settings).unwrap();
        let checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";
        let mut command = Command::new(program);
        command
            .current_dir(served.work.path())
            .arg("run")
            .arg(format!("{}/api/v1/openapi.json", served.base))
            .args(["--checks", checks, "--phases", "examples,coverage,fuzzing"])
            // Streams without an end.
            .args([
                "--exclude-path",
                "/api/v1/changes",
                "--exclude-path",
                "/api/v1/events",
            ])
            .args([
                "--max-examples",
                "15",
                "--seed",
                "7",
                "--request-timeout",
                "60",
            ])
            .args(["--no-color", "--generation-database", "none"]);
        let done = finish(&mut command, b"");
        let said = String::from_utf8_lossy(&done.out);
        assert_eq!(done.status, Some(0), "{said}\n{}", done.err);
    }
}
