//! Pins the fields from number 400 on that release 0.5.0 sends, and that no other test covers.

use prost::Message;

use super::admin::{GreetReply, SetDatanodeStateRequest};
use super::datanode::{
    HeartbeatReply, HeartbeatRequest, RegisterDatanodeReply, RegisterDatanodeRequest,
};
use super::login::{LoginMethods, LogoutReply};
use super::query::QueryRequest;
use super::session::{
    ClusterInfo, KeepAliveRequest, MutateRequest, OpenSessionRequest, SyncRequest,
};
use super::transfer::OpenWrite;
use super::user_token::WhoAmIReply;

/// Checks the bytes that `set` adds at the end of a default message.
#[track_caller]
fn check<M: Message + Default>(set: impl FnOnce(&mut M), golden: &[u8]) {
    let mut message = M::default();
    let expected = [&message.encode_to_vec(), golden].concat();
    set(&mut message);
    assert_eq!(message.encode_to_vec(), expected);
}

#[test]
fn the_requests_of_clients_have_the_released_bytes() {
    let description = || Some(Default::default());
    check::<OpenSessionRequest>(|it| it.description = description(), b"\xe2\x1c\0");
    check::<KeepAliveRequest>(|it| it.description = description(), b"\xe2\x1c\0");
    check::<KeepAliveRequest>(|it| it.open_files = vec![7], b"\xc2\x1b\x01\x07");
    check::<QueryRequest>(|it| it.charged_uid = 7, b"\xa0\x1a\x07");
    check::<MutateRequest>(|it| it.charged_uid = 7, b"\xa0\x1a\x07");
    check::<MutateRequest>(
        |it| it.expiry = Some(Box::default()),
        b"\xc2\x1b\x04\x12\x02\x22\0",
    );
    check::<SyncRequest>(|it| it.appended_version = Some(7), b"\x80\x19\x07");
    check::<SyncRequest>(|it| it.close_from = Some(7), b"\x88\x19\x07");
    check::<SetDatanodeStateRequest>(|it| it.force = true, b"\x80\x19\x01");
}

#[test]
fn the_replies_to_clients_have_the_released_bytes() {
    let text = || "a".to_owned();
    check::<ClusterInfo>(|it| it.requires_encryption = true, b"\x80\x1e\x01");
    check::<ClusterInfo>(|it| it.applied_index = 7, b"\x90\x1e\x07");
    check::<LoginMethods>(|it| it.relayed_issuers = vec![text()], b"\x82\x19\x01a");
    check::<LoginMethods>(|it| it.separates_groups = true, b"\x88\x19\x01");
    check::<LogoutReply>(|it| it.is_revoked = true, &true.encode_to_vec());
    check::<LogoutReply>(|it| it.ended_count = 7, b"\x88\x19\x07");
    check::<WhoAmIReply>(|it| it.source = text(), b"\x82\x19\x01a");
    check::<WhoAmIReply>(|it| it.subject = text(), b"\x8a\x19\x01a");
    check::<WhoAmIReply>(|it| it.dropped_groups = vec![text()], b"\x92\x19\x01a");
    assert_eq!(
        LogoutReply::decode(&b"\x82\x19\0"[..]).unwrap().ended.len(),
        1
    );
}

#[test]
fn the_messages_between_nodes_have_the_released_bytes() {
    let report = || Some(Default::default());
    check::<GreetReply>(|it| it.encryption = report(), b"\x82\x1e\0");
    check::<RegisterDatanodeRequest>(|it| it.encryption = report(), b"\x82\x1e\0");
    check::<RegisterDatanodeReply>(|it| it.requires_encryption = true, b"\x80\x1e\x01");
    check::<RegisterDatanodeReply>(|it| it.is_encryption_recorded = true, b"\x88\x1e\x01");
    check::<HeartbeatRequest>(|it| it.is_refilling = true, b"\x80\x19\x01");
    check::<HeartbeatRequest>(|it| it.encryption = report(), b"\x82\x1e\0");
    check::<HeartbeatReply>(|it| it.unready = Some("a".into()), b"\x82\x19\x01a");
    check::<HeartbeatReply>(|it| it.level = 15, b"\x90\x1c\x0f");
    check::<HeartbeatReply>(|it| it.requires_encryption = true, b"\x80\x1e\x01");
    check::<OpenWrite>(|it| it.is_fragment = true, b"\x80\x19\x01");
}
