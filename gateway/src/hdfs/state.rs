//! The state that the connections of both HDFS ports share.

use std::ops::Deref;
use std::sync::Arc;

use cairn_daemon::config::HdfsProtection;
use cairn_protocol::fair::FairPool;

use super::keys::Key;
use super::rpc::Logins;
use super::transfer::Readers;
use crate::hadoop::shared_keys::KeyCache;
use crate::monitor::Monitor;

/// Bytes of large HDFS frames in memory at once. They are outside the gateway's budget, because a
/// call holds its frame while it waits for that.
const HDFS_FRAMES_BYTES_MAX: u64 = 64 << 20;

pub(crate) struct HdfsState {
    monitor: Arc<Monitor>,
    readers: Readers,
    /// One permit for each byte of [`HDFS_FRAMES_BYTES_MAX`].
    hdfs_frames: FairPool,
    /// The same for SASL messages, which are read while the frame inside them holds its share.
    wrapped_frames: FairPool,
    keys: KeyCache<Key>,
    logins: Logins,
}

impl HdfsState {
    pub(crate) fn new(monitor: Arc<Monitor>) -> Self {
        Self {
            monitor,
            readers: Readers::default(),
            keys: KeyCache::default(),
            logins: Logins::default(),
            wrapped_frames: FairPool::with_headroom(HDFS_FRAMES_BYTES_MAX),
            hdfs_frames: FairPool::with_headroom(HDFS_FRAMES_BYTES_MAX),
        }
    }

    pub(crate) fn readers(&self) -> &Readers {
        &self.readers
    }

    pub(crate) fn hdfs_frames(&self) -> &FairPool {
        &self.hdfs_frames
    }

    pub(super) fn wrapped_frames(&self) -> &FairPool {
        &self.wrapped_frames
    }

    pub(super) fn keys(&self) -> &KeyCache<Key> {
        &self.keys
    }

    pub(super) fn logins(&self) -> &Logins {
        &self.logins
    }

    /// Whether `privacy` is the only protection. Clients are then told to encrypt, whatever their settings.
    pub(super) fn encrypts_all_data(&self) -> bool {
        self.wants_tokens()
            && self
                .settings()
                .hdfs_protections()
                .iter()
                .all(|it| *it == HdfsProtection::Privacy)
    }
}

impl Deref for HdfsState {
    type Target = Arc<Monitor>;

    fn deref(&self) -> &Self::Target {
        &self.monitor
    }
}
