//! A snapshot that is being sent stays, and so does the log behind it: the library purges up to what a build answers.

use super::*;
use crate::consensus::snapshot::{BUILDS_POSTPONED_MAX, current};

/// Applies up to `index` and builds; tells the index of the snapshot that the library hears of.
async fn build_at(state: &Arc<State>, index: u64) -> u64 {
    fill(state, log_id(1, index));
    build(state).await.unwrap().meta.last_log_id.unwrap().index
}

#[tokio::test]
async fn a_snapshot_stays_until_its_last_send_ends() {
    let directory = tempfile::tempdir().unwrap();
    let state = Arc::new(open(Arc::new(RealDisk), directory.path()));
    build_at(&state, 5).await;
    let first = current(&state).await.unwrap().unwrap();
    let files = list_files(&first.snapshot.directory).unwrap();
    let second = current(&state).await.unwrap().unwrap();
    assert_eq!(build_at(&state, 6).await, 5);
    drop(second);
    assert_eq!(build_at(&state, 7).await, 5);
    assert_eq!(list_files(&first.snapshot.directory).unwrap(), files);
    drop(first);
    assert_eq!(build_at(&state, 8).await, 5, "the log is fetched now");
    assert_eq!(build_at(&state, 9).await, 9);
}

#[tokio::test]
async fn sends_that_never_succeed_postpone_only_so_many_builds() {
    let directory = tempfile::tempdir().unwrap();
    let state = Arc::new(open(Arc::new(RealDisk), directory.path()));
    build_at(&state, 5).await;
    let bound = 6 + BUILDS_POSTPONED_MAX;
    for index in 6..bound {
        let _retried = current(&state).await.unwrap();
        assert_eq!(build_at(&state, index).await, 5);
    }
    let _stuck = current(&state).await.unwrap();
    assert_eq!(build_at(&state, bound).await, bound);
    // The send of a checkpoint that is gone holds nothing; a new one does.
    assert_eq!(build_at(&state, bound + 1).await, bound + 1);
    let _next = current(&state).await.unwrap();
    assert_eq!(build_at(&state, bound + 2).await, bound + 1);
}

#[tokio::test]
async fn a_send_that_makes_progress_keeps_its_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let state = Arc::new(open(Arc::new(RealDisk), directory.path()));
    build_at(&state, 5).await;
    let sent = current(&state).await.unwrap().unwrap();
    let hold = sent.snapshot.hold.unwrap();
    for index in 6..8 + BUILDS_POSTPONED_MAX {
        hold.store(true, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(build_at(&state, index).await, 5);
    }
}
