//! Lists the files that have a write lease.

use super::common::Caller;

/// Asks the leader for one page.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListLeasedFilesRequest {
    /// The caller (superuser only).
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The page starts after this inode.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}

/// A file that has a write lease.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeasedFile {
    /// The file.
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// One of its paths; empty if a directory on the way is too large to search.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// Identifies the writing client.
    #[prost(fixed64, tag = "3")]
    pub holder: u64,
    /// The writing user.
    #[prost(uint32, tag = "4")]
    pub uid: u32,
}

/// One page, in the order of inodes. It can be empty without being the last.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LeasedFilesPage {
    /// The files.
    #[prost(message, repeated, tag = "1")]
    pub files: Vec<LeasedFile>,
    /// The inode that the next page starts after; absent from the last page.
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
}
