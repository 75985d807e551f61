//! Commands that work on many paths share log entries, and do what a local disk does.

use tempfile::tempdir;

use crate::mounted::shell;
use crate::program::{Cluster, eventually};

#[test]
fn the_changes_of_one_command_share_log_entries_and_are_reported_in_order() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let last_entry = || cluster.status()["applied_index"].as_u64().unwrap();
    let names = || (100..400).map(|number| format!("/a/{number}"));
    let lines = |line: fn(String) -> String| String::from_iter(names().map(line));
    let moved = lines(|it| format!("{it} -> /b{}\n", &it[2..]));
    for (words, printed) in [
        (&["touch", "/a/*"][..], String::new()),
        (&["mv", "-v", "/a/*", "/b"], moved),
        (&["rm", "-v", "/a/*"], lines(|it| format!("removed {it}\n"))),
        (
            &["find", "/a", "-type", "f", "-print", "-delete"],
            lines(|it| it + "\n"),
        ),
    ] {
        eventually("300 paths take at most 75 log entries", || {
            cluster.run(["mkdir", "-p", "/a", "/b"]).ok();
            let touch = std::iter::once("touch".to_owned());
            cluster.run(touch.chain(names())).ok();
            let before = last_entry();
            assert_eq!(cluster.run(words).text(), printed);
            last_entry() - before <= 75
        });
    }
    assert_eq!(cluster.run(["ls", "/a"]).text(), "");
    assert_eq!(cluster.run(["ls", "/b"]).text().lines().count(), 300);
    cluster
        .run(["rm", "-r", "/b/10*", "/b/100", "/b"])
        .fails(1, "/b/100");
    cluster.run(["stat", "/b"]).fails(1, "No such file");
}

#[test]
fn a_search_that_lists_ahead_finds_and_deletes_what_gnu_find_does() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    // A slash sorts between these names' second bytes.
    let fill = "mkdir -p t/{a,a-,a0}/{1..40}/x; \
        touch t/{a,a-,a0}/{1..40}/{f,x/g} t/a/{1..1100}.h; ln t/a/1/{f,e}";
    shell(work.path(), fill);
    let local = work.path().join("t");
    cluster.run(["put", local.to_str().unwrap(), "/t"]).ok();
    for search in [
        "",
        "-maxdepth 2",
        "-name x -prune -o -print",
        "( -name g -o -type d -empty ) -print -delete",
        "",
        "-mindepth 1 -print -delete",
        "",
    ] {
        let words = ["find", "/t"].into_iter().chain(search.split_whitespace());
        let found = cluster.run(words).text();
        let quoted = search.replace('(', "\\(").replace(')', "\\)");
        let expected = shell(work.path(), &format!("find t {quoted}"));
        let mut expected = Vec::from_iter(expected.lines().map(|it| format!("/{it}")));
        let mut found = Vec::from_iter(found.lines());
        assert!(search.contains("-delete") || found.is_sorted_by_key(|it| it.replace('/', "\0")));
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected, "{search}");
    }
}
