//! Feature levels: the version of the rules and formats that all nodes of a cluster follow (ADR 11).

/// The level at which every log begins, and that of software which reports none.
pub const FIRST: u32 = 1;

/// Adds backup holds, recovery and pausing.
pub const BACKUP: u32 = 2;

/// Adds shared delegations, delegations that cover files, and the rewriting of fragmented files.
pub const DELEGATIONS: u32 = 3;

/// Adds what HDFS clients need: write leases, request keys, block sizes, and the table of user and group names.
pub const HDFS: u32 = 4;

/// Adds the trash and protected hard links.
pub const TRASH: u32 = 5;

/// Adds the end-of-command pass, the table of hard links, and quotas.
pub const QUOTAS: u32 = 6;

/// Adds snapshots of directories.
pub const SNAPSHOTS: u32 = 7;

/// Adds what the S3 gateway needs: object records, implicit directories and S3 keys.
pub const S3: u32 = 8;

/// Adds what exact restores need, and corrects the rules of the trash, quotas, snapshots and objects.
pub const RESTORES: u32 = 9;

/// Adds the settings of background work.
pub const SCALE: u32 = 10;

/// Adds the rules of HDFS for times, attributes and checksum types, and the retiring of names.
pub const HADOOP: u32 = 11;

/// Adds storage policies: erasure coding and storage classes.
pub const STORAGE: u32 = 12;

/// Adds logins, delegation tokens with a renewer, and the rotation of the token key.
pub const IDENTITY: u32 = 13;

/// Adds mirrors, and the fence around their read-only side.
pub const MIRRORS: u32 = 14;

/// The one level that all changes of version 0.4.0 share.
pub const V0_4: u32 = 15;

/// The one level that all changes of version 0.5.0 share.
pub const V0_5: u32 = 16;

/// The one level that all changes of version 0.6.0 share.
pub const V0_6: u32 = 17;

/// The highest level that this software supports.
pub const SUPPORTED: u32 = V0_6;

/// The level of the previous release. A leader raises an older cluster to it before it serves, so
/// only apply, which replays old logs, may test for a level up to this one.
pub const FLOOR: u32 = V0_5;

/// The highest level whose rules are final. Tests require its recordings.
pub const RECORDED: u32 = V0_6;

const _: () = assert!(
    SUPPORTED <= RECORDED + 1,
    "record the open level before adding another"
);

/// The level that a message field stands for. Software of level 1 does not send the field.
pub fn reported(field: u32) -> u32 {
    field.max(FIRST)
}
