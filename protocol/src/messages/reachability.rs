//! Tests of whether nodes can exchange data, beyond answering heartbeats (ADR 56).

use super::admin::DatanodeStatus;
use crate::ErrorCode;

/// The payload of a probe between datanodes, which the reply echoes. It exceeds any MTU.
pub const PROBE_BYTES: usize = 64 << 10;

/// Whether the network may have caused a failure.
pub fn is_network_failure(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TimedOut | ErrorCode::Unavailable | ErrorCode::ConnectionLost
    )
}

/// Whether a datanode sends heartbeats, but counts as dead because it fails probes. Only such a
/// datanode is `late` without being `alive`.
pub fn is_unreachable(datanode: &DatanodeStatus) -> bool {
    datanode.late && !datanode.alive
}

/// A datanode that sends heartbeats, but fails probes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UnreachableDatanode {
    /// Its id.
    #[prost(uint64, tag = "1")]
    pub datanode: u64,
    /// Its data port.
    #[prost(string, tag = "2")]
    pub address: String,
    /// Which probes fail, for people.
    #[prost(string, tag = "3")]
    pub reason: String,
    /// False while the fault may lie elsewhere, so that it stays in service.
    #[prost(bool, tag = "4")]
    pub is_excluded: bool,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::messages::admin::{GreetReply, GreetRequest};
    use crate::messages::datanode::{InstructReply, InstructRequest};
    use crate::messages::session::ReportReplicasReply;

    #[test]
    fn field_numbers_are_locked() {
        let it = InstructRequest::decode(&b"\xe2\x1c\x01a\xe8\x1c\x02"[..]).unwrap();
        assert_eq!((it.probes.concat().as_str(), it.probe_timeout_ms), ("a", 2));
        let list = &b"\xe2\x1c\x01\x01"[..];
        assert_eq!(InstructReply::decode(list).unwrap().probes, [true]);
        assert_eq!(ReportReplicasReply::decode(list).unwrap().absent, [1]);
        assert_eq!(GreetRequest::decode(list).unwrap().datanode, "\x01");
        let it =
            GreetReply::decode(&b"\xe2\x1c\x01h\xea\x1c\x01r\xf0\x1c\x03\xf8\x1c\x01"[..]).unwrap();
        assert_eq!((it.datanodes_heard, it.reaches_datanode), (3, true));
        assert_eq!(it.host + &it.rack, "hr");
        let it = UnreachableDatanode::decode(&b"\x08\x01\x12\x01a\x1a\x01r\x20\x01"[..]).unwrap();
        assert_eq!((it.datanode, it.is_excluded), (1, true));
        assert_eq!(it.address + &it.reason, "ar");
    }
}
