//! `dfs mount`: the cluster as a folder.

mod background;
mod disk_cache;
mod encryption;
mod helper;
mod inherit;
mod journal;
mod options;
mod snapshot;
mod source;
mod takeover;

use std::ffi::OsString;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use cairn_daemon::telemetry::init_logs;
use cairn_fuse_mount::{
    Mount as Mounted, MountConfig, is_mount, journal_links, previous_arguments, remount,
};
use cairn_protocol::config::path;
use clap::{Args, ValueHint};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use self::encryption::PlainDirectories;
use self::options::Options;
use self::source::Source;
use super::{ignores_hangups, unless_interrupted};
use crate::cluster;
use crate::global::Global;
use crate::output::quoted;
use crate::session::{Ending, Usage, complain, told};

pub(crate) use self::helper::as_helper;
pub(super) use self::journal::check_nothing_waits;

/// How often we look whether somebody has unmounted.
const LOOK: Duration = Duration::from_millis(50);

/// How long mount(8) waits for the cluster without `_netdev`, as it does for NFS.
const HELPER_RETRY: Duration = Duration::from_secs(120);

/// Mount the cluster, or one directory of it, on an empty directory.
///
/// The command returns when the mount is ready. `dfs umount MOUNTPOINT` flushes all pending changes
/// and unmounts; in the foreground, Ctrl-C does the same. While the cluster does not respond, file
/// operations block, and fail after --timeout. A second mount of the same files is refused; use
/// `mount --bind` for another path.
#[derive(Debug, Args)]
pub(crate) struct Mount {
    /// Empty directory to mount on. A source before it selects one directory of the cluster:
    /// cairn:/PATH, cairn://NAME/PATH or NAMENODES:/PATH.
    #[arg(value_name = "MOUNTPOINT", value_hint = ValueHint::DirPath, required_unless_present_any = ["pending", "replay"])]
    operands: Vec<OsString>,
    /// The last operand, as a local path.
    #[arg(skip)]
    mountpoint: Option<PathBuf>,
    /// Do not mount. List your journals that hold uncommitted changes, or those of MOUNTPOINT.
    /// Root sees those of all users.
    #[arg(long, conflicts_with_all = ["replay", "takeover", "check"])]
    pending: bool,
    /// Do not mount. Commit the changes in those journals, and fail unless all take effect.
    #[arg(long, conflicts_with_all = ["takeover", "check"])]
    replay: bool,
    /// Stay in the foreground.
    #[arg(short = 'f', long)]
    foreground: bool,
    /// Wait indefinitely while the cluster is unreachable, instead of failing after --timeout.
    /// The mount command itself waits at most 120 seconds for a namenode, unless you give -o retry.
    #[arg(long)]
    hard: bool,
    /// Append the errors of a background mount to this file instead of the system log.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Comma-separated mount options. The generic options of mount(8) work, such as ro, noexec,
    /// noatime, strictatime, sync and remount, and so does allow_other.
    /// retry=TIME or retry=forever makes the command wait for an unreachable cluster (default: 2m
    /// through mount(8), forever with _netdev). nosharecache or CAIRN_NOSHARECACHE=1 permits a second
    /// mount of the cluster, although `cp` and `mv` between the two can destroy a file.
    /// The options hard, timeout=TIME, log=FILE and
    /// token_file=FILE correspond to --hard, --timeout, --log and --token-file. With wsync, as with
    /// sync and dirsync, a call returns only after the cluster has recorded its changes.
    /// journal=DIR keeps acknowledged changes below DIR until they are committed, and with
    /// journal=none each close waits for its commit (default: CAIRN_JOURNAL, else /var/lib/cairn or
    /// your state directory, and none in a container).
    /// uid=N,gid=N name the local user who stands for the user of the login or token (default: you,
    /// unless you are root or set allow_other).
    /// write_back_max=SIZE limits the memory for uncommitted writes (default 192M),
    /// read_ahead_max=SIZE that for read-ahead (default 128M), and cache_size=SIZE that for cached
    /// names, attributes and small files (default 256M). These defaults shrink in proportion on a
    /// machine or in a cgroup with less than 3 GiB. cache_dir=DIR keeps file
    /// data on a local disk across mounts, up to cache_disk=SIZE (default 10G).
    /// declare_encrypted lets the journal and the cache stay on a disk that the kernel does not show
    /// as encrypted, in a cluster that requires encryption.
    /// snapshot=/DIR/.snapshot/NAME mounts only that snapshot, for a backup program. Mounts are nosuid and
    /// nodev unless you specify otherwise; this includes remount, which resets all flags.
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    options: Vec<String>,
    #[command(flatten)]
    succession: takeover::Takeover,
    /// Source name that `mount` and `df` show.
    #[arg(long, hide = true, value_name = "WORD")]
    source: Option<String>,
    /// Ignore unknown mount options.
    #[arg(long, hide = true)]
    sloppy: bool,
    /// Check the arguments, but do not mount.
    #[arg(long, hide = true)]
    fake: bool,
}

