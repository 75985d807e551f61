//! What `dfs backup` stores in a cluster, and what it adds to the files of a backup (ADR 60).
//!
//! Backups outlive clusters, so every later release must read these attributes.

use prost::{DecodeError, Message};

use super::common::Caller;
use super::object_state::ObjectState;
use super::properties::InodeProperties;
use super::quota::Quota;
use super::storage::StoragePolicy;

/// In a backup, an inode's [`ObjectState`].
pub const OBJECT_XATTR: &str = "trusted.cairn.object";
/// In a backup, an inode's [`InodeSettings`].
pub const SETTINGS_XATTR: &str = "trusted.cairn.settings";
/// With a job's name, the attribute of the root directory that holds its [`BackupJob`].
pub const JOB_XATTR_PREFIX: &str = "trusted.cairn.backup.";
/// The file that a backup adds to its top directory.
pub const MANIFEST_NAME: &str = ".cairn-backup.json";
/// Most inodes of one [`HiddenStateRequest`].
pub const HIDDEN_STATES_MAX: usize = 1000;

/// How a backup stores those [`InodeProperties`] that are not in its [`ObjectState`]. The cluster's
/// defaults are left out.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct InodeSettings {
    /// The replicas of a file, or of new files in a directory.
    #[prost(uint32, tag = "1")]
    pub replication: u32,
    /// The block size that HDFS clients see.
    #[prost(uint64, tag = "2")]
    pub block_size: u64,
    /// The directory's own quota.
    #[prost(message, optional, tag = "3")]
    pub quota: Option<Quota>,
    /// The directory's own policy.
    #[prost(message, optional, tag = "4")]
    pub storage_policy: Option<StoragePolicy>,
    /// The trash is off for this directory itself.
    #[prost(bool, tag = "5")]
    pub is_trash_exempt: bool,
}

/// Asks for the hidden state of inodes in a snapshot. Only the superuser may.
#[derive(Clone, PartialEq, prost::Message)]
pub struct HiddenStateRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// At most [`HIDDEN_STATES_MAX`].
    #[prost(uint64, repeated, tag = "2")]
    pub inodes: Vec<u64>,
}

/// The values of an inode's two attributes. An empty one is not listed.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct HiddenState {
    /// Of [`OBJECT_XATTR`].
    #[prost(bytes = "vec", tag = "1")]
    pub object: Vec<u8>,
    /// Of [`SETTINGS_XATTR`].
    #[prost(bytes = "vec", tag = "2")]
    pub settings: Vec<u8>,
}

impl HiddenState {
    /// The properties that the two attributes describe, with 0 for the cluster's defaults.
    pub fn properties(&self) -> Result<InodeProperties, DecodeError> {
        let object = ObjectState::decode(&self.object[..])?;
        let settings = InodeSettings::decode(&self.settings[..])?;
        Ok(InodeProperties {
            quota: settings.quota,
            is_trash_exempt: settings.is_trash_exempt,
            replication: settings.replication,
            block_size: settings.block_size,
            storage_policy: settings.storage_policy,
            object_record: object.record,
            is_implicit: object.is_implicit,
            btime_ns: object.btime_ns,
            is_complete: true,
        })
    }

    /// The names and values of the attributes that are listed.
    pub fn xattrs(&self) -> impl Iterator<Item = (&'static str, &[u8])> {
        let both = [
            (OBJECT_XATTR, &self.object[..]),
            (SETTINGS_XATTR, &self.settings[..]),
        ];
        both.into_iter().filter(|it| !it.1.is_empty())
    }
}

/// Answers [`HiddenStateRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct HiddenStateReply {
    /// For as many of the first inodes as fit into a reply, and at least for one.
    #[prost(message, repeated, tag = "1")]
    pub states: Vec<HiddenState>,
}

