//! `cairn:/PATH` and `cairn://NAME/PATH` in the commands that work on one cluster.

use std::fs;

use tempfile::tempdir;

use crate::program::{Cluster, finish};

#[test]
fn a_command_works_on_the_one_cluster_that_its_paths_name() {
    let (work, east_work) = (tempdir().unwrap(), tempdir().unwrap());
    // With the first one's TLS settings, no command could reach the second.
    let (configured, east) = (
        Cluster::up(&work, &["--secure"]),
        Cluster::up(&east_work, &[]),
    );
    let clusters = work.path().join("cairn/clusters");
    fs::create_dir_all(&clusters).unwrap();
    let namenodes = Vec::from_iter(east.address.split(','));
    fs::write(
        clusters.join("east.toml"),
        format!("namenodes = {namenodes:?}"),
    )
    .unwrap();
    let run = |line: &str| {
        finish(
            configured
                .command(line.split(' '))
                .env("XDG_CONFIG_HOME", work.path()),
            b"",
        )
    };
    for line in [
        "touch cairn:/here",
        "put - cairn://east/f",
        "mkdir -p cairn://east/a/b",
        "rmdir -p cairn://east/a/b",
        "ln -s /f cairn://east/link",
        "setfattr -n user.a -v cairn://east/f /here",
        "--cluster cairn://east status",
        "--cluster cairn://east/ cp /f cairn://east/g",
    ] {
        run(line).ok();
    }
    for (line, status) in [
        ("rm cairn://east/f /here", 2),
        ("mv cairn:/here cairn://east/f", 2),
        ("cp cairn://east/f cairn://west/h", 2),
        ("touch -r /f cairn://east/h", 1),
        ("find / -newer cairn://east/f", 1),
        ("ln -s cairn://east/f /link", 1),
    ] {
        run(line).fails(status, "the same cluster");
    }
    run("rm -rf cairn://east").fails(1, "no path");
    run("ls cairn://west/").fails(1, "no cluster is named");
    run("--cluster cairn://east --token-file t status").fails(2, "not from options");
    assert_eq!(
        run("find cairn://east/ -path cairn://east/f* -print -exec echo {} ;").text(),
        "cairn://east/f\n".repeat(2)
    );
    assert_eq!(run("find / ! -type d").text(), "/here\n");
    assert_eq!(
        east.run(["find", "/", "!", "-type", "d"]).text(),
        "/f\n/g\n/link\n"
    );
}