impl Mount {
    pub(crate) async fn run(mut self, global: &Global) -> anyhow::Result<Ending> {
        let mut global = global.clone();
        self.mountpoint = match self.operands.last().map(|it| path::resolve(it.into())) {
            Some(Err(error)) => return Usage::error(format!("the mount point {error}")),
            resolved => resolved.and_then(Result::ok),
        };
        if let Some(cluster) = self.source()?.and_then(|it| Source::parse(it).cluster)
            && self.source.is_none()
        {
            global.cluster = cluster.split(',').map(str::to_owned).collect();
        }
        let is_complete = self.succession.systemd || self.options.iter().any(|it| it == "defaults");
        if self.succession.takeover
            && self.foreground
            && !is_complete
            && let Some(previous) =
                previous_arguments(self.mountpoint(), &self.succession.config()?)
        {
            self.inherit(&mut global, &previous);
        }
        let options = options::parse(&self.options, self.sloppy)?;
        if self.pending || self.replay {
            init_logs("warn")?;
            let global = self.replay.then(|| self.asks_as(&global, &options));
            return journal::list_or_replay(
                options.journal.as_ref(),
                self.mountpoint.as_deref(),
                global.as_ref(),
            )
            .await;
        }
        if self.succession.check {
            self.succession.check_served(self.mountpoint())?;
            return Ok(Ending::Done);
        }
        if options.remount {
            // No error, because mount(8) repeats the options from fstab.
            let fixed = options.fixed_at_mount().join(", ");
            if !fixed.is_empty() {
                complain(format!(
                    "remount does not change {fixed}; that takes a new mount"
                ));
            }
            if !self.fake {
                remount(self.mountpoint(), options.read_only, &options.kernel)?;
            }
            return Ok(Ending::Done);
        }
        let retry = self.retry(&options);
        self.succession
            .prepare(self.mountpoint(), !retry.is_zero())?;
        if self.fake {
            return Ok(Ending::Done);
        }
        if self.foreground {
            return self.serve_in_foreground(&global, options).await;
        }
        let line = as_helper(std::env::args_os());
        let line = line.unwrap_or_else(|| std::env::args_os().collect());
        spawn_blocking(move || background::start(&line, retry))
            .await
            .context("wait for the mount")?
    }

    async fn serve_in_foreground(
        self,
        global: &Global,
        options: Options,
    ) -> anyhow::Result<Ending> {
        anyhow::ensure!(
            background::is_awaited() || options.retry.is_none_or(|it| it.is_zero()),
            "mount option `retry` needs a mount in the background; omit --foreground"
        );
        let served = match options.snapshot {
            Some(_) => self.serve_snapshot(global, options).await,
            None => self.serve(global, options).await,
        };
        match served {
            Err(error) if background::is_awaited() && cluster::is_outage(&error) => {
                complain(told(&error));
                Ok(Ending::Unreachable)
            }
            served => served,
        }
    }

