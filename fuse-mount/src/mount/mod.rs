//! Runs the life cycle of a mount: the checks, the start, and a shutdown that commits everything.

mod acquire;
mod connection;
mod control;
mod cwd;
mod detached;
mod duplicates;
mod journals;
mod lock_lists;
mod mountinfo;
mod mountpoint;
mod requests;
mod snapshot;
mod systemd;
mod unmount;
mod watchdog;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use self::acquire::Peers;
use self::connection::Connection;
use self::control::Control;
pub use self::control::serving_instance;
pub use self::cwd::look_up_if_asked;
pub use self::journals::remove_if_unused;
pub use self::mountinfo::is_mount;
use self::mountinfo::mounted_at;
pub use self::mountpoint::{check_mountpoint, release_killed, remount};
pub use self::requests::{flush_mounts_of_token, previous_arguments};
pub use self::snapshot::SnapshotMount;
use self::unmount::ExitSocket;
pub use self::unmount::Unmounting;
use crate::coherence::invalidate::Invalidator;
use crate::config::{AccessTimes, HELD_CACHE_MAX, MountConfig};
use crate::fs::MountedFs;
use crate::fuse::Server;
use crate::inode::open_list::OpenList;
use crate::link::store;
use anyhow::Context;
use cairn_client::FileSystem;
use cairn_daemon::disk::MountEntry;
use cairn_daemon::{Clock, Tasks};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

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
    server: Arc<Server>,
    /// Waits for a successor until `stop_control` is cancelled.
    control: Option<thread::JoinHandle<Control>>,
    stop_control: CancellationToken,
    /// Cancelled once another process has the mount.
    retired: CancellationToken,
    peers: Peers,
    /// Only a mount with a holder needs one.
    watchdog: Option<std::process::Child>,
    /// Maintains open files and follows the change feed. [`Mount::finish`] stops these tasks.
    keepers: Tasks,
    /// Flushes pending operations. It is stopped after all delegations are returned.
    flusher: Tasks,
    /// Reports the final result to the process that unmounts. `None` if it could not be bound.
    exit_socket: Option<ExitSocket>,
    _announcement: Option<detached::Announcement>,
    /// The mount's entry in the mount table at the start.
    entry: Option<MountEntry>,
    config: MountConfig,
}

impl Mount {
    /// Mounts the file system or takes it over. It is usable when this returns. Blocks, so call it
    /// on its own thread. The program must begin with [`look_up_if_asked`].
    ///
    /// # Errors
    /// The message says what the user can do.
    pub fn start(
        client: FileSystem,
        mut config: MountConfig,
        runtime: Handle,
    ) -> anyhow::Result<Self> {
        let _starting = acquire::lock_start(&config.takeover)?;
        let mountpoint = config.mountpoint.clone();
        let mut peers = Peers::default();
        let (connection, server) = serve(client, &mut config, &mut peers, &runtime)?;
        let (fs, server) = (server.fs.clone(), Arc::new(server));
        let (keepers, flusher) = start_parts(&fs, &config, &runtime);
        let entry = mounted_at(&mountpoint);
        if let Some(entry) = &entry {
            raise_read_ahead(&entry.device);
            if let Err(error) = fs.direct_reads.open_control(&entry.device) {
                tracing::debug!(%error, "cannot open the connection's control files");
            }
            let _runtime = runtime.enter();
            let (fs, top, device) = (fs.clone(), mountpoint.clone(), entry.device.clone());
            keepers.component("working directory tracker", |_| async move {
                cwd::follow(&fs, &top, &device).await;
                anyhow::Ok(())
            });
        }
        let device = &connection.identity.device;
        let announcement = duplicates::announce(&config, &connection.identity.cluster, device);
        let exit_socket = ExitSocket::of(&mountpoint);
        let exit_socket = exit_socket.inspect_err(
            |error| tracing::debug!(%error, "cannot create the socket that `dfs umount` waits on"),
        );
        let watchdog = config.takeover.holder.as_ref().and_then(|_| {
            watchdog::start(&connection.device)
                .inspect_err(|error| tracing::warn!(%error, "cannot start the watchdog"))
                .ok()
        });
        let (stop_control, retired) = (CancellationToken::new(), CancellationToken::new());
        let mut control = Control {
            server: server.clone(),
            connection,
            config: config.clone(),
            runtime,
            holder: peers.holder.take(),
            retired: retired.clone(),
        };
        control.supply_holder();
        let listeners = control::listen(entry.as_ref(), config.takeover.control.as_deref());
        let stop = stop_control.clone();
        let control = thread::Builder::new()
            .name("control".to_owned())
            .spawn(move || control.run(listeners, &stop))
            .context("start a thread")?;
        Ok(Self {
            fs,
            server,
            control: Some(control),
            stop_control,
            retired,
            peers,
            watchdog,
            keepers,
            flusher,
            exit_socket: exit_socket.ok(),
            _announcement: announcement,
            entry,
            config,
        })
    }

