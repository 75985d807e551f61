//! Tests the TTLs and the invalidations without a kernel.

use cairn_protocol::ids::InodeId;
use std::time::Duration;

use cairn_protocol::messages::common::{Attributes, InodeKind};

use super::{CacheTracker, Key, SETTLING};
use crate::coherence::recent::RECENT_MAX;

const ENTRIES_MAX: usize = 1024;
const KEEP: Duration = Duration::from_secs(100);
const SHORT: Duration = Duration::from_millis(1);

fn keys(tracker: Vec<(Key, tokio::time::Instant)>) -> Vec<Key> {
    tracker.into_iter().map(|(key, _)| key).collect()
}

fn directory(inode: InodeId) -> Attributes {
    Attributes {
        inode: inode.0,
        kind: InodeKind::Directory as i32,
        ..Attributes::default()
    }
}

#[test]
fn a_listing_survives_an_own_change_unless_another_came_in_between() {
    let (tracker, parent) = (CacheTracker::new(KEEP, ENTRIES_MAX), InodeId(1));
    tracker.subscribed(7);
    for is_raced in [false, true] {
        let seq = tracker.seq();
        if is_raced {
            tracker.note(&[Key::attributes(parent), Key::name(parent, b"a")]);
        }
        tracker
            .listings()
            .insert(parent, b"", &Default::default(), |_| true);
        tracker.end_name_change(parent, None, None, (seq, &[(parent, b"a", None)]));
        assert_eq!(tracker.listings().is_complete(parent), !is_raced);
    }
}

#[test]
fn nothing_is_kept_while_nothing_is_heard() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    let before = tracker.seq();
    assert_eq!(
        tracker.guard(before).attributes(InodeId(1), 1),
        Duration::ZERO
    );
    tracker.subscribed(7);
    // This request was made while changes could be missed.
    assert_eq!(
        tracker.guard(before).attributes(InodeId(1), 1),
        Duration::ZERO
    );
    let seq = tracker.seq();
    assert_eq!(tracker.guard(seq).attributes(InodeId(1), 1), KEEP);
    assert_eq!(tracker.guard(seq).name(InodeId(1), b"a"), KEEP);
    assert_eq!(
        tracker.lose(),
        [Key::attributes(InodeId(1)), Key::name(InodeId(1), b"a")]
    );
    assert_eq!(
        tracker.guard(tracker.seq()).attributes(InodeId(1), 1),
        Duration::ZERO
    );
    assert!(tracker.lose().is_empty());
}

#[test]
fn an_answer_that_a_change_has_overtaken_is_not_kept() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let early = tracker.seq();
    assert!(
        tracker
            .note(&[Key::name(InodeId(1), b"a"), Key::attributes(InodeId(1))])
            .is_empty()
    );
    let late = tracker.seq();
    assert_eq!(tracker.guard(early).name(InodeId(1), b"a"), Duration::ZERO);
    assert_eq!(
        tracker.guard(early).attributes(InodeId(1), 1),
        Duration::ZERO
    );
    assert_eq!(tracker.guard(early).name(InodeId(1), b"b"), KEEP);
    assert_eq!(tracker.guard(late).name(InodeId(1), b"a"), KEEP);
}

#[test]
fn a_change_invalidates_only_what_the_kernel_has_cached() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let answer = tracker.guard(tracker.seq());
    answer.name(InodeId(5), b"b");
    answer.name(InodeId(5), b"a");
    answer.attributes(InodeId(5), 1);
    answer.attributes(InodeId(6), 1);
    assert!(!answer.pages(InodeId(6)));
    drop(answer);
    let changes = [
        Key::name(InodeId(5), b"a"),
        Key::name(InodeId(5), b"c"),
        Key::attributes(InodeId(6)),
        Key::pages(InodeId(5)),
    ];
    let cached_before = [Key::name(InodeId(5), b"a"), Key::attributes(InodeId(6))];
    assert_eq!(keys(tracker.note(&changes)), cached_before);
    // Pages may be read again at any time.
    assert_eq!(keys(tracker.note(&changes)).len(), 2);
    assert_eq!(
        tracker.names_in(InodeId(5)),
        [Key::name(InodeId(5), b"a"), Key::name(InodeId(5), b"b")]
    );
    assert!(tracker.names_in(InodeId(6)).is_empty());
}

