//! The settings of a mount.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use cairn_protocol::names::is_table_id;

/// Which reads update access times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessTimes {
    /// No read does.
    Off,
    /// All reads except those of directories.
    NotOfDirectories,
    /// All reads.
    #[default]
    On,
}

/// The default of [`MountConfig::cache_bytes`], unless memory is short.
pub(crate) const CACHE_BYTES_DEFAULT: usize = 256 << 20;

/// The longest TTL on a mount with a holder. After a crash the successor does not know what the
/// kernel has cached, so that has to expire.
pub(crate) const HELD_CACHE_MAX: Duration = Duration::from_secs(30);

/// Settings of one mount.
#[derive(Clone, Debug)]
pub struct MountConfig {
    /// The empty directory to mount on.
    pub mountpoint: PathBuf,
    /// What `mount` and `df` show as the source.
    pub source: String,
    /// The directory of the cluster that is mounted. The default is the root, and in a takeover that of the mount.
    pub directory: Option<Vec<u8>>,
    /// Rejects all changes through this mount.
    pub read_only: bool,
    /// Lets users other than the one who mounts use it. Needs root, or `user_allow_other` in
    /// /etc/fuse.conf.
    pub allow_other: bool,
    /// The user did not ask for `allow_other`. A mount that acts as one user of the cluster then
    /// admits only root and the local user who stands for that user.
    pub is_allow_other_implied: bool,
    /// Permits other mounts of the same cluster beside this one, as `nosharecache` does.
    pub is_unshared: bool,
    /// The local uid and gid that stand for the mount's user in the cluster. Without `allow_other`,
    /// the default is those of this process.
    pub local_user: Option<(u32, u32)>,
    /// The TTL of names, attributes and pages in the kernel's caches while the change feed keeps
    /// them coherent. An open always revalidates. Default 1 h.
    pub cache: Duration,
    /// Approximate memory for cached names, attributes and small files. Default 256 MiB.
    pub cache_bytes: usize,
    /// Lets the mount acquire directory delegations, under which it applies operations locally and
    /// flushes them later in batches.
    pub delegations: bool,
    /// The local directory for journals. Without one, a close and each change of a name wait for
    /// their commit.
    pub journal: Option<PathBuf>,
    /// The journal is not encrypted, so the mount writes none while the cluster requires encryption.
    pub has_plain_journal: bool,
    /// Which reads update access times.
    pub access_times: AccessTimes,
    /// Whether each of those reads does (`strictatime`), instead of those that `relatime` selects.
    pub strict_access_times: bool,
    /// Options that the kernel understands by itself: `nosuid`, `nodev`, `noexec`, `noatime` …
    pub kernel_options: Vec<String>,
    /// How the mount passes from one process to the next.
    pub takeover: TakeoverConfig,
    /// Applies to the owners and ACLs that programs set, while they restore a backup.
    pub owners: Option<OwnerTranslation>,
}

/// Maps the ids of another cluster's name table to those of this cluster.
#[derive(Clone, Debug, Default)]
pub struct OwnerTranslation {
    /// For owners, and for users in ACLs.
    pub users: HashMap<u32, u32>,
    /// For groups.
    pub groups: HashMap<u32, u32>,
}

impl OwnerTranslation {
    /// `None` for an id of a name table that has no translation: here it may mean another user.
    pub(crate) fn apply(map: &HashMap<u32, u32>, id: u32) -> Option<u32> {
        map.get(&id).copied().or((!is_table_id(id)).then_some(id))
    }
}

/// Settings for a mount that outlives its process.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TakeoverConfig {
    /// Continues the mount that is at the mount point, if there is one.
    pub is_enabled: bool,
    /// A socket at which a successor in another network namespace finds this process.
    pub control: Option<PathBuf>,
    /// What keeps the mount connected after a crash.
    pub holder: Option<HolderAddress>,
    /// The name that this process reports at its control socket.
    pub instance: String,
    /// The command line from which a successor inherits, with a NUL after each argument.
    pub arguments: Vec<u8>,
}

/// Where a mount's descriptors are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HolderAddress {
    /// In the descriptor store of the service that runs this process.
    Systemd,
    /// With the [`Holder`](crate::Holder) at this socket.
    Socket(PathBuf),
}

impl MountConfig {
    /// Returns the default settings.
    pub fn new(mountpoint: PathBuf, source: String) -> Self {
        Self {
            mountpoint,
            source,
            directory: None,
            read_only: false,
            allow_other: false,
            is_allow_other_implied: false,
            is_unshared: false,
            local_user: None,
            cache: Duration::from_secs(3600),
            cache_bytes: (cairn_client::default_budget() / 3 * 4)
                .clamp(16 << 20, CACHE_BYTES_DEFAULT),
            delegations: true,
            journal: None,
            has_plain_journal: false,
            access_times: AccessTimes::On,
            strict_access_times: false,
            kernel_options: Vec::new(),
            takeover: TakeoverConfig::default(),
            owners: None,
        }
    }
}
