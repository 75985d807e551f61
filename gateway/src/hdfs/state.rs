//! The state that the connections of both HDFS ports share.

use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::Semaphore;

use super::transfer::Readers;
use crate::monitor::Monitor;

/// Bytes of large HDFS frames in memory at once. HTTP has its own budget, so neither starves the other.
const HDFS_FRAMES_BYTES_MAX: usize = 64 << 20;

pub(crate) struct HdfsState {
    monitor: Arc<Monitor>,
    readers: Readers,
    /// One permit for each byte of [`HDFS_FRAMES_BYTES_MAX`].
    hdfs_frames: Arc<Semaphore>,
}

impl HdfsState {
    pub(crate) fn new(monitor: Arc<Monitor>) -> Self {
        Self {
            monitor,
            readers: Readers::default(),
            hdfs_frames: Arc::new(Semaphore::new(HDFS_FRAMES_BYTES_MAX)),
        }
    }

    pub(crate) fn readers(&self) -> &Readers {
        &self.readers
    }

    pub(crate) fn hdfs_frames(&self) -> &Arc<Semaphore> {
        &self.hdfs_frames
    }
}

impl Deref for HdfsState {
    type Target = Arc<Monitor>;

    fn deref(&self) -> &Self::Target {
        &self.monitor
    }
}
