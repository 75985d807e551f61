//! The golden bytes were produced by the serde implementations of openraft 0.10.0-alpha.37, which
//! Cairn 0.3.0 uses. They must never change.

use std::fmt::Debug;

use super::*;
use crate::consensus::snapshot::Step;
use crate::consensus::state_machine::{decode_applied, encode_applied};

const MEMBERS: &str = "\
    0201070207090307046e373a31100000000000000000000000000000000709046e393a3110000000\
    00000000000000000000000009c801066e3230303a3110000000000000000000000000000000c8";

fn leader() -> Vote {
    Vote::new_committed(300, 7)
}

fn candidate() -> Vote {
    Vote::new(301, 9)
}

fn id(index: u64) -> LogId {
    LogId::new_term_index(299, index)
}

/// A joint configuration with a learner.
fn members() -> Membership {
    let member = |id: NodeId| Member {
        address: format!("n{id}:1"),
        uuid: uuid::Uuid::from_u128(id.into()),
    };
    let nodes = BTreeMap::from([7, 9, 200].map(|id| (id, member(id))));
    Membership::new(vec![[7].into(), [7, 9].into()], nodes).unwrap()
}

fn heartbeat() -> Append {
    Append {
        vote: leader(),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    }
}

fn append() -> Append {
    let entry = |index, payload| Entry {
        log_id: id(index),
        payload,
    };
    Append {
        vote: leader(),
        prev_log_id: Some(id(1000)),
        entries: vec![
            entry(1001, Payload::Blank),
            entry(1002, Payload::Normal(CommandBatch("mkdir".into()))),
            entry(1003, Payload::Membership(members())),
        ],
        leader_commit: Some(id(5)),
    }
}

fn transfer_ballot() -> Ballot {
    Ballot::new(&VoteRequest {
        vote: candidate(),
        last_log_id: Some(id(5)),
        leadership_transfer_from: Some(leader()),
    })
}

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

#[track_caller]
fn check<T: Serialize + DeserializeOwned + Debug>(value: &T, hex: &str) {
    let golden = bytes(hex);
    assert_eq!(postcard::to_vec(value).unwrap(), golden);
    let decoded: T = postcard::from_bytes(&golden).unwrap();
    assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
    assert_eq!(postcard::to_vec(&decoded).unwrap(), golden);
}

#[test]
fn appends_have_the_released_bytes() {
    check(
        &append(),
        &format!(
            "ac0201070101ab02e80703ab02e90700ab02ea0701056d6b646972ab02eb0702{MEMBERS}01ab0205"
        ),
    );
    check(&heartbeat(), "ac02010701000000");
    check(&AppendReply::Success, "00");
    check(&AppendReply::PartialSuccess(Some(id(5))), "0101ab0205");
    check(&AppendReply::Conflict, "02");
    check(&AppendReply::HigherVote(candidate()), "03ad02010900");
}

#[test]
fn votes_have_the_released_bytes() {
    let mut ballot = Ballot::new(&VoteRequest::new(candidate(), Some(id(5))));
    ballot.pre_vote = true;
    check(&ballot, "01ad0201090001ab020500");
    check(&transfer_ballot(), "00ad0201090001ab020501");
    let reply = VoteResponse::<TypeConfig>::new(candidate(), Some(id(5)), true);
    check(&Wire(reply), "ad020109000101ab0205");
}

#[test]
fn transfers_have_the_released_bytes() {
    let request = TransferLeaderRequest::new(leader(), 9, Some(id(5)));
    check::<Transfer>(&Wire(request), "ac020107010901ab0205");
    check::<TransferReply>(&Ok(()), "00");
    let (expected, actual) = (leader(), candidate());
    let error = TransferLeaderError::VoteChanged { expected, actual };
    check::<TransferReply>(&Err(Wire(error)), "0100ac02010701ad02010900");
    let (expected, actual) = (Some(id(5)), None);
    let error = TransferLeaderError::LogNotFlushed { expected, actual };
    check::<TransferReply>(&Err(Wire(error)), "010101ab020500");
}

#[test]
fn snapshots_have_the_released_bytes() {
    let meta = SnapshotMeta {
        last_log_id: Some(id(5)),
        last_membership: StoredMembership::new(Some(id(3)), members()),
    };
    let golden = &format!("ac0201070101ab020501ab0203{MEMBERS}000105612e73737404");
    let step: Step = postcard::from_bytes(&bytes(golden)).unwrap();
    check(&step, golden);
    assert_eq!((step.vote, step.meta), (leader(), meta));
    check(
        &Wire(SnapshotResponse::<TypeConfig>::new(leader())),
        "ac02010701",
    );
}

#[test]
fn the_stored_membership_has_the_released_bytes() {
    let joint = StoredMembership::new(Some(id(3)), members());
    for (stored, golden) in [
        (joint, bytes(&format!("01ab0203{MEMBERS}"))),
        (StoredMembership::default(), bytes("000000")),
    ] {
        let applied = encode_applied(id(5), &stored).unwrap();
        assert_eq!(applied.membership, golden);
        assert_eq!(decode_applied(Some(&applied)).unwrap().1, stored);
    }
}

#[test]
fn invalid_votes_and_memberships_are_refused() {
    assert!(postcard::from_bytes::<Wire<Vote>>(&[3, 0, 1]).is_err());
    for voters in [BTreeSet::new(), BTreeSet::from([99])] {
        let fields: FieldsOf<Membership> = (vec![voters], members().to_fields().1);
        let encoded = postcard::to_vec(&fields).unwrap();
        assert!(postcard::from_bytes::<Wire<Membership>>(&encoded).is_err());
    }
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_leader_that_began_it() {
    let mut ballot = transfer_ballot();
    let from = |own_vote| ballot.to_request(own_vote).leadership_transfer_from;
    assert_eq!(from(leader()), Some(leader()));
    assert_eq!(from(Vote::new_committed(299, 7)), None);
    assert_eq!(from(Vote::new_committed(301, 8)), None);
    assert_eq!(from(Vote::new(300, 8)), None);
    ballot.leadership_transfer = false;
    assert_eq!(ballot.to_request(leader()).leadership_transfer_from, None);
}

#[test]
fn a_reply_acknowledges_only_what_the_follower_matched() {
    let (request, log_id) = (append(), id(1000));
    for result in [
        Ok(Some(id(1003))),
        Ok(Some(id(1001))),
        Err(AppendError::Conflict { log_id, hint: None }),
        Err(AppendError::HigherVote(candidate())),
    ] {
        let reply = AppendReply::new(result.clone(), request.last_log_id());
        assert_eq!(reply.into_result(&request), Some(result));
    }
    let unsent = AppendReply::PartialSuccess(Some(id(1004)));
    assert_eq!(unsent.into_result(&request), None);
    assert_eq!(AppendReply::Conflict.into_result(&heartbeat()), None);
}
