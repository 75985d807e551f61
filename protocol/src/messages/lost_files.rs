//! Asks the leader which files have bytes that no live replica or fragment can supply.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::common::Caller;
use crate::inode_handle::NamesInodes;

/// Any user may ask about the files that they can reach.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FindLostFilesRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The files. Those that no longer exist are skipped.
    #[prost(uint64, repeated, tag = "2")]
    pub inodes: Vec<u64>,
    /// Where to resume in the first file.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// The caller's handles for the files.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub handles: Vec<Bytes>,
}

impl NamesInodes for FindLostFilesRequest {
    fn add_inodes(&self, inodes: &mut BTreeSet<u64>) {
        inodes.extend(&self.inodes);
    }
}

/// One page.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FindLostFilesReply {
    /// No file of the cluster is lost. The other fields are then empty.
    #[prost(bool, tag = "1")]
    pub is_all_readable: bool,
    /// The lost files of this page.
    #[prost(uint64, repeated, tag = "2")]
    pub lost: Vec<u64>,
    /// How many of the files are checked to their end.
    #[prost(uint64, tag = "3")]
    pub finished: u64,
    /// Where to resume in the next one.
    #[prost(uint64, tag = "4")]
    pub offset: u64,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{Caller, FindLostFilesReply, FindLostFilesRequest};

    #[test]
    fn the_field_numbers_are_fixed() {
        let request = FindLostFilesRequest {
            caller: Caller::default(),
            inodes: vec![2],
            offset: 3,
            handles: vec![vec![4].into()],
        };
        assert_eq!(request.encode_to_vec(), [10, 0, 18, 1, 2, 24, 3, 34, 1, 4]);
        let reply = FindLostFilesReply {
            is_all_readable: true,
            lost: vec![2],
            finished: 3,
            offset: 4,
        };
        assert_eq!(reply.encode_to_vec(), [8, 1, 18, 1, 2, 24, 3, 32, 4]);
    }
}
