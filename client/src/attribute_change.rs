//! A change of an inode's attributes, as callers describe it.

use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::SetAttributes;

/// What an attribute change leaves as it is: everything that is `None` or false.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AttributeChange {
    /// Follow a symbolic link at the end of the path.
    pub follow: bool,
    /// Permission bits, 0 to 0o7777.
    pub mode: Option<u32>,
    /// Owner.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Time of the last read, in nanoseconds since 1970; [`crate::file_time`] encodes earlier ones.
    pub atime_ns: Option<u64>,
    /// Time of the last change, in nanoseconds since 1970; [`crate::file_time`] encodes earlier ones.
    pub mtime_ns: Option<u64>,
    /// Set `atime` to the cluster's time.
    pub atime_now: bool,
    /// Set `mtime` to the cluster's time.
    pub mtime_now: bool,
    /// Replicas of a file, or of new files in a directory.
    pub replication: Option<u32>,
}

impl AttributeChange {
    /// The same as a message, for the inode at a location.
    pub fn of(&self, location: Location) -> SetAttributes {
        SetAttributes {
            location,
            follow: self.follow,
            mode: self.mode,
            uid: self.uid,
            gid: self.gid,
            atime_ns: self.atime_ns,
            mtime_ns: self.mtime_ns,
            atime_now: self.atime_now,
            mtime_now: self.mtime_now,
            replication: self.replication,
        }
    }
}
