//! The table's decisions in the races between grants, recalls and lost replies.

use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::{SHARED_COOLDOWN, SHARED_LEASE};
use cairn_protocol::messages::caching::RecallsReply;
use cairn_protocol::messages::operation::{Share, Shared};
use tokio::time::advance;

use super::table::Table;

const SESSION: u64 = 5;

fn send(table: &mut Table) -> Share {
    table.next_share().unwrap().1
}

fn confirm(table: &mut Table, granted: &[u64], round: u64) {
    let granted = granted.to_vec();
    table.share_succeeded(SESSION, &Shared { granted, round }, 9);
}

fn recalls(directories: &[u64]) -> RecallsReply {
    RecallsReply {
        revoked: false,
        directories: directories.to_vec(),
    }
}

fn poll(table: &mut Table, reply: &RecallsReply) {
    let poll = table.next_poll().unwrap();
    table.note_recalls(&poll, reply);
}

fn holds(table: &mut Table, directory: u64) -> bool {
    table.held(InodeId(directory)).is_some()
}

/// Holds the directories 2 and 3 in round 1, under a fresh lease.
fn holding() -> Table {
    let mut table = Table::default();
    assert!(table.next_poll().is_none() && table.next_share().is_none());
    assert!(table.request(InodeId(2)) && table.request(InodeId(3)));
    let first = send(&mut table);
    assert!(first.give_back_all && first.take.is_empty());
    confirm(&mut table, &[], 1);
    assert_eq!(send(&mut table).take, [2, 3]);
    confirm(&mut table, &[2, 3], 1);
    assert!(!holds(&mut table, 2));
    poll(&mut table, &recalls(&[]));
    assert_eq!(table.held(InodeId(2)), Some((SESSION, 9)));
    table
}

#[tokio::test(start_paused = true)]
async fn the_lease_counts_from_when_the_poll_was_sent() {
    let mut table = holding();
    let slow = table.next_poll().unwrap();
    advance(SHARED_LEASE).await;
    table.note_recalls(&slow, &recalls(&[]));
    assert!(!holds(&mut table, 2));
    poll(&mut table, &recalls(&[]));
    assert!(holds(&mut table, 2));
}

#[tokio::test(start_paused = true)]
async fn a_recall_stops_renewals_until_the_return_is_confirmed() {
    let mut table = holding();
    advance(SHARED_LEASE / 2).await;
    poll(&mut table, &recalls(&[2]));
    assert!(!holds(&mut table, 2) && holds(&mut table, 3));
    assert!(table.next_poll().is_none());
    assert_eq!(send(&mut table).give_back, [2]);
    assert!(table.next_poll().is_none());
    advance(SHARED_LEASE / 2).await;
    confirm(&mut table, &[], 1);
    assert!(!holds(&mut table, 3));
    poll(&mut table, &recalls(&[]));
    assert!(holds(&mut table, 3) && !table.request(InodeId(2)));
    advance(SHARED_COOLDOWN).await;
    assert!(table.request(InodeId(2)));
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_its_recall_has_overtaken_is_returned_unused() {
    let mut table = holding();
    table.request(InodeId(4));
    send(&mut table);
    poll(&mut table, &recalls(&[4]));
    confirm(&mut table, &[4], 1);
    assert!(!holds(&mut table, 4));
    assert_eq!(send(&mut table).give_back, [4]);
}

#[tokio::test(start_paused = true)]
async fn a_new_round_voids_earlier_grants_and_a_refusal_is_not_repeated() {
    let mut table = holding();
    assert!(table.request(InodeId(4)) && table.request(InodeId(6)));
    send(&mut table);
    confirm(&mut table, &[4], 2);
    assert!(holds(&mut table, 4) && !holds(&mut table, 2));
    assert!(table.request(InodeId(2)) && !table.request(InodeId(6)));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_a_failed_return_and_idleness_each_return_everything() {
    let mut revoked = holding();
    poll(
        &mut revoked,
        &RecallsReply {
            revoked: true,
            ..recalls(&[])
        },
    );

    let mut after_failure = holding();
    poll(&mut after_failure, &recalls(&[2]));
    send(&mut after_failure);
    after_failure.share_failed();
    assert!(!holds(&mut revoked, 3) && !holds(&mut after_failure, 3));

    let mut idle = holding();
    advance(Duration::from_secs(600)).await;
    assert!(idle.next_poll().is_none());

    for mut table in [revoked, after_failure, idle] {
        assert!(send(&mut table).give_back_all);
        confirm(&mut table, &[], 2);
        assert!(table.next_poll().is_none() && table.next_share().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn the_oldest_directories_are_returned_beyond_the_limit() {
    let mut table = holding();
    for directory in 4..65_539 {
        assert!(table.request(InodeId(directory)));
    }
    let mut returned = Vec::new();
    while let Some((_, share)) = table.next_share() {
        returned.extend(share.give_back);
        confirm(&mut table, &share.take, 1);
    }
    assert_eq!(returned, [2]);
    assert!(!holds(&mut table, 2) && holds(&mut table, 3));
}

#[tokio::test(start_paused = true)]
async fn a_dormant_table_keeps_its_directories_but_needs_a_new_lease() {
    let mut table = holding();
    assert!(!table.resume());
    advance(Duration::from_secs(30)).await;
    assert!(table.is_dormant() && table.resume() && !table.is_dormant());
    assert!(!holds(&mut table, 2));
    assert_eq!(table.next_poll().unwrap().wait, Duration::ZERO);
    poll(&mut table, &recalls(&[]));
    assert!(holds(&mut table, 2));
}