#[test]
fn any_name_of_a_directory_may_have_changed() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let early = tracker.seq();
    tracker.note(&[Key::any_name(InodeId(1))]);
    assert_eq!(tracker.guard(early).name(InodeId(1), b"a"), Duration::ZERO);
    assert_eq!(tracker.guard(early).name(InodeId(2), b"a"), KEEP);
    assert_eq!(tracker.guard(tracker.seq()).name(InodeId(1), b"a"), KEEP);
}

#[test]
fn an_answer_that_a_change_of_our_own_has_overtaken_is_not_kept() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let early = tracker.seq();
    tracker.begin_change(InodeId(1));
    tracker.end_change(InodeId(1), Some(InodeId(2)), None);
    for inode in [1, 2] {
        assert_eq!(
            tracker.guard(early).attributes(InodeId(inode), 1),
            Duration::ZERO
        );
        assert_eq!(
            tracker.change_guard(early).attributes(InodeId(inode), 1),
            KEEP
        );
        assert_eq!(
            tracker.guard(tracker.seq()).attributes(InodeId(inode), 1),
            KEEP
        );
    }
    tracker.note(&[Key::attributes(InodeId(1))]);
    assert_eq!(
        tracker.change_guard(early).attributes(InodeId(1), 1),
        Duration::ZERO
    );
    assert_eq!(tracker.change_guard(early).attributes(InodeId(2), 1), KEEP);
}

#[test]
fn a_directory_is_remembered_until_others_change_it() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let directory = directory(InodeId(1));
    let early = tracker.seq();
    tracker.remember(&directory, early);
    let begun = tracker.begin_change(InodeId(1));
    assert!(tracker.cached_directory(InodeId(1)).is_none());
    tracker.end_change(InodeId(1), None, begun);
    assert_eq!(
        tracker
            .cached_directory(InodeId(1))
            .map(|known| known.inode),
        Some(1)
    );
    // A reply from before this mount's change.
    tracker.begin_change(InodeId(1));
    tracker.end_change(InodeId(1), None, None);
    tracker.remember(&directory, early);
    assert!(tracker.cached_directory(InodeId(1)).is_none());
    tracker.remember(&directory, tracker.seq());
    assert!(tracker.cached_directory(InodeId(1)).is_some());
    tracker.note(&[Key::attributes(InodeId(1))]);
    assert!(tracker.cached_directory(InodeId(1)).is_none());
    tracker.remember(&directory, tracker.seq());
    tracker.lose();
    tracker.subscribed(8);
    assert!(tracker.cached_directory(InodeId(1)).is_none());
}

#[test]
fn pages_are_kept_if_they_were_watched_ever_since() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    assert!(!tracker.guard(tracker.seq()).pages(InodeId(1)));
    tracker.subscribed(7);
    let early = tracker.seq();
    assert!(!tracker.guard(early).pages(InodeId(1)));
    assert!(tracker.guard(early).pages(InodeId(1)));
    // Invalidated every time, because the kernel may read pages again at any time.
    assert_eq!(tracker.note(&[Key::pages(InodeId(1))]).len(), 1);
    assert_eq!(tracker.note(&[Key::pages(InodeId(1))]).len(), 1);
    assert!(!tracker.guard(early).pages(InodeId(1)));
    assert!(tracker.guard(tracker.seq()).pages(InodeId(1)));
    tracker.lose();
    tracker.subscribed(8);
    assert!(!tracker.guard(tracker.seq()).pages(InodeId(1)));
}

#[test]
fn an_answer_older_than_what_is_remembered_is_not_kept() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let early = tracker.seq();
    tracker.note(&[Key::attributes(InodeId(1))]);
    let later = tracker.seq();
    let many: Vec<Key> = (0..RECENT_MAX as u64)
        .map(|inode| Key::attributes(InodeId(inode + 10)))
        .collect();
    tracker.note(&many);
    assert_eq!(
        tracker.guard(early).attributes(InodeId(5), 1),
        Duration::ZERO
    );
    assert_eq!(tracker.guard(later).attributes(InodeId(5), 1), KEEP);
    assert_eq!(
        tracker.guard(later).attributes(InodeId(10), 1),
        Duration::ZERO
    );
}