/// A directory that is backed up regularly. Times are in ms since 1970, and 0 means never.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupJob {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The id of its cluster. A copy of the root's attributes in another cluster is ignored.
    #[prost(bytes = "vec", tag = "2")]
    pub cluster: Vec<u8>,
    /// The directory.
    #[prost(bytes = "vec", tag = "3")]
    pub path: Vec<u8>,
    /// When its first run began.
    #[prost(uint64, tag = "4")]
    pub created_ms: u64,
    /// What the last successful run has read.
    #[prost(message, optional, tag = "5")]
    pub last: Option<JobSnapshot>,
    /// What a run is reading, or was reading when it was killed.
    #[prost(message, optional, tag = "6")]
    pub pending: Option<JobSnapshot>,
    /// When a restored tree was last found equal to its backup.
    #[prost(uint64, tag = "7")]
    pub verified_ms: u64,
    /// The job has allowed snapshots of its directory, and disallows them when it ends.
    #[prost(bool, tag = "8")]
    pub has_allowed_snapshots: bool,
}

/// The snapshot of one run.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JobSnapshot {
    /// The inode of the directory that has it: the job's, or that of a mirror's target.
    #[prost(uint64, tag = "1")]
    pub directory: u64,
    /// Its name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The path of the job's directory within it, without a leading slash.
    #[prost(bytes = "vec", tag = "3")]
    pub below: Vec<u8>,
    /// The time of its contents.
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
}

impl BackupJob {
    /// The name of the job that a snapshot's name, `backup-JOB-TIME`, refers to.
    pub fn name_in(snapshot: &[u8]) -> Option<&str> {
        let rest = str::from_utf8(snapshot.strip_prefix(b"backup-")?).ok()?;
        Some(rest.rsplit_once('-')?.0)
    }

    /// Whether its last or its current run reads this snapshot.
    pub fn uses(&self, directory: u64, name: &[u8]) -> bool {
        let mut used = self.last.iter().chain(&self.pending);
        used.any(|it| it.directory == directory && it.name.as_bytes() == name)
    }

    /// The time of the contents of its last backup.
    pub fn backup_ms(&self) -> Option<u64> {
        self.last.as_ref().map(|it| it.time_ms)
    }
}

/// Whether a stored attribute stays out of a backup. A mount could not restore the last two.
pub fn is_left_out(name: &[u8]) -> bool {
    let names = [
        OBJECT_XATTR,
        SETTINGS_XATTR,
        "security.capability",
        "security.selinux",
    ];
    name.starts_with(JOB_XATTR_PREFIX.as_bytes()) || names.iter().any(|it| it.as_bytes() == name)
}

#[cfg(test)]
mod tests {
    use super::{BackupJob, InodeSettings, JobSnapshot, Message, Quota, StoragePolicy};

    #[test]
    fn the_stored_bytes_are_golden() {
        let settings = InodeSettings {
            replication: 1,
            block_size: 2,
            quota: Some(Quota {
                names: Some(3),
                space: Some(4),
                ..Quota::default()
            }),
            storage_policy: Some(StoragePolicy::default()),
            is_trash_exempt: true,
        };
        let golden = b"\x08\x01\x10\x02\x1a\x04\x08\x03\x10\x04\x22\x02\x0a\x00\x28\x01";
        assert_eq!(settings.encode_to_vec(), golden);
        let snapshot = JobSnapshot {
            directory: 1,
            name: "s".into(),
            below: vec![3],
            time_ms: 4,
        };
        let job = BackupJob {
            name: "j".into(),
            cluster: vec![2],
            path: vec![3],
            created_ms: 4,
            last: Some(snapshot),
            pending: Some(JobSnapshot::default()),
            verified_ms: 7,
            has_allowed_snapshots: false,
        };
        let golden = b"\x0a\x01j\x12\x01\x02\x1a\x01\x03\x20\x04\
            \x2a\x0a\x08\x01\x12\x01s\x1a\x01\x03\x20\x04\x32\x00\x38\x07";
        assert_eq!(job.encode_to_vec(), golden);
    }
}
