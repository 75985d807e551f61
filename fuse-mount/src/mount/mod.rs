//! Runs the life cycle of a mount: the checks, the start, and a shutdown that commits everything.

mod cwd;
mod mountinfo;
mod mountpoint;
mod unmount;

use std::os::fd::AsFd;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

pub use self::cwd::look_up_if_asked;
use self::mountinfo::{Entry, mounted_at};
pub use self::mountinfo::{is_mount, mounted_before};
pub use self::mountpoint::{check_mountpoint, release_killed, remount};
use self::unmount::ExitSocket;
pub use self::unmount::Unmounting;
use crate::coherence::invalidate::Invalidator;
use crate::config::{AccessTimes, MountConfig};
use crate::fs::MountedFs;
use crate::fuse::notify::{notify, pass_on};
use crate::fuse::{Adapter, Interrupts, Workers, session};
use anyhow::Context;
use cairn_client::FileSystem;
use cairn_daemon::{Clock, Tasks};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

/// What the kernel reads ahead of a sequential reader.
const READ_AHEAD_KIB: u32 = 1024;

/// How long access time updates linger, so that they are flushed in batches.
const READS_PAUSE: Duration = Duration::from_secs(10);

/// How long a failed mount tries to commit what it can, even if programs would wait forever.
const LAST_TRY: Duration = Duration::from_secs(30);

/// A running mount.
pub struct Mount {
    fs: Arc<MountedFs>,
    /// Serves the kernel's requests until the file system is unmounted.
    session: thread::JoinHandle<()>,
    tasks: TaskTracker,
    /// Maintains open files and follows the change feed. [`Mount::finish`] stops these tasks.
    keepers: Tasks,
    /// Flushes pending operations. It is stopped after all delegations are returned.
    flusher: Tasks,
    /// Reports the final result to the process that unmounts. `None` if it could not be bound.
    exit_socket: Option<ExitSocket>,
    /// The mount's entry in the mount table at the start.
    entry: Option<Entry>,
    config: MountConfig,
}

impl Mount {
    /// Mounts the file system, which is usable when this returns. Blocks, so call it on its own
    /// thread. The program must begin with [`look_up_if_asked`].
    ///
    /// # Errors
    /// The message says what the user can do.
    pub fn start(fs: FileSystem, config: MountConfig, runtime: Handle) -> anyhow::Result<Self> {
        check_mountpoint(&config.mountpoint)?;
        let mountpoint = config.mountpoint.clone();
        let (caches, forgets) = Invalidator::new();
        let fs = MountedFs::with_cache_size(fs, caches, config.cache, config.cache_bytes);
        let which = if config.read_only {
            AccessTimes::Off
        } else {
            config.access_times
        };
        let fs = Arc::new(fs.with_access_times(which, config.strict_access_times, Clock::system()));
        let tasks = TaskTracker::new();
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let workers = Arc::new(Workers::new(cpus));
        let adapter = Adapter {
            fs: fs.clone(),
            runtime: runtime.clone(),
            tasks: tasks.clone(),
            workers: workers.clone(),
            interrupts: Interrupts::default(),
            maps_direct: false,
        };
        let session = session::mount(adapter, &config)?;
        let notifier = session.notifier();
        let device = session.as_fd().try_clone_to_owned();
        let device = device.context("duplicate the FUSE device descriptor")?;
        let again = device.try_clone();
        workers.listen_at(again.context("duplicate the FUSE device descriptor")?);
        let serve = move || {
            if let Err(error) = session.run() {
                tracing::warn!(%error, "the FUSE session failed");
            }
        };
        let session = thread::Builder::new()
            .name("requests".to_owned())
            .spawn(serve)
            .context("start the threads of the mount")?;
        thread::Builder::new()
            .name("forgets".to_owned())
            .spawn(move || pass_on(forgets, |forget| notify(forget, &notifier, &device)))
            .context("start a thread")?;
        let (keepers, flusher) = start_parts(&fs, &config, &runtime);
        let entry = mounted_at(&mountpoint);
        if let Some(entry) = &entry {
            raise_read_ahead(&entry.device);
            let _runtime = runtime.enter();
            let (fs, top, device) = (fs.clone(), mountpoint.clone(), entry.device.clone());
            keepers.component("working directory tracker", |_| async move {
                cwd::follow(&fs, &top, &device).await;
                anyhow::Ok(())
            });
        }
        let exit_socket = ExitSocket::of(&mountpoint);
        let exit_socket = exit_socket.inspect_err(
            |error| tracing::debug!(%error, "cannot create the socket that `dfs umount` waits on"),
        );
        Ok(Self {
            fs,
            session,
            tasks,
            keepers,
            flusher,
            exit_socket: exit_socket.ok(),
            entry,
            config,
        })
    }

    /// Whether the file system has been unmounted.
    pub fn has_ended(&self) -> bool {
        self.session.is_finished()
    }

    /// Whether a background task has died, so that changes would not be durable. The caller must
    /// then finish the mount, although it is still mounted.
    pub fn has_failed(&self) -> bool {
        let parts = [&self.keepers, &self.flusher];
        parts
            .iter()
            .any(|part| part.shutdown_token().is_cancelled())
    }

