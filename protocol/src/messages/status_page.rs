//! The status in pages, because that of a large cluster does not fit one frame.

use super::admin::{StatusReply, StatusRequest};
use super::background::BackgroundStatus;
use super::mirror::Mirror;

/// How much a status says about datanodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum StatusDetail {
    /// Datanodes with their volumes, and background work.
    Full = 0,
    /// Datanodes without their volumes.
    Datanodes = 1,
    /// No datanodes.
    Summary = 2,
}

/// Asks for one page of the status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusPageRequest {
    /// The caller and its slow requests.
    #[prost(message, required, tag = "1")]
    pub status: StatusRequest,
    /// What to include.
    #[prost(enumeration = "StatusDetail", tag = "2")]
    pub detail: i32,
    /// The `next` of the previous page; 0 for the first page.
    #[prost(uint64, tag = "3")]
    pub start: u64,
}

/// One page of the status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusPageReply {
    /// Pages after the first have only `term` and `datanodes`.
    #[prost(message, required, tag = "1")]
    pub status: StatusReply,
    /// The datanode id at which the next page starts; absent from the last page.
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
    /// On the first page of a leader's full status.
    #[prost(message, optional, tag = "3")]
    pub background: Option<BackgroundStatus>,
    /// On the first page of a full status.
    #[prost(message, repeated, tag = "4")]
    pub mirrors: Vec<Mirror>,
}
