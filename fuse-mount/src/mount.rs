//! The life of a mount: what is checked before, how it comes up, and how it ends with everything committed.

mod attach;
mod moved;
mod size;

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use cairn_client::FileSystem;
use cairn_daemon::{Clock, Tasks};
use fuser::{INodeNo, Notifier};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

pub(crate) use self::attach::{Entry, mounted_at, read_table};
pub use self::attach::{check_mountpoint, is_mount, mounted_before, release_killed, remount};
pub use self::moved::look_up_if_asked;
use self::size::raise_size;
use crate::caches::{Forget, Forgets, Forgotten, KernelCaches};
use crate::config::MountConfig;
use crate::farewell::Farewell;
use crate::fs::MountedFs;
use crate::fuse::{Adapter, Interrupts, Listeners};
use crate::reads::AccessTimes;

/// What the kernel reads ahead of a sequential reader.
const READ_AHEAD_KIB: u32 = 1024;

/// How long reads wait for others to be told with them.
const READS_PAUSE: Duration = Duration::from_secs(10);

/// A mount that has failed tries for so long to store what it can, also where programs wait for ever.
const LAST_TRY: Duration = Duration::from_secs(30);

/// A mount that is up.
pub struct Mount {
    fs: Arc<MountedFs>,
    /// Takes the kernel's requests, until the folder is unmounted.
    session: thread::JoinHandle<()>,
    tasks: TaskTracker,
    /// Looks after open files, and listens to changes; ended by [`Mount::finish`].
    keepers: Tasks,
    /// Tells the cluster what is done in delegated directories; ended after all is given back.
    teller: Tasks,
    /// `None` if whoever unmounts cannot be told.
    farewell: Option<Farewell>,
    /// What the table of mounts said of it at first.
    entry: Option<Entry>,
    config: MountConfig,
}

impl Mount {
    /// Mounts. When this returns, the folder can be used. Blocks, so it is for a thread of its own.
    /// The program must begin with [`look_up_if_asked`].
    ///
    /// # Errors
    /// A sentence that says what to do.
    pub fn start(fs: FileSystem, config: MountConfig, runtime: Handle) -> anyhow::Result<Self> {
        check_mountpoint(&config.mountpoint)?;
        let mountpoint = config.mountpoint.clone();
        let (caches, forgets) = KernelCaches::new();
        let fs = MountedFs::new(fs, caches, config.cache);
        let which = if config.read_only {
            AccessTimes::Off
        } else {
            config.access_times
        };
        let fs = Arc::new(fs.with_access_times(which, Clock::system()));
        let tasks = TaskTracker::new();
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let listeners = Arc::new(Listeners::new(cpus));
        let adapter = Adapter {
            fs: fs.clone(),
            runtime: runtime.clone(),
            tasks: tasks.clone(),
            listeners: listeners.clone(),
            interrupts: Interrupts::default(),
            maps_direct: false,
        };
        let session = attach::mount(adapter, &config)?;
        let notifier = session.notifier();
        let device = session.as_fd().try_clone_to_owned();
        let device = device.context("keep the kernel's device open")?;
        let again = device.try_clone();
        listeners.listen_at(again.context("keep the kernel's device open")?);
        let serve = move || {
            if let Err(error) = session.run() {
                tracing::warn!(%error, "the kernel's requests ended with an error");
            }
        };
        let session = thread::Builder::new()
            .name("requests".to_owned())
            .spawn(serve)
            .context("start the threads of the mount")?;
        thread::Builder::new()
            .name("forgets".to_owned())
            .spawn(move || pass_on(forgets, |forget| tell(forget, &notifier, &device)))
            .context("start a thread")?;
        let (keepers, teller) = start_parts(&fs, config.delegations, &runtime);
        let entry = mounted_at(&mountpoint);
        if let Some(entry) = &entry {
            raise_read_ahead(&entry.device);
            let _runtime = runtime.enter();
            let (fs, top, device) = (fs.clone(), mountpoint.clone(), entry.device.clone());
            keepers.component("follower of working directories", |_| async move {
                moved::follow(&fs, &top, &device).await;
                anyhow::Ok(())
            });
        }
        let farewell = Farewell::of(&mountpoint);
        let farewell =
            farewell.inspect_err(|error| tracing::debug!(%error, "cannot be waited for"));
        Ok(Self {
            fs,
            session,
            tasks,
            keepers,
            teller,
            farewell: farewell.ok(),
            entry,
            config,
        })
    }

    /// True when somebody has unmounted it.
    pub fn has_ended(&self) -> bool {
        self.session.is_finished()
    }

    /// True if a part of it is dead, and what is done there would not last: it is to be finished, though it is mounted.
    pub fn has_failed(&self) -> bool {
        let parts = [&self.keepers, &self.teller];
        parts
            .iter()
            .any(|part| part.shutdown_token().is_cancelled())
    }

