//! The manual against the real program: the library's examples and the metrics reference.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::tempdir;

use super::program::{Cluster, dfs, eventually, finish, free_ports};
use super::readme::recipes;

#[test]
fn the_examples_of_the_library_print_what_the_guide_shows() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let examples = Path::new(dfs(work.path()).get_program()).with_file_name("examples");
    let recipes = recipes("docs/guide/library.md", Some("Examples"));
    assert_eq!(recipes.len(), 3, "{recipes:?}");
    for (command, expected) in recipes {
        let call = command.strip_prefix("cargo run -q -p cairn-client --example ");
        let (name, directory) = call.unwrap().split_once(" -- ").unwrap();
        let mut example = Command::new(examples.join(name));
        example
            .arg(directory)
            .env("CAIRN_CLUSTER", &cluster.address);
        let output = finish(&mut example, b"").text();
        assert_eq!(output.lines().collect::<Vec<_>>(), expected, "{command}");
    }
}

#[test]
fn every_metric_of_a_running_cluster_is_in_the_reference() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/metrics.md");
    let reference = fs::read_to_string(path).unwrap();
    let work = tempdir().unwrap();
    let port = free_ports();
    let cluster = Cluster::up(&work, &["--processes", "--http", &port.to_string()]);
    cluster.run_with(["put", "-", "/file"], b"data").ok();
    let namenode = format!("http://127.0.0.1:{port}");
    // A datanode's HTTP port is chosen by the kernel, and a read is redirected to it.
    let read = format!("{namenode}/webhdfs/v1/file?op=OPEN&user.name=root");
    let mut redirect = String::new();
    eventually("a read is redirected", || {
        let curl = ["-s", "-o", "/dev/null", "-w", "%{redirect_url}", &read];
        redirect = String::from_utf8(finish(Command::new("curl").args(curl), b"").out).unwrap();
        !redirect.is_empty()
    });
    let datanode = redirect.split("/webhdfs").next().unwrap();
    for (role, base) in [("namenode", namenode.as_str()), ("datanode", datanode)] {
        let url = format!("{base}/metrics");
        let text = finish(Command::new("curl").args(["-sf", &url]), b"").text();
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let types: Vec<(&str, &str)> = types.filter_map(|line| line.split_once(' ')).collect();
        assert!(types.len() > 10, "{text}");
        for (name, kind) in types {
            assert!(name.starts_with(&format!("dfs_{role}_")), "{name}");
            let suffix = if kind == "counter" { "_total" } else { "" };
            let row = format!("| `{name}{suffix}` | {kind} |");
            let shared = row.replacen(role, "ROLE", 1);
            assert!(
                reference.contains(&row) || reference.contains(&shared),
                "no {row}"
            );
        }
    }
}