    /// Makes the next fsync of each directory fail, because the previous mount's journal is gone.
    pub fn report_lost_journal(&self) {
        self.fs.record_unplaced_loss();
    }

    /// Tells systemd that this process serves the mount, and lets the previous one exit. Blocks.
    pub fn announce(&mut self) {
        if let Some(Err(error)) = self.peers.systemd.as_ref().map(|it| it.become_main()) {
            tracing::warn!(%error, "cannot notify systemd");
        }
        self.peers.predecessor = None;
    }

    /// Whether another process has taken the mount over.
    pub fn is_handed_over(&self) -> bool {
        self.retired.is_cancelled()
    }

    /// Waits for a takeover in progress, and accepts no other.
    async fn stop_control(&mut self) -> Option<Control> {
        self.stop_control.cancel();
        let thread = self.control.take()?;
        spawn_blocking(move || thread.join()).await.ok()?.ok()
    }

    /// Stops without unmounting, and leaves the open files with the holder for the next process.
    ///
    /// # Errors
    /// The open files are lost, as in a crash. Their data was committed if that was possible.
    pub async fn leave(mut self) -> anyhow::Result<()> {
        if let Some(control) = self.stop_control().await.filter(|_| !self.is_handed_over())
            && let Err(error) = spawn_blocking(move || control.leave()).await?
        {
            let _ = timeout(LAST_TRY, self.fs.commit_all()).await;
            return Err(error.context("leave the open files with the holder"));
        }
        self.finish().await
    }

    /// Whether the file system has been unmounted.
    pub fn has_ended(&self) -> bool {
        self.server.has_ended()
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
        // After `umount -l` another mount may have taken the place. A remount changes only the options.
        let identity = |it: MountEntry| (it.kind, it.device, it.user);
        anyhow::ensure!(
            mounted_at(&self.config.mountpoint).map(identity) == self.entry.clone().map(identity),
            "this file system is no longer mounted at {}",
            self.config.mountpoint.display()
        );
        mountpoint::detach(&self.config.mountpoint)
            .with_context(|| format!("unmount {}", self.config.mountpoint.display()))
    }

    /// Commits what is left and ends the session with the cluster. Call this once
    /// [`Mount::has_ended`], [`Mount::is_handed_over`] or [`Mount::has_failed`] is true.
    ///
    /// # Errors
    /// The first commit that failed, or the reason why the mount failed.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        // After an unmount no takeover can succeed, so the last commits need not wait for the thread.
        self.stop_control.cancel();
        let has_ended = self.has_ended();
        let _control = match has_ended {
            true => None,
            false => self.stop_control().await,
        };
        if self.is_handed_over() {
            if let Some(watchdog) = &mut self.watchdog {
                // It must not fail the successor's requests.
                let _ = watchdog.kill().and_then(|()| watchdog.wait());
            }
            self.keepers.kill();
            self.flusher.kill();
            self.fs.write_behind.close_journal().await;
            if let Some(exit_socket) = &self.exit_socket {
                exit_socket.say("");
            }
            return Ok(());
        }
        self.fs.stop_waiting();
        let failed = failure(&[&self.keepers, &self.flusher]).await;
        let committed = match failed {
            Some(reason) => {
                // Work that needs the dead task would wait forever.
                let _ = timeout(LAST_TRY, self.fs.shut_down()).await;
                Err(reason)
            }
            None => {
                self.server.tasks.close();
                self.server.tasks.wait().await;
                self.keepers.kill();
                let committed = self.fs.shut_down().await;
                self.flusher.kill();
                committed.context("commit pending writes")
            }
        };
        if has_ended {
            lock_lists::remove_obsolete();
        }
        if let Some(exit_socket) = &self.exit_socket {
            let word = committed.as_ref().err();
            exit_socket.say(&word.map(|error| format!("{error:#}")).unwrap_or_default());
        }
        committed
    }
}