    /// Takes the folder away from new users; those who are in it may finish. Blocks while the kernel flushes.
    ///
    /// # Errors
    /// The system's reason.
    pub fn detach(&self) -> anyhow::Result<()> {
        // After `umount -l` another mount may have taken the place.
        anyhow::ensure!(
            mounted_at(&self.config.mountpoint) == self.entry,
            "{} does not show this mount any more",
            self.config.mountpoint.display()
        );
        attach::detach(&self.config.mountpoint)
            .with_context(|| format!("unmount {}", self.config.mountpoint.display()))
    }

    /// Commits what is left, once [`Mount::has_ended`] or [`Mount::has_failed`], and ends the session with the cluster.
    ///
    /// # Errors
    /// The first thing that could not be committed, or why it has failed.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.fs.stop_waiting();
        let failed = failure(&[&self.keepers, &self.teller]).await;
        let committed = match failed {
            Some(reason) => {
                // What needs the part that is dead waits for ever.
                let _ = timeout(LAST_TRY, self.fs.shut_down()).await;
                Err(reason)
            }
            None => {
                self.tasks.close();
                self.tasks.wait().await;
                self.keepers.kill();
                let committed = self.fs.shut_down().await;
                self.teller.kill();
                committed.context("commit what was written")
            }
        };
        if let Some(farewell) = &self.farewell {
            let word = committed.as_ref().err();
            farewell.say(&word.map(|error| format!("{error:#}")).unwrap_or_default());
        }
        committed
    }
}

/// What a mount does besides answering: without any of it, it is of no use.
fn start_parts(fs: &Arc<MountedFs>, delegations: bool, runtime: &Handle) -> (Tasks, Tasks) {
    let _runtime = runtime.enter();
    let (keepers, teller) = (Tasks::new(), Tasks::new());
    let (looks, listens, tells) = (fs.clone(), fs.clone(), fs.clone());
    keepers.component("keeper of open files", |_| async move {
        look_after(looks).await;
        anyhow::Ok(())
    });
    keepers.component("listener to changes", |_| async move {
        listens.follow_changes().await;
        anyhow::Ok(())
    });
    teller.component("teller of changes", |stop| async move {
        if delegations {
            // Ends where nothing is delegated.
            tells.tell_changes().await;
        }
        stop.cancelled().await;
        anyhow::Ok(())
    });
    (keepers, teller)
}

/// Why one of these has come to an end by itself.
async fn failure(parts: &[&Tasks]) -> Option<anyhow::Error> {
    for part in parts {
        if part.shutdown_token().is_cancelled() {
            return part.run_until_shutdown(Duration::ZERO).await.err();
        }
    }
    None
}

/// Passes on what the kernel must forget, until nobody can ask any more. Names and sizes go their own ways, and so does each part of a file:
/// `tell` may wait with one until it is done with what was asked for later, or until a page has been read.
fn pass_on(mut forgets: Forgets, tell: impl Fn(Forget) + Sync) {
    let (names, of_names) = mpsc::channel::<Forget>();
    let (sizes, of_sizes) = mpsc::channel::<Forget>();
    let (tell, mut parts) = (&tell, forgets.parts());
    thread::scope(|scope| {
        scope.spawn(move || {
            while let Some(forget) = parts.blocking_recv() {
                scope.spawn(move || tell(forget));
            }
        });
        scope.spawn(move || of_names.iter().for_each(tell));
        scope.spawn(move || of_sizes.iter().for_each(tell));
        while let Some(forget) = forgets.next_blocking() {
            // They end after these senders.
            match forget.what {
                Forgotten::Name { .. } => drop(names.send(forget)),
                Forgotten::SmallerSize { .. } => drop(sizes.send(forget)),
                Forgotten::Pages { .. }
                | Forgotten::PagesOf { .. }
                | Forgotten::Attributes { .. } => tell(forget),
            }
        }
        drop((names, sizes));
    });
}

