//! `dfs backup` with restic and tar (ADR 60). The cases are in Python.

use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;
use crate::tools::{Tools, python_variables, repository};

fn run(case: &str) {
    let can_run = rustix::process::geteuid().is_root() && can_mount();
    let Some(tools) = Tools::with(&["python", "restic", "rsync"]).filter(|_| can_run) else {
        return;
    };
    let work = tempfile::tempdir().expect("a directory");
    // Mounts that a failed case leaves end with the namespace.
    let status = Command::new("unshare")
        .arg("--mount")
        .arg(tools.path("python"))
        .arg(repository("tests/tests/e2e/backup/cases.py"))
        .arg(case)
        .current_dir(work.path())
        .env_clear()
        .envs([
            ("PATH", "/usr/bin:/bin"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ])
        .envs(python_variables())
        .env("HOME", work.path())
        .env("DFS", binary())
        .env("RESTIC", tools.path("restic"))
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name));
        }
    )*};
}

cases! {
    restic_restores_a_busy_tree_into_another_cluster
    tar_restores_a_busy_tree_into_another_cluster
    an_unchanged_tree_is_not_read_and_a_lost_chunk_fails_the_run
    a_run_that_has_not_read_its_snapshot_records_no_success
    a_doubtful_restore_publishes_nothing
    verify_finds_each_kind_of_difference
    a_mirror_keeps_the_snapshot_that_a_backup_reads
    a_mounted_snapshot_has_the_live_inode_numbers
}