/// Gets a connection to the kernel and starts to serve its requests. Blocks.
fn serve(
    client: FileSystem,
    config: &mut MountConfig,
    peers: &mut Peers,
    runtime: &Handle,
) -> anyhow::Result<(Connection, Server)> {
    let context = format!("take over {}", config.mountpoint.display());
    let found = peers
        .find(config, &client.cluster_id())
        .context(context.clone())?;
    anyhow::ensure!(
        !config.read_only || found.as_ref().is_none_or(|(it, _)| it.identity.read_only),
        "{context}: a takeover cannot make a mount read-only; unmount it first"
    );
    config.read_only |= found.as_ref().is_some_and(|(it, _)| it.identity.read_only);
    let is_held = config.takeover.holder.is_some();
    if is_held {
        config.cache = config.cache.min(HELD_CACHE_MAX);
    }
    let access_times = if config.read_only {
        AccessTimes::Off
    } else {
        config.access_times
    };
    let (invalidator, invalidations) = Invalidator::new();
    let mut fs = MountedFs::with_cache_size(client, invalidator, config.cache, config.cache_bytes)
        .with_plain_journal(config.has_plain_journal)
        .with_access_times(access_times, config.strict_access_times, Clock::system());
    let existing = found.as_ref().map(|(it, _)| &it.identity);
    runtime.block_on(fs.choose_root(config.directory.as_deref(), existing))?;
    // A refusal at this point leaves no journal behind. `Peers::mount` repeats the check.
    if !is_mount(&config.mountpoint) {
        duplicates::check(config, &fs, peers.replaced.as_deref(), runtime)?;
    }
    runtime.block_on(fs.map_ids(config, existing))?;
    let is_takeover = matches!(found, Some((_, Some(_))));
    let replayed = journals::start(&fs, config, (is_takeover, found.is_some()), runtime)?;
    let (fs, connection, standby) = match found {
        Some((mut connection, snapshot)) => {
            connection
                .identity
                .arguments
                .clone_from(&config.takeover.arguments);
            connection.identity_file = store(&connection.identity)?;
            let (fs, standby) = peers
                .resume(fs, &connection, snapshot, &replayed, runtime)
                .context(context)?;
            (fs, connection, standby)
        }
        None => {
            let fs = Arc::new(fs);
            let (connection, standby) = peers.mount(&fs, config, runtime)?;
            (fs, connection, standby)
        }
    };
    if is_held {
        fs.keep_open_list(OpenList::read(connection.open_list.try_clone()?)?)?;
    } else if let Err(error) = lock_lists::start(&fs, &config.mountpoint, &connection.identity) {
        tracing::debug!(%error, "cannot list the mount's locks for a mount after a crash");
    }
    for journal in replayed {
        // It is empty, and the next mount tries again.
        let _ = journal.remove();
    }
    let server = standby
        .serve(&connection.device, invalidations, is_held)
        .context("start the threads of the mount")?;
    Ok((connection, server))
}

/// Starts the background tasks. The mount cannot work without any one of them.
fn start_parts(fs: &Arc<MountedFs>, config: &MountConfig, runtime: &Handle) -> (Tasks, Tasks) {
    let delegations = config.delegations;
    let mountpoint = std::path::absolute(&config.mountpoint).unwrap_or_default();
    fs.client
        .internal()
        .describe(|it| it.mount_point = mountpoint.display().to_string());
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
            fs.stranded_holders.refresh().await;
        }
    };
    let reads = async {
        loop {
            sleep(READS_PAUSE).await;
            fs.flush_access_times().await;
        }
    };
    tokio::join!(
        open_files,
        left_locks,
        reads,
        fs.keep_orphan_locks(),
        fs.follow_groups()
    );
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