fn tell(forget: Forget, notifier: &Notifier, device: &OwnedFd) {
    let told = match &forget.what {
        Forgotten::Pages { inode, from } => {
            let from = i64::try_from(*from).unwrap_or(i64::MAX);
            notifier.inval_inode(INodeNo(*inode), from, 0)
        }
        Forgotten::PagesOf { inode, from, to } => {
            let length = to.saturating_sub(*from);
            match (i64::try_from(*from), i64::try_from(length)) {
                // A length of 0 would mean all.
                (Ok(from), Ok(length @ 1..)) => notifier.inval_inode(INodeNo(*inode), from, length),
                _ => Ok(()),
            }
        }
        // No pages lie before the first.
        Forgotten::Attributes { inode } => notifier.inval_inode(INodeNo(*inode), -1, 0),
        // Looked up again when it is used next. To drop it would take the path from a program that works in that directory, also if the
        // name means the same as before. Kernels before 6.2 know nothing else.
        Forgotten::Name { parent, name } => {
            let (parent, name) = (INodeNo(*parent), OsStr::from_bytes(name));
            match notifier.expire_entry(parent, name) {
                Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => {
                    notifier.inval_entry(parent, name)
                }
                told => told,
            }
        }
        // By now the file may have been cut here.
        Forgotten::SmallerSize { .. } if !forget.is_wanted() => Ok(()),
        Forgotten::SmallerSize { inode, size } => raise_size(device, *inode, *size),
    };
    if let Err(error) = told {
        // The mount is gone, and all caches with it.
        tracing::debug!(what = ?forget.what, %error, "kernel not told");
    }
    forget.done();
}

/// Looks after open files for as long as the mount is up.
async fn look_after(fs: Arc<MountedFs>) {
    let open_files = async {
        loop {
            sleep(fs.keeper_pause()).await;
            fs.look_after_open_files().await;
        }
    };
    // What waits for the cluster does not hold up the others.
    let left_locks = async {
        loop {
            sleep(fs.keeper_pause()).await;
            fs.release_left_locks().await;
        }
    };
    let reads = async {
        loop {
            sleep(READS_PAUSE).await;
            fs.tell_reads().await;
        }
    };
    tokio::join!(open_files, left_locks, reads);
}

/// The kernel starts with 128 KiB, which makes eight requests of one.
/// `device` comes from the mount table: a thread that stats its own mount can outlive `kill -9`.
fn raise_read_ahead(device: &str) {
    let setting = format!("/sys/class/bdi/{device}/read_ahead_kb");
    if let Err(error) = std::fs::write(&setting, READ_AHEAD_KIB.to_string()) {
        tracing::debug!(%setting, %error, "read-ahead not raised");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use cairn_daemon::Tasks;

    use super::{failure, pass_on};
    use crate::caches::{Forgotten, KernelCaches};

    #[tokio::test]
    async fn a_part_that_panics_is_the_reason_why_the_mount_ends() {
        let (sound, dead) = (Tasks::new(), Tasks::new());
        sound.component("sound", |stop| async move {
            stop.cancelled().await;
            anyhow::Ok(())
        });
        assert!(failure(&[&sound, &dead]).await.is_none());
        dead.component("tell", |_| async { panic!("a bug") as anyhow::Result<()> });
        dead.shutdown_token().cancelled().await;
        let reason = failure(&[&sound, &dead]).await.expect("there is one");
        assert_eq!(reason.to_string(), "tell panicked: a bug");
    }

    #[tokio::test]
    async fn who_looks_for_data_does_not_wait_for_pages_of_other_files() {
        let (caches, forgets) = KernelCaches::new();
        let (told, is_told) = mpsc::channel();
        let is_told = std::sync::Mutex::new(is_told);
        let kernel = tokio::task::spawn_blocking(move || {
            pass_on(forgets, |forget| {
                if let Forgotten::Pages { .. } = forget.what {
                    // Somebody reads one who waits for a datanode.
                    let waited = is_told.lock().unwrap();
                    let waited = waited.recv_timeout(Duration::from_secs(60));
                    waited.expect("the part is told meanwhile");
                } else {
                    told.send(()).unwrap();
                }
                forget.done();
            });
        });
        caches.forget_soon(Forgotten::Pages { inode: 2, from: 0 });
        caches.write_back(3, 0, 4096).await;
        drop(caches);
        kernel.await.unwrap();
    }

    #[tokio::test]
    async fn pages_do_not_wait_for_a_name() {
        let (caches, forgets) = KernelCaches::new();
        let (pages_gone, are_gone) = mpsc::sync_channel(1);
        let are_gone = std::sync::Mutex::new(are_gone);
        let kernel = tokio::task::spawn_blocking(move || {
            pass_on(forgets, |forget| {
                match forget.what {
                    // Somebody works in the directory who waits for the pages.
                    Forgotten::Name { .. } => {
                        let waited = are_gone.lock().unwrap();
                        let waited = waited.recv_timeout(Duration::from_secs(60));
                        waited.expect("the pages are forgotten meanwhile");
                    }
                    _ => {
                        pages_gone.send(()).unwrap();
                    }
                }
                forget.done();
            });
        });
        let name = Forgotten::Name {
            parent: 1,
            name: b"name"[..].into(),
        };
        let pages = Forgotten::Pages { inode: 2, from: 0 };
        caches.forget(vec![name, pages]).await;
        drop(caches);
        kernel.await.unwrap();
    }
}
