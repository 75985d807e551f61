//! The losses that the stored data survives, and whether datanodes may stop (ADR 40).

use std::fmt;

use super::common::Caller;
use super::storage::FaultTolerance;

/// The further losses that the data of all files survives.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MarginStatus {
    /// The least margin of any chunk, without the datanodes that are silent or have not reported.
    /// Its hosts and racks also leave a majority of the namenodes.
    /// Absent if the leader cannot confirm that all data is readable.
    #[prost(message, optional, tag = "1")]
    pub least: Option<FaultTolerance>,
    /// Readable chunks that do not survive one loss of a kind that they should survive.
    #[prost(uint64, tag = "2")]
    pub chunks_at_risk: u64,
    /// The readable chunks by margin. A datanode counts here until it is declared dead.
    #[prost(message, repeated, tag = "3")]
    pub counts: Vec<MarginCount>,
}

/// The chunks that have one margin.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MarginCount {
    /// The margin.
    #[prost(message, required, tag = "1")]
    pub margin: FaultTolerance,
    /// The number of chunks. A stripe counts once.
    #[prost(uint64, tag = "2")]
    pub chunks: u64,
}

/// Asks for a [`StopAssessment`]. It changes nothing.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OkToStopRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The datanodes that would stop together.
    #[prost(uint64, repeated, tag = "2")]
    pub datanodes: Vec<u64>,
    /// The hosts whose namenodes would stop too.
    #[prost(string, repeated, tag = "3")]
    pub hosts: Vec<String>,
    /// The racks whose namenodes would stop too.
    #[prost(string, repeated, tag = "4")]
    pub racks: Vec<String>,
}

/// Whether data stays readable and writable without some datanodes and those in maintenance.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StopAssessment {
    /// What would fail, for people. Empty if the datanodes may stop.
    #[prost(string, repeated, tag = "1")]
    pub risks: Vec<String>,
    /// The chunks whose records the leader read for this answer.
    #[prost(uint64, tag = "2")]
    pub chunks_checked: u64,
    /// False if the leader is older than version 0.5.0, and has ignored hosts and racks.
    #[prost(bool, tag = "3")]
    pub has_checked_namenodes: bool,
    /// The addresses of the namenodes that would stop.
    #[prost(string, repeated, tag = "4")]
    pub namenodes: Vec<String>,
    /// The hosts and racks of the request that have a namenode.
    #[prost(string, repeated, tag = "5")]
    pub with_namenodes: Vec<String>,
}

/// The reply to `SetDatanodeStateRequest`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetDatanodeStateReply {
    /// Why a forced change would have been refused, for people.
    #[prost(string, repeated, tag = "400")]
    pub risks: Vec<String>,
}

/// Completes the sentence "The data survives …".
impl fmt::Display for FaultTolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |count: u32, noun: &str| match count {
            1 => format!("1 {noun}"),
            _ => format!("{count} {noun}s"),
        };
        let datanodes = count(self.datanodes, "more datanode");
        let (hosts, racks) = (count(self.hosts, "host"), count(self.racks, "rack"));
        match (self.datanodes, self.hosts, self.racks) {
            (0, ..) => write!(f, "no further loss"),
            (_, 0, 0) => write!(f, "the loss of {datanodes}, but not of a host or a rack"),
            (_, _, 0) => write!(f, "the loss of {datanodes} or {hosts}, but not of a rack"),
            (_, 0, _) => write!(f, "the loss of {datanodes} or {racks}, but not of a host"),
            _ => write!(f, "the loss of {datanodes}, {hosts} or {racks}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn field_numbers_are_golden() {
        let margin = FaultTolerance {
            datanodes: 2,
            hosts: 0,
            racks: 0,
        };
        let status = MarginStatus {
            least: Some(margin),
            chunks_at_risk: 3,
            counts: vec![MarginCount { margin, chunks: 4 }],
        };
        assert_eq!(
            status.encode_to_vec(),
            [10, 2, 8, 2, 16, 3, 26, 6, 10, 2, 8, 2, 16, 4]
        );
        let request = OkToStopRequest {
            caller: Caller::default(),
            datanodes: vec![7],
            hosts: vec![String::new()],
            racks: vec![String::new()],
        };
        assert_eq!(request.encode_to_vec(), [10, 0, 18, 1, 7, 26, 0, 34, 0]);
        let risks = vec!["a".to_owned()];
        let reply = StopAssessment {
            risks: risks.clone(),
            chunks_checked: 5,
            has_checked_namenodes: true,
            namenodes: vec![String::new()],
            with_namenodes: vec![String::new()],
        };
        assert_eq!(
            reply.encode_to_vec(),
            [10, 1, b'a', 16, 5, 24, 1, 34, 0, 42, 0]
        );
        assert_eq!(
            SetDatanodeStateReply { risks }.encode_to_vec(),
            [0x82, 0x19, 1, b'a']
        );
    }
}
