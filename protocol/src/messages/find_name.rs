//! Finds the name of an inode, which is stored only in its directory.

use super::common::Caller;

/// Searches one page of the inode's directory.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FindNameRequest {
    /// The user, who must be able to reach the inode.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// Any inode but the root.
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// The name of the previous reply; empty at first.
    #[prost(bytes = "vec", tag = "3")]
    pub start_after: Vec<u8>,
}

/// The reply to [`FindNameRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FindNameReply {
    /// The directory, if the name was found.
    #[prost(uint64, optional, tag = "1")]
    pub directory: Option<u64>,
    /// That name, or else the last one of the page.
    #[prost(bytes = "vec", tag = "2")]
    pub name: Vec<u8>,
}