    /// How long the command waits for the cluster. If a mount fails at boot, the services that are
    /// ordered after it start anyway, and write beneath the mount point.
    fn retry(&self, options: &Options) -> Duration {
        match options.retry {
            Some(retry) => retry,
            None if options.is_netdev => cluster::FOR_EVER,
            // Only mount(8) passes a source.
            None if self.source.is_some() => HELPER_RETRY,
            None => Duration::ZERO,
        }
    }

    fn mountpoint(&self) -> &Path {
        self.mountpoint
            .as_deref()
            .expect("only --pending and --replay need none")
    }

    /// The word that the user or mount(8) has put before the mount point.
    fn source(&self) -> anyhow::Result<Option<&str>> {
        match &self.operands[..] {
            [] | [_] => Ok(self.source.as_deref().filter(|it| !it.is_empty())),
            [source, _] if source.to_str().is_some_and(|it| it.contains(":/")) => {
                Ok(source.to_str())
            }
            _ => Usage::error(
                "give a mount point, and before it at most a source such as cairn:/home",
            ),
        }
    }

    fn config(&self, global: &Global, options: &Options) -> anyhow::Result<MountConfig> {
        let of_cluster = match &global.cluster[..] {
            // Not a word that a file here may have as its name: mount(8) would show that.
            [] => "cairn:/".to_owned(),
            several => several.join(","),
        };
        let source = self.source()?.map_or(of_cluster, str::to_owned);
        let directory = self.source()?.and_then(|it| Source::parse(it).directory);
        // Without a trailing slash, this sends no request to a mount that is there.
        let mountpoint = std::fs::canonicalize(PathBuf::from_iter(self.mountpoint()))
            .with_context(|| format!("access {}", self.mountpoint().display()))?;
        let mut config = MountConfig::new(mountpoint, source);
        config.directory = directory.map(Into::into);
        config.allow_other = options.allow_other || rustix::process::geteuid().is_root();
        config.is_allow_other_implied = config.allow_other && !options.allow_other;
        config.is_unshared = options.is_unshared()?;
        config.local_user = options.uid.zip(options.gid);
        config.read_only = options.read_only;
        config.delegations = !options.wsync && !options.has("sync") && !options.has("dirsync");
        config.cache_bytes = options.cache_bytes.unwrap_or(config.cache_bytes);
        config.access_times = options.access_times;
        config.strict_access_times = options.has("strictatime");
        config.kernel_options.clone_from(&options.kernel);
        config.takeover = self.succession.config()?;
        config.takeover.arguments = self.arguments(global, options);
        let needs_journal = config.delegations && !config.read_only;
        config.journal =
            journal::choose(options.journal.as_ref(), &config.mountpoint, needs_journal)?;
        Ok(config)
    }

    /// How the cluster is asked: what stands behind `-o` comes before what holds for all commands.
    fn asks_as(&self, global: &Global, options: &Options) -> Global {
        let mut global = global.clone();
        global.timeout = options.timeout.unwrap_or(global.timeout);
        if self.hard || options.hard {
            global.timeout = cluster::FOR_EVER;
        }
        if let Some(file) = &options.token_file {
            global.token_file = Some(file.clone());
            global.is_token_typed = true;
        }
        global
    }

