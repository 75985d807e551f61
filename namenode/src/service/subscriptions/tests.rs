//! Which subscribers a change wakes, and what they receive.

use bytes::Bytes;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::caching::{InodeGroup, SubscribeRequest};
use cairn_protocol::snapshot::{DIRECTORY_SLOT, in_slot};
use tokio::sync::oneshot::error::TryRecvError;

use super::router::{Poll, Router};
use crate::consensus::feed::Feed;
use crate::store::{Change, ChangeSet, What};

fn create(router: &mut Router, feed: &Feed, index: u64, (parent, inode): (u64, u64)) {
    let change = Change {
        inode: InodeId(inode),
        kind: 1,
        parent: InodeId(parent),
        what: What::Named,
        name: Bytes::new(),
    };
    feed.extend(vec![ChangeSet {
        index,
        session: SessionId(1),
        changes: vec![change],
        recalled: Vec::new(),
    }]);
    router.route(feed, index);
}

fn request(subscription: u64, after_index: u64, add: InodeGroup) -> SubscribeRequest {
    SubscribeRequest {
        subscription,
        after_index,
        add: vec![add],
        ..SubscribeRequest::default()
    }
}

#[test]
fn a_change_wakes_one_of_5000_subscribers_and_a_snapshot_wakes_all() {
    let (mut router, feed) = (Router::new(0, u64::MAX), Feed::new(0));
    let subscribe = |directory| {
        let poll = router.poll(
            &feed,
            String::new(),
            &request(0, 0, InodeGroup::of(directory, 0)),
        );
        poll.unwrap().unwrap().woken.unwrap()
    };
    let mut polls: Vec<_> = (0..5000).map(subscribe).collect();
    let mut woken = || -> Vec<usize> {
        (0..5000)
            .filter(|&at| polls[at].try_recv() == Err(TryRecvError::Closed))
            .collect()
    };
    create(&mut router, &feed, 1, (77, 5001));
    assert_eq!(woken(), [77]);
    create(&mut router, &feed, 2, (0, in_slot(9000, DIRECTORY_SLOT)));
    assert_eq!(woken().len(), 5000);
}

#[test]
fn an_added_inode_gets_the_changes_since_it_was_read_or_a_gap() {
    let (mut router, feed) = (Router::new(0, u64::MAX), Feed::new(10));
    for index in 11..=16 {
        create(&mut router, &feed, index, (2 + index % 2, 100 + index));
    }
    let mut indexes = |request| {
        let Poll { id, missed, .. } = router.poll(&feed, String::new(), &request).unwrap()?;
        let page = router.read(&feed, id, missed?)?;
        Some(page.sets.iter().map(|set| set.index).collect::<Vec<_>>())
    };
    assert_eq!(
        indexes(request(0, 14, InodeGroup::of(2, 14))),
        Some(vec![16])
    );
    // The reply may be lost, so a repeated request gets the same.
    for _ in 0..2 {
        assert_eq!(
            indexes(request(1, 16, InodeGroup::of(3, 11))),
            Some(vec![13, 15])
        );
    }
    assert_eq!(indexes(request(1, 14, InodeGroup::of(2, 14))), None);
    assert_eq!(indexes(request(1, 16, InodeGroup::of(4, 9))), None);
}

#[test]
fn a_subscription_that_does_not_fit_is_refused_with_the_setting() {
    let refused =
        Router::new(0, 1).poll(&Feed::new(0), String::new(), &SubscribeRequest::default());
    assert!(
        refused
            .err()
            .unwrap()
            .failure
            .message
            .contains("`subscription_memory`")
    );
}