#[test]
fn there_is_room_again_when_a_part_is_taken_away() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    let seq = tracker.seq();
    for inode in 0..ENTRIES_MAX as u64 {
        assert_eq!(tracker.guard(seq).attributes(InodeId(inode), 1), KEEP);
    }
    let new = ENTRIES_MAX as u64;
    assert_eq!(
        tracker.guard(seq).attributes(InodeId(new), 1),
        Duration::ZERO
    );
    assert_eq!(tracker.guard(seq).attributes(InodeId(0), 1), KEEP);
    assert_eq!(tracker.evict().len(), ENTRIES_MAX / 4);
    assert_eq!(tracker.guard(seq).attributes(InodeId(new), 1), KEEP);
    assert_eq!(tracker.guard(seq).attributes(InodeId(new + 1), 1), KEEP);
}

#[test]
fn what_the_kernel_has_of_another_version_is_known() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    let newest = Attributes {
        version: 2,
        ..directory(InodeId(1))
    };
    assert!(
        !tracker.note_unreported(InodeId(1)),
        "it never cached anything"
    );
    tracker.subscribed(7);
    assert!(!tracker.has_other_version(&newest));
    tracker.guard(tracker.seq()).attributes(InodeId(1), 1);
    assert!(tracker.has_other_version(&newest));
    tracker.note(&[Key::attributes(InodeId(1))]);
    assert!(
        tracker.has_other_version(&newest),
        "it may have taken it since"
    );
    tracker.guard(tracker.seq()).attributes(InodeId(1), 2);
    assert!(!tracker.has_other_version(&newest));
    // A reply to an earlier request gets TTL 0.
    let seq = tracker.seq();
    assert!(tracker.note_unreported(InodeId(1)));
    assert_eq!(tracker.guard(seq).attributes(InodeId(1), 2), Duration::ZERO);
    tracker.lose();
    assert!(
        tracker.note_unreported(InodeId(1)),
        "it is still forgetting"
    );
}

#[tokio::test(start_paused = true)]
async fn entries_cached_shortly_before_a_reset_are_invalidated_again() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    tracker.subscribed(7);
    tracker.guard(tracker.seq()).attributes(InodeId(1), 1);
    tokio::time::sleep(SETTLING).await;
    tracker.guard(tracker.seq()).attributes(InodeId(2), 1);
    assert_eq!(tracker.lose().len(), 2);
    assert!(tracker.lose().is_empty());
    assert_eq!(tracker.take_recently_lost(), [Key::attributes(InodeId(2))]);
    assert!(tracker.take_recently_lost().is_empty());
}

#[tokio::test]
async fn a_wait_for_changes_ends_after_the_invalidation() {
    let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
    assert!(!tracker.wait_reached(1, SHORT).await);
    tracker.subscribed(7);
    assert!(tracker.wait_reached(7, SHORT).await);
    assert!(!tracker.wait_reached(8, SHORT).await);
    let waiting = async {
        let (waited, ()) = tokio::join!(tracker.wait_reached(8, KEEP), async { tracker.reach(9) });
        waited
    };
    assert!(waiting.await);
    let lost = async {
        let (waited, _) = tokio::join!(tracker.wait_reached(10, KEEP), async { tracker.lose() });
        waited
    };
    assert!(!lost.await);
}

#[test]
fn an_old_kernel_is_never_asked_to_drop_a_name_that_may_be_unchanged() {
    let (tracker, parent) = (CacheTracker::new(KEEP, ENTRIES_MAX), InodeId(1));
    tracker.use_brief_names();
    tracker.subscribed(7);
    for name in 0..ENTRIES_MAX {
        assert_eq!(
            tracker
                .guard(tracker.seq())
                .name(parent, &name.to_be_bytes())
                .as_secs(),
            1
        );
    }
    let successor = CacheTracker::new(KEEP, ENTRIES_MAX);
    successor.import(&tracker.export().unwrap());
    assert_eq!(
        [
            tracker.names_in(parent),
            tracker.evict(),
            tracker.lose(),
            successor.lose()
        ]
        .concat(),
        []
    );
}