    /// Mounts, and stays until somebody unmounts or a signal comes.
    async fn serve(self, global: &Global, mut options: Options) -> anyhow::Result<Ending> {
        // The kernel takes no answer for a program that was killed meanwhile: nothing goes wrong then.
        init_logs("warn,fuser::reply=off,fuser::mnt=off")?;
        options.journal = journal::JournalSetting::or_variable(options.journal.as_ref())?;
        let mut config = self.config(global, &options)?;
        let (mountpoint, journals) = (config.mountpoint.clone(), config.journal.clone());
        let global = self.asks_as(global, &options);
        let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
        // A terminal that is closed is no reason to lose what was done last.
        let stays = ignores_hangups();
        let mut hangup = signal(SignalKind::hangup()).context("listen for SIGHUP")?;
        crate::credentials::IS_SUCCESSOR.store(
            self.succession.takeover && is_mount(&config.mountpoint),
            std::sync::atomic::Ordering::Relaxed,
        );
        let mut uses_agent = false;
        let fs = cluster::connect(&global, "dfs mount", |config| {
            uses_agent = config.agent.is_some() && config.token.is_none();
            if let Some(bytes) = options.read_ahead_bytes_max {
                config.read_ahead_bytes_max = bytes;
            }
            if let Some(bytes) = options.write_back_bytes_max {
                config.in_flight_bytes_max = bytes;
            }
        });
        let fs = match unless_interrupted(fs).await {
            Ok(fs) => fs?,
            Err(ending) => return Ok(ending),
        };
        let (caller, _) = fs.who_am_i().await?;
        // The kernel then refuses a change before the mount could acknowledge it.
        config.read_only |= caller.scope.is_some_and(|it| it.is_read_only);
        anyhow::ensure!(
            !(uses_agent && fs.asker().uid == 0 && caller.uid != 0),
            "root is not the cluster's superuser on this machine, so its mount cannot serve other users: \
             run `sudo dfs join` again with --superuser, or let each user mount the cluster"
        );
        if let Some(directory) = &options.cache_dir {
            disk_cache::attach(&fs, directory, options.cache_disk_bytes, &config.mountpoint)
                .await
                .with_context(|| {
                    format!(
                        "cache_dir {}",
                        quoted(directory.as_os_str().as_encoded_bytes())
                    )
                })?;
        }
        let mut plain = PlainDirectories::detect(&fs, &mut config, &options);
        plain
            .enforce(|reason| complain(format!("note: {reason}")))
            .await;
        let mut follower = JoinSet::new();
        follower.spawn(plain.follow());
        let log = background::log(self.log.as_deref().or(options.log.as_deref()))?;
        let runtime = tokio::runtime::Handle::current();
        // With a holder, a mount knows whether it needs the journal.
        let lost = match self.succession.takeover {
            true => Ok(()),
            false => journal::check_not_lost(&mountpoint),
        };
        let lost = lost.inspect_err(|error| complain(format!("{error:#}")));
        let mut mounted = spawn_blocking(move || Mounted::start(fs, config, runtime))
            .await
            .context("mount")??;
        if lost.is_err() {
            mounted.report_lost_journal();
        }
        if let Some(directory) = &journals {
            journal_links::record(&mountpoint, directory);
        }
        if let Some(log) = log {
            let parent = parent_id();
            match background::detach(&log) {
                Ok(()) if self.succession.systemd => background::outlive(parent).await,
                Ok(()) => {}
                // Programs may depend on this process by now.
                Err(error) if self.succession.takeover => tracing::warn!(%error, "cannot detach"),
                Err(error) => {
                    // The command reports a failure, so no mount may remain.
                    mounted.detach()?;
                    mounted.finish().await?;
                    return Err(error);
                }
            }
        }
        mounted.announce();
        let mut signalled = async || {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hangup.recv(), if !stays => {}
            }
        };
        let (mut detached, mut is_stopping) = (false, false);
        while !mounted.has_ended() && !mounted.is_handed_over() {
            if mounted.has_failed() {
                // It stays mounted, so that programs hear of it by errors and write nothing into the folder beneath. The next mount takes over.
                break;
            }
            if timeout(LOOK, signalled()).await.is_err() {
                continue;
            }
            is_stopping = true;
            if self.succession.holder.is_some() {
                mounted.leave().await?;
                return Ok(Ending::Done);
            }
            // Once is enough; a second signal must not end us before those who have files open are done.
            if !detached && !mounted.is_handed_over() {
                match mounted.detach() {
                    Ok(()) => detached = true,
                    Err(error) => tracing::warn!(%error, "cannot unmount yet"),
                }
            }
        }
        let lingers =
            mounted.is_handed_over() && self.succession.instance.is_some() && !is_stopping;
        mounted.finish().await?;
        if journals.is_some() && !is_mount(&mountpoint) {
            journal_links::forget(&mountpoint);
        }
        if lingers {
            signalled().await;
        }
        Ok(Ending::Done)
    }
}
