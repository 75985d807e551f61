//! A mount outlives its process (ADR 36). Most cases are in `cases.py`, because they need SQLite,
//! memory maps and several processes.

use std::process::Command;
use std::time::Duration;

use cairn_fuse_mount::Holder;
use tokio_util::sync::CancellationToken;

use crate::mounted::{Mounted, can_mount, has};
use crate::program::{Cluster, binary, eventually};
use crate::tools::repository;

fn run(case: &str) {
    if !can_mount() || !has("python3") {
        return;
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/takeover/cases.py");
    let status = Command::new("python3")
        .args(["-B", script, &format!("Cases.test_{case}")])
        .env("DFS", binary())
        .env("PYTHONPATH", repository("tests/rig"))
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($($name:ident,)*) => {
        $(#[test]
        fn $name() {
            run(stringify!($name));
        })*
    };
}

cases! {
    repeated_takeovers_cause_no_error,
    the_successor_invalidates_what_the_kernel_has_cached,
    after_a_crash_old_descriptors_fail_and_bind_mounts_work,
    after_a_crash_no_lookup_leaves_an_old_map_writable,
    a_process_that_is_killed_during_an_invalidation_exits,
    a_restarted_holder_keeps_open_files_between_two_processes,
    without_its_holder_a_stopped_process_commits_and_does_not_unmount,
    a_process_that_is_killed_during_the_write_back_of_a_map_exits,
    the_unit_reloads_and_recovers,
    a_recovery_completes_pending_changes_and_distrusts_cached_names,
    the_mount_continues_if_its_successor_fails,
    with_the_cluster_down_the_old_process_stays,
    another_user_cannot_take_over,
    on_a_secured_cluster_open_files_keep_their_access,
    a_write_back_error_is_reported_after_a_takeover,
}

#[test]
fn the_holder_reports_only_crashes_and_disconnects_an_abandoned_mount() {
    if !can_mount() {
        return;
    }
    let work = tempfile::tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]).with_short_sessions();
    let socket = work.path().join("holder");
    let flags = ["--takeover", "--holder", socket.to_str().unwrap()];
    let mount = || Mounted::on(&cluster, work.path().join("mnt"), &flags);
    let first = mount();
    let holder = Holder::bind(&socket)
        .unwrap()
        .with_timeout(Duration::from_secs(1));
    let monitor = holder.monitor();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(holder.run(CancellationToken::new()));
    eventually("the mount finds the holder", || monitor.status().is_served);

    let mut second = mount();
    let state = format!("/proc/{}/stat", first.pid());
    eventually("the first process exits", || {
        std::fs::read_to_string(&state).unwrap().contains(") Z ")
    });
    assert!(monitor.status().is_served && monitor.status().crashed_at.is_none());

    second.kill();
    eventually("the crash is reported", || {
        !monitor.status().is_served && monitor.status().crashed_at.is_some()
    });
    eventually("the mount is disconnected", || {
        rustix::fs::statfs(second.path()).err() == Some(rustix::io::Errno::NOTCONN)
    });
    let _third = mount();
    eventually("a new mount is held", || monitor.status().is_served);
}
