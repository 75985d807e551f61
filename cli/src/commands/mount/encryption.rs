//! Keeps a mount's journal and disk cache off plain disks while the cluster requires encryption.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_client::FileSystem;
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_fuse_mount::MountConfig;
use tokio::time::sleep;

use super::options::Options;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A mount with a session hears of a change with each keep-alive. Others ask after this time.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(20);

/// The mount's local directories that are not known to be encrypted.
pub(super) struct PlainDirectories {
    fs: FileSystem,
    journal: Option<PathBuf>,
    cache: Option<PathBuf>,
    is_barred: bool,
}

impl PlainDirectories {
    /// Examines the directories, and records the result in `config`. Blocks.
    pub(super) fn detect(fs: &FileSystem, config: &mut MountConfig, options: &Options) -> Self {
        let is_plain = |path: &PathBuf| !RealDisk.encryption(path).is_verified();
        let has_journal = config.delegations && !config.read_only;
        let mut journal = config
            .journal
            .clone()
            .filter(|it| has_journal && is_plain(it));
        let mut cache = options.cache_dir.clone().filter(is_plain);
        if options.declare_encrypted {
            let is_relied_on = journal.take().or(cache.take()).is_some();
            fs.internal()
                .describe(|it| it.declares_encryption = is_relied_on);
        }
        config.has_plain_journal = journal.is_some();
        Self {
            fs: fs.clone(),
            journal,
            cache,
            is_barred: false,
        }
    }

    /// Follows the requirement as last heard, and passes `warn` the reason for each restriction.
    pub(super) async fn enforce(&mut self, warn: impl Fn(String)) {
        let is_required = self.fs.internal().requires_encryption();
        if std::mem::replace(&mut self.is_barred, is_required) == is_required {
            return;
        }
        let explain = |path: &Path, effect: &str| {
            if is_required {
                warn(format!(
                    "the cluster requires encryption, and {path:?} is not known to be encrypted, so the mount {effect}; \
                     use a directory on dm-crypt or fscrypt, or -o declare_encrypted if something else encrypts it"
                ));
            }
        };
        if let Some(path) = &self.journal {
            explain(path, "has no journal and commits at each close");
        }
        if let Some(path) = &self.cache {
            self.fs.internal().bar_disk_cache(is_required).await;
            explain(path, "has no disk cache");
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn follow(mut self) {
        while self.journal.is_some() || self.cache.is_some() {
            sleep(CHECK_INTERVAL).await;
            // Until a namenode replies, the last answer holds.
            let _ = self
                .fs
                .internal()
                .requires_encryption_within(ANSWER_AGE_MAX)
                .await;
            self.enforce(|reason| tracing::warn!("{reason}")).await;
        }
    }
}
