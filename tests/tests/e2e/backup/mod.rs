//! `dfs backup` with restic and tar (ADR 60). The cases are in Python.

use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;
use crate::tools::{Tools, python_variables, repository};

/// `restic` names a tool, and `case` is a Python function with its arguments.
fn run(restic: &str, case: &str) {
    let can_run = rustix::process::geteuid().is_root() && can_mount();
    let Some(tools) = Tools::with(&["python", restic, "rsync", "rclone"]).filter(|_| can_run)
    else {
        return;
    };
    let work = tempfile::tempdir().expect("a directory");
    // Mounts that a failed case leaves end with the namespace.
    let status = Command::new("unshare")
        .arg("--mount")
        .arg(tools.path("python"))
        .arg(repository("tests/tests/e2e/backup/cases.py"))
        .args(case.split(' '))
        .current_dir(work.path())
        .env_clear()
        .envs([
            ("PATH", "/usr/bin:/bin"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ])
        .envs(python_variables())
        .env("HOME", work.path())
        .env("DFS", binary())
        .env("RESTIC", tools.path(restic))
        .status();
    assert!(status.expect("run Python").success());
}

const DEBIAN: &str = "restic-debian";
const NEWEST: &str = "restic";

macro_rules! cases {
    ($restic:ident: $($name:ident)*) => {$(
        #[test]
        fn $name() {
            run($restic, stringify!($name));
        }
    )*};
}

cases! {
    DEBIAN:
    restic_restores_a_busy_tree_into_another_cluster
    tar_restores_a_busy_tree_into_another_cluster
    the_guide_works_as_written
    a_failed_run_records_no_success
    a_killed_run_takes_its_program_with_it
    a_backup_of_format_1_gets_the_ids_of_a_new_cluster
    a_doubtful_restore_publishes_nothing
    a_restore_names_what_is_wrong_and_publishes_the_rest
    no_name_or_size_blocks_a_backup
    the_root_comes_back_as_the_root
    a_silent_mount_makes_a_snapshot_of_its_files_incomplete
    verify_finds_each_kind_of_difference
    a_mirror_keeps_the_snapshot_that_a_backup_reads
    a_mounted_snapshot_has_the_live_inode_numbers
}

cases! {
    NEWEST:
    an_unchanged_tree_is_not_read_and_a_lost_chunk_makes_a_backup_partial
}

#[test]
fn the_newest_confirmed_backup_survives_failed_runs() {
    run(DEBIAN, "drill tar 8");
}

#[test]
fn damage_to_an_archive_is_named_or_harmless() {
    run(DEBIAN, "damage tar 12");
}

mod long {
    use super::{DEBIAN, NEWEST, run};

    #[test]
    fn the_newest_confirmed_backup_survives_100_runs_with_tar() {
        run(DEBIAN, "drill tar 100");
    }

    #[test]
    fn the_newest_confirmed_backup_survives_100_runs_with_restic() {
        run(DEBIAN, "drill restic 100");
    }

    #[test]
    fn each_of_200_damages_to_an_archive_is_named_or_harmless() {
        run(DEBIAN, "damage tar 200");
    }

    #[test]
    fn each_of_200_damages_to_a_repository_is_named_or_harmless() {
        run(DEBIAN, "damage restic 200");
    }

    #[test]
    fn no_name_or_size_blocks_a_backup_with_the_newest_restic() {
        run(NEWEST, "no_name_or_size_blocks_a_backup");
    }
}
