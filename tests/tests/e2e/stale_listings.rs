//! A command does not delete a file that changed after the command examined it.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use tempfile::tempdir;

use crate::program::{Cluster, binary};

#[test]
fn find_deletes_only_what_still_matches() {
    let work = tempdir().unwrap();
    let (cluster, dfs) = (Cluster::up(&work, &[]), binary());
    let run = |line: &str| {
        cluster.run(line.split(' ').map(|it| {
            if it == "dfs" {
                dfs.to_str().unwrap()
            } else {
                it
            }
        }))
    };
    run("mkdir /d").ok();
    for (change, left) in [
        ("put -f -", "/d/b\n"),
        ("touch", "/d/b\n"),
        ("chmod u+x", "/d/b\n"),
        ("rm", ""),
        ("touch -d 2021-01-01", ""),
    ] {
        run("touch -d 2020-01-01 /d/a /d/b").ok();
        run(&format!(
            "find /d -name a -exec dfs {change} /d/b ; -o -mtime +30 ! -perm -100 -delete"
        ))
        .ok();
        assert_eq!(run("find /d -name b").text(), left, "{change}");
    }
    run("find /d -name a -exec dfs put -f - {} ; -delete").fails(1, "has changed");
    let guarded = run("find /d/a -exec false ; -delete -o -print");
    assert_eq!(guarded.out, b"/d/a\n");
    run("test -e /d/a").ok();
    run("test -e /d/a").ok();
}

#[test]
fn a_file_that_is_replaced_during_a_prompt_stays() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    cluster.run(["touch", "/a", "/b"]).ok();
    for line in ["mv -i /a /b", "rm -i /b"] {
        let mut child = cluster
            .command(line.split(' '))
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut prompt = BufReader::new(child.stderr.take().unwrap());
        prompt.skip_until(b'?').unwrap();
        cluster.run_with(["put", "-f", "-", "/b"], b"new").ok();
        child.stdin.take().unwrap().write_all(b"y\n").unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(1), "{line}");
        assert_eq!(cluster.run(["cat", "/b"]).text(), "new");
        assert_eq!(cluster.run_with(line.split(' '), b"y\n").status, Some(0));
    }
}