    /// Unmounts lazily: programs that already use the mount may finish. Blocks while the kernel
    /// flushes.
    ///
    /// # Errors
    /// The mount point no longer shows this mount, or the system refused the unmount.
    pub fn detach(&self) -> anyhow::Result<()> {
        // After `umount -l` another mount may have taken the place.
        anyhow::ensure!(
            mounted_at(&self.config.mountpoint) == self.entry,
            "this file system is no longer mounted at {}",
            self.config.mountpoint.display()
        );
        mountpoint::detach(&self.config.mountpoint)
            .with_context(|| format!("unmount {}", self.config.mountpoint.display()))
    }

    /// Commits what is left and ends the session with the cluster. Call this once
    /// [`Mount::has_ended`] or [`Mount::has_failed`] is true.
    ///
    /// # Errors
    /// The first commit that failed, or the reason why the mount failed.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.fs.stop_waiting();
        let failed = failure(&[&self.keepers, &self.flusher]).await;
        let committed = match failed {
            Some(reason) => {
                // Work that needs the dead task would wait forever.
                let _ = timeout(LAST_TRY, self.fs.shut_down()).await;
                Err(reason)
            }
            None => {
                self.tasks.close();
                self.tasks.wait().await;
                self.keepers.kill();
                let committed = self.fs.shut_down().await;
                self.flusher.kill();
                committed.context("commit pending writes")
            }
        };
        if let Some(exit_socket) = &self.exit_socket {
            let word = committed.as_ref().err();
            exit_socket.say(&word.map(|error| format!("{error:#}")).unwrap_or_default());
        }
        committed
    }
}

/// Starts the background tasks. The mount cannot work without any one of them.
fn start_parts(fs: &Arc<MountedFs>, config: &MountConfig, runtime: &Handle) -> (Tasks, Tasks) {
    let delegations = config.delegations;
    let _runtime = runtime.enter();
    let (keepers, flusher) = (Tasks::new(), Tasks::new());
    let (keeper_fs, feed_fs, flusher_fs) = (fs.clone(), fs.clone(), fs.clone());
    keepers.component("open file maintenance", |_| async move {
        look_after(keeper_fs).await;
        anyhow::Ok(())
    });
    keepers.component("change feed", |_| async move {
        feed_fs.follow_changes().await;
        anyhow::Ok(())
    });
    if !config.read_only {
        let fs = fs.clone();
        keepers.component("defragmenter", |_| async move {
            fs.run_defragmenter().await;
            anyhow::Ok(())
        });
    }
    flusher.component("flusher", |stop| async move {
        if delegations {
            // Runs until the task is killed.
            flusher_fs.run_write_behind().await;
        }
        stop.cancelled().await;
        anyhow::Ok(())
    });
    (keepers, flusher)
}

/// Returns the error of the first task group that has stopped by itself.
async fn failure(parts: &[&Tasks]) -> Option<anyhow::Error> {
    for part in parts {
        if part.shutdown_token().is_cancelled() {
            return part.run_until_shutdown(Duration::ZERO).await.err();
        }
    }
    None
}

/// Maintains open files, leftover locks and access times for as long as the mount is up.
async fn look_after(fs: Arc<MountedFs>) {
    let open_files = async {
        loop {
            sleep(fs.keeper_pause()).await;
            fs.look_after_open_files().await;
        }
    };
    // Separate loops, so that one that waits for the cluster does not delay the others.
    let left_locks = async {
        loop {
            sleep(fs.keeper_pause()).await;
            fs.release_left_locks().await;
        }
    };
    let reads = async {
        loop {
            sleep(READS_PAUSE).await;
            fs.flush_access_times().await;
        }
    };
    tokio::join!(open_files, left_locks, reads);
}

/// Raises the kernel's read-ahead from its default of 128 KiB, which splits one request into eight.
/// `device` comes from the mount table, because a thread that stats its own mount can outlive
/// `kill -9`.
fn raise_read_ahead(device: &str) {
    let setting = format!("/sys/class/bdi/{device}/read_ahead_kb");
    if let Err(error) = std::fs::write(&setting, READ_AHEAD_KIB.to_string()) {
        tracing::debug!(%setting, %error, "cannot increase read-ahead");
    }
}

#[cfg(test)]
mod tests {
    use cairn_daemon::Tasks;

    use super::failure;

    #[tokio::test]
    async fn a_part_that_panics_is_the_reason_why_the_mount_ends() {
        let (sound, dead) = (Tasks::new(), Tasks::new());
        sound.component("sound", |stop| async move {
            stop.cancelled().await;
            anyhow::Ok(())
        });
        assert!(failure(&[&sound, &dead]).await.is_none());
        dead.component("flusher", |_| async {
            panic!("a bug") as anyhow::Result<()>
        });
        dead.shutdown_token().cancelled().await;
        let reason = failure(&[&sound, &dead]).await.expect("there is one");
        assert_eq!(reason.to_string(), "flusher panicked: a bug");
    }
}
