//! How a new file is created.

use cairn_protocol::messages::operation::IfExists;

use crate::error::{Error, Result, Subject};

/// How a new file is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteOptions {
    /// Permission bits. The directory's default access control list, or else the caller's umask,
    /// takes some away.
    pub mode: u32,
    /// Replicas; 0 inherits from the directory.
    pub replication: u32,
    /// What an existing name means: `Fail`, `Replace` (a new inode under the name, in one step) or
    /// `Truncate` (the same inode gets the new content; what does not fit into 1 MiB replaces
    /// instead). `Open` is refused.
    pub if_exists: IfExists,
    /// Make missing directories above.
    pub parents: bool,
    /// A closed file is always on disk. With this, the close also waits for the repair of missing replicas, as a sync does.
    pub sync: bool,
    /// Time of the last change, in nanoseconds since 1970; 0 means now.
    pub mtime_ns: u64,
    /// Time of the last read, in nanoseconds since 1970; 0 means now.
    pub atime_ns: u64,
}

impl Default for WriteOptions {
    fn default() -> Self {
        Self {
            mode: 0o644,
            replication: 0,
            if_exists: IfExists::Fail,
            parents: false,
            sync: false,
            mtime_ns: 0,
            atime_ns: 0,
        }
    }
}

impl WriteOptions {
    pub(crate) fn check(&self, subject: &Subject) -> Result<()> {
        if self.if_exists == IfExists::Open {
            return Err(Error::invalid(
                subject,
                "replacing the content cannot be combined with keeping an existing file",
            ));
        }
        Ok(())
    }
}
