//! A closed file outlives its mount (ADR 41). Each test is a Python script in a network namespace
//! of its own, whose loopback device it takes down to cut the network.

use std::process::Command;

use crate::mounted::{can_mount, has};
use crate::program::binary;
use crate::tools::{Tools, repository};

fn run(script: &str, test: &str) {
    if !can_mount() || !["python3", "ip", "git", "rsync"].into_iter().all(has) {
        return;
    }
    let Some(tools) = Tools::with(&["filelock", "mkfs.ext4"]) else {
        return;
    };
    let modules = ["tests/rig", "tests/tests/e2e/takeover"].map(repository);
    let status = Command::new("unshare")
        .args(["--net", "python3", "-B"])
        .arg(repository("tests/tests/e2e/journal").join(script))
        .arg(format!("Cases.test_{test}"))
        .env("DFS", binary())
        .env("FILELOCK", tools.path("filelock"))
        .env(
            "PYTHONPATH",
            std::env::join_paths(modules).expect("no colon"),
        )
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($script:literal: $($name:ident,)*) => {
        $(#[test]
        fn $name() {
            run($script, stringify!($name));
        })*
    };
}

cases! { "cases.py":
    a_container_stores_each_file_with_one_commit,
    a_stop_during_an_outage_loses_nothing,
    a_replay_finishes_the_closed_files_and_abandons_an_open_one,
    the_unmount_of_a_dead_mount_names_its_journal,
    a_shell_that_ignores_close_gets_no_marker_and_loses_no_append,
    a_replay_meets_a_full_quota_and_a_mirror,
    a_recovery_without_its_journal_fails_directories_and_no_file,
    a_recovery_keeps_each_lock_until_its_file_is_closed,
    a_full_journal_disk_makes_each_close_commit,
    a_full_cluster_lets_a_removal_pass_the_journal,
    a_journal_outlasts_revoked_delegations_on_a_full_cluster,
    a_takeover_and_a_recovery_inherit_options,
    a_logout_has_the_mount_flush_first,
    a_call_that_the_cluster_would_refuse_fails_at_once,
    a_loss_fails_its_own_users_marker_and_rename,
    the_log_names_a_closed_file_that_has_lost_its_data,
    a_replaced_directory_has_no_links,
}

cases! { "disks.py":
    a_clone_of_the_journal_leaves_the_original_alone,
    a_hanging_journal_blocks_neither_reads_nor_writes,
    a_read_only_journal_is_replayed_once,
    a_lost_journal_is_reported,
    a_journal_that_a_cleaner_took_from_its_store_is_reported,
    a_replayed_journal_is_not_reported_as_lost,
    a_rewrite_that_dies_with_its_mount_empties_nothing,
    a_replay_ends_if_a_rewrite_lies_inside_a_refused_removal,
}

cases! { "races.py":
    races_with_a_journal,
    races_without_a_journal,
    a_name_that_came_from_a_rename_is_invalidated,
    every_call_works_in_a_directory_that_has_just_moved,
    an_open_succeeds_while_its_own_mount_keeps_replacing_the_file,
    filelock_takes_a_hundred_contended_locks,
}

cases! { "stale_caches.py":
    a_failed_direct_write_keeps_what_others_wrote,
    a_follower_reads_no_zeros_while_the_mode_changes,
    an_append_by_fcntl_is_not_read_at_the_cached_end,
    a_rename_that_another_mount_has_made_fails,
    a_new_name_leads_to_the_same_inode_at_once,
    an_open_finds_a_name_that_the_replaced_directory_lacks,
    a_change_by_path_spares_a_replaced_file_with_another_name,
    a_new_file_keeps_the_time_zero,
}

cases! { "drill.py":
    twelve_faults_with_a_journal,
    six_faults_without_a_journal,
    the_drill_fails_without_the_replay,
}

cases! { "lost_locks.py":
    a_lost_lock_stops_every_change_with_a_journal,
    a_lost_lock_stops_the_children_that_inherited_it,
    an_evicted_lock_holder_stays_stopped_across_takeovers,
    a_lock_that_ends_between_a_crash_and_the_recovery_stops_its_program,
    a_new_mount_after_a_crash_stops_the_programs_that_held_locks,
    a_late_write_conflicts_only_with_what_its_mount_has_not_seen,
}

mod long {
    use super::run;

    cases! { "stale_caches.py":
        a_file_of_more_extents_than_a_commit_replaces_is_overwritten,
    }

    cases! { "races.py":
        races_with_wsync,
        filelock_takes_a_thousand_contended_locks,
    }

    cases! { "drill.py":
        two_hundred_faults,
    }

    cases! { "lost_locks.py":
        a_lost_lock_stops_every_change_with_wsync,
        a_lost_lock_stops_every_change_without_a_journal,
    }

    cases! { "lock_drill.py":
        transactions_survive_two_hundred_faults,
    }
}
