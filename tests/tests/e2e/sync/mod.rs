//! `dfs sync` and `dfs mirror` (ADR 38). The cases are in Python.

use std::process::Command;

use crate::mounted::{can_mount, has};
use crate::program::binary;
use crate::tools::{repository, requires, succeeds};

const UNSHARE: [&str; 6] = [
    "unshare",
    "--mount",
    "--net",
    "--pid",
    "--kill-child",
    "--mount-proc",
];

#[derive(PartialEq)]
enum Needs {
    Nothing,
    /// The case acts as another user, or fills a small file system.
    Root,
    /// The case tests a mount, or changes files in ways that no command offers.
    Mount,
    Rsync,
    /// A disk that ignores case.
    ExFat,
}

fn can_isolate() -> bool {
    let mut probe = Command::new("env");
    probe.args(UNSHARE).args(["ip", "link", "set", "lo", "up"]);
    succeeds(&mut probe)
}

fn run(class: &str, case: &str, needs: Needs) {
    if (needs == Needs::Mount && !can_mount()) || !["python3", "cc", "curl"].into_iter().all(has) {
        return;
    }
    let tools: &[_] = match needs {
        Needs::Rsync => &["rsync"],
        Needs::ExFat => &["mkfs.exfat", "mount.exfat-fuse"],
        _ => &[],
    };
    if !tools.iter().all(|it| has(it)) {
        return;
    }
    let is_isolated = can_isolate();
    if !matches!(needs, Needs::Nothing | Needs::Rsync)
        && !requires(is_isolated, "root, namespaces and ip")
    {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let status = Command::new("env")
        .args(if is_isolated { &UNSHARE[..] } else { &[] })
        .args(["python3", "-B", "-W", "ignore", "-m", "unittest"])
        .arg(format!("{class}.test_{case}"))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/sync"))
        .env("DFS", binary())
        .env("PYTHONPATH", repository("tests/rig"))
        .env("WORK", work.path())
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($class:literal, $needs:ident: $($name:ident,)*) => {
        $(#[test]
        fn $name() {
            run($class, stringify!($name), Needs::$needs);
        })*
    };
}

cases! {
    "sync_cases.Sync", Nothing:
    everything_is_kept_in_each_direction,
    only_an_existing_private_target_is_said_to_be_opened,
    every_kind_of_change_is_found,
    times_before_1970_match_at_the_coarser_precision,
    hdfs_is_dialled_as_written,
    kinds_replace_each_other_and_no_link_is_followed,
    excluded_names_survive_inside_a_deleted_directory,
    an_exclusion_with_the_path_of_a_tree_is_refused,
    a_file_is_not_copied_to_a_name_that_ends_in_a_slash,
    hard_links_are_split_joined_and_moved,
    a_token_goes_only_to_its_own_cluster,
    names_without_accounts_are_mapped_by_name,
    a_file_that_grows_meanwhile_keeps_its_old_copy,
    a_killed_run_leaves_whole_files_and_the_next_one_resumes,
    a_large_file_continues_where_it_stopped,
    a_copy_of_one_file_removes_only_its_own_leftovers,
}

cases! {
    "sync_cases.Sync", Root:
    a_missing_empty_or_unreadable_source_deletes_nothing,
    a_user_updates_read_only_directories_below_a_default_acl,
    a_full_local_target_keeps_its_old_files,
}

cases! {
    "sync_cases.Sync", Mount:
    overlapping_trees_are_refused_by_identity,
}

cases! {
    "policy_cases.Policies", Nothing:
    each_command_keeps_and_replaces_what_its_policy_says,
    no_command_opens_a_directory_that_keeps_another_file,
    sync_replaces_a_file_only_if_no_reader_is_added,
    put_follows_links_as_asked_and_reads_a_file_to_its_end,
}

cases! {
    "rsync_cases.Rsync", Rsync:
    patterns_copy_and_protect_what_they_do_in_rsync,
}

cases! {
    "rsync_cases.Rsync", Nothing:
    a_list_is_read_rightly_or_refused,
    a_terminal_is_asked_before_most_is_deleted,
}

cases! {
    "rsync_cases.Rsync", Root:
    one_file_system_neither_copies_nor_deletes_a_mount,
}

cases! {
    "identity_cases.Identity", Mount:
    trees_overlap_through_bind_mounts_and_other_interfaces,
    names_of_a_table_pass_through_a_disk,
}

cases! {
    "identity_cases.Identity", ExFat:
    a_disk_that_ignores_case_loses_no_file,
}

cases! {
    "identity_cases.Identity", Nothing:
    what_changes_after_the_listing_is_copied_and_not_deleted,
}

cases! {
    "identity_cases.Identity", Root:
    a_refused_attribute_stops_neither_a_copy_nor_a_deletion,
}

cases! {
    "mirror_cases.Mirror", Nothing:
    s3_cannot_change_a_mirrored_bucket,
    the_target_keeps_its_own_settings,
    a_failback_stops_at_diverged_files_and_keeps_them,
    a_failback_without_a_base_leaves_no_stale_snapshot_to_promote,
    a_recovered_source_does_not_overwrite_the_newer_target,
    a_recovered_target_catches_up,
    the_lag_is_in_status_metrics_and_the_console,
    a_repeating_run_survives_an_outage_and_yields_to_a_promotion,
    a_promotion_succeeds_whenever_a_round_overtakes_it,
    wrong_pairs_are_refused_and_a_removed_mirror_leaves_its_files,
}

cases! {
    "mirror_cases.Mirror", Root:
    a_full_target_keeps_its_snapshot_and_piles_nothing_up,
}

cases! {
    "mirror_cases.Mirror", Mount:
    only_changed_ranges_are_sent,
    a_renamed_file_with_other_changes_is_compared,
    hard_links_follow_outside_writes_and_moves,
    the_fence_refuses_every_other_writer,
    a_planned_switch_loses_nothing,
    a_silent_mount_stops_a_demotion,
    a_mount_that_cannot_store_an_open_file_stops_a_demotion,
    a_restored_source_has_not_diverged,
    erasure_coding_between_or_during_rounds_changes_nothing,
    a_deleted_base_costs_a_comparison,
}

cases! {
    "lost_cases.Lost", Nothing:
    a_round_copies_lost_files_again,
    a_round_copies_a_lost_stripe_again,
    a_planned_switch_stops_at_lost_files,
    the_way_back_keeps_the_good_copy_of_a_lost_file,
    a_source_stays_if_its_copy_has_damage_that_no_reader_has_met,
    sync_and_put_copy_a_users_lost_files_again,
}

cases! {
    "move_cases.Moves", Nothing:
    directories_keep_their_inodes_through_any_moves,
    settings_follow_a_rename_and_its_rollback,
    a_round_succeeds_if_its_result_fits_the_quotas,
    a_moved_side_ends_the_rounds_and_shows_its_new_path,
}

cases! {
    "move_cases.Moves", Mount:
    only_mounts_that_used_the_directory_stop_a_demotion,
}

cases! {
    "bucket_cases.Buckets", Nothing:
    a_bucket_looks_the_same_after_a_switch,
    rules_that_a_rename_has_ended_are_not_carried,
}

cases! {
    "drill.Drill", Mount:
    the_source_is_destroyed_in_mid_round,
}

mod long {
    use super::{Needs, run};

    cases! {
        "model.Model", Mount:
        a_kill_at_each_step,
        a_promotion_in_mid_round_and_the_way_back,
        two_runs_at_once,
    }
}
