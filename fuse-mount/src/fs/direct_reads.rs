//! Keeps the direct reads of one file from blocking the other readers of the mount.
//!
//! The kernel sends direct I/O and read-ahead as background requests, of which it allows only so many.
//! That limit must be low, because each write among them takes memory. While direct reads are stuck,
//! the mount raises it through the kernel's control file system, if it has access to that.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// A read that takes longer gives up its place among the background requests.
const STUCK_AFTER: Duration = Duration::from_millis(250);

/// The most that the direct reads of one file fetch at once. The others wait without memory.
const FILE_BYTES_MAX: usize = 16 << 20;

/// The usual limit on background requests.
pub(crate) fn background_max() -> u16 {
    // Writes of 1 MiB each then take at most half of their budget again.
    (cairn_client::default_budget() >> 21).clamp(16, 64) as u16
}

#[derive(Debug, Default)]
pub(crate) struct DirectReads {
    /// The connection's `max_background` and `congestion_threshold`.
    control: OnceLock<[File; 2]>,
    /// Never held across a wait.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    stuck_count: u32,
    /// By how much the limit is raised.
    raised: u32,
    files: BTreeMap<InodeId, Weak<Semaphore>>,
}

struct StuckRead<'a>(&'a DirectReads);

impl Drop for StuckRead<'_> {
    fn drop(&mut self) {
        self.0.count_stuck(-1);
    }
}

impl DirectReads {
    /// `device` is the mount's `0:minor`.
    pub(crate) fn open_control(&self, device: &str) -> io::Result<()> {
        let number = device.trim_start_matches("0:");
        let open = |name: &str| {
            let path = format!("{number}/{name}");
            let mounted = File::options()
                .write(true)
                .open(format!("/sys/fs/fuse/connections/{path}"));
            mounted.or_else(|_| {
                // A container lacks that mount. This one is attached nowhere.
                let context = fsopen("fusectl", FsOpenFlags::FSOPEN_CLOEXEC)?;
                fsconfig_create(&context)?;
                let top = fsmount(
                    &context,
                    FsMountFlags::FSMOUNT_CLOEXEC,
                    MountAttrFlags::empty(),
                )?;
                io::Result::Ok(
                    openat(top, path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?.into(),
                )
            })
        };
        let files = [open("max_background")?, open("congestion_threshold")?];
        self.control.get_or_init(|| files);
        // A predecessor may have left it raised.
        self.raise(0)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn raise(&self, by: u32) -> io::Result<()> {
        let limit = (u32::from(background_max()) + by).min(u16::MAX.into());
        for (mut file, value) in self
            .control
            .get()
            .into_iter()
            .flatten()
            .zip([limit, limit / 4 * 3])
        {
            file.write_all(value.to_string().as_bytes())?;
        }
        Ok(())
    }

    fn count_stuck(&self, change: i32) {
        let mut state = self.lock();
        state.stuck_count = state.stuck_count.saturating_add_signed(change);
        // In large steps, so that even a deep queue is soon taken in.
        let wanted = match state.stuck_count {
            0 => 0,
            count => 4 * count.next_power_of_two(),
        };
        if std::mem::replace(&mut state.raised, wanted) != wanted
            && let Err(error) = self.raise(wanted)
        {
            tracing::debug!(%error, "cannot change the limit on background requests");
        }
    }

    /// Runs a direct read of `length` bytes in its turn.
    pub(crate) async fn run<T>(
        &self,
        inode: InodeId,
        length: u32,
        read: impl Future<Output = T>,
    ) -> T {
        let turns = {
            let files = &mut self.lock().files;
            files
                .get(&inode)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| {
                    files.retain(|_, it| it.strong_count() > 0);
                    let turns = Arc::new(Semaphore::new(FILE_BYTES_MAX));
                    files.insert(inode, Arc::downgrade(&turns));
                    turns
                })
        };
        let mut read = pin!(async {
            // The semaphore is never closed.
            let _turn = turns.acquire_many(length).await;
            read.await
        });
        if let Ok(result) = timeout(STUCK_AFTER, read.as_mut()).await {
            return result;
        }
        self.count_stuck(1);
        let _stuck = StuckRead(self);
        read.await
    }
}
