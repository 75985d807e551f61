//! Serves a mount's control sockets, keeps its holder supplied, and hands the mount over (ADR 36).
//!
//! ```text
//! successor                 running process
//! TAKE_OVER ──────────────▶ flushes, pauses, exports
//! imports   ◀────────────── DONE, with the descriptors
//! COMMIT ─────────────────▶ stops for good; until here, any failure resumes it
//! serves    ◀────────────── DONE
//! closes the link ────────▶ exits
//! ```

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cairn_daemon::disk::MountEntry;
use cairn_protocol::ids::InodeId;
use prost::Message;
use rustix::net::SocketAddrUnix;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::mountinfo::mounted_at;
use super::unmount::{prefix, sockets_named};
use crate::config::{HolderAddress, MountConfig};
use crate::fuse::Server;
use crate::link::{Kind, Link, Listener, REPLY_TIMEOUT, store, wait_readable};
use crate::record::Hello;

/// How often the thread checks for its end and for a new holder.
const TICK: Duration = Duration::from_millis(50);
/// Timeout for each of the two flushes, and for the successor's import.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(15);
const SLOW: &str = "it cannot flush its changes in time; see `dfs status`";

/// The state of the control thread. Its methods block.
pub(super) struct Control {
    pub(super) server: Arc<Server>,
    pub(super) connection: Connection,
    pub(super) config: MountConfig,
    pub(super) runtime: Handle,
    pub(super) holder: Option<Link>,
    /// Cancelled once the mount is no longer this process's.
    pub(super) retired: CancellationToken,
}

fn socket_prefix(mounted: &MountEntry) -> String {
    format!("control-{}", prefix(mounted))
}

/// Binds the control sockets. The mount works without them.
pub(super) fn listen(mounted: Option<&MountEntry>, path: Option<&Path>) -> Vec<Listener> {
    let unnamed = mounted.map(|mounted| {
        // A process id would not do, because containers repeat them.
        let name = format!(
            "{}{}",
            socket_prefix(mounted),
            cairn_daemon::Clock::system().now_ns()
        );
        Listener::bind(&SocketAddrUnix::new_abstract_name(name.as_bytes())?)
    });
    let warn = |error: &io::Error| tracing::warn!(%error, "cannot listen for a successor");
    unnamed
        .into_iter()
        .chain(path.map(Listener::replace))
        .filter_map(|it| it.inspect_err(warn).ok())
        .collect()
}

/// Connects to the process that serves a mount, if there is one.
pub(super) fn connect(mounted: &MountEntry, path: Option<&Path>) -> anyhow::Result<Option<Link>> {
    if let Some(path) = path
        && let Some(link) =
            Link::connect_path(path).with_context(|| format!("connect to {}", path.display()))?
    {
        return Ok(Some(link));
    }
    // Newest first. Failures are ignored, because any user can bind such a name.
    let names = sockets_named(&socket_prefix(mounted))?;
    Ok(names.iter().rev().find_map(|name| {
        Link::connect(&SocketAddrUnix::new_abstract_name(name.as_bytes()).ok()?).ok()?
    }))
}

/// Returns the instance name of the process that serves a mount. Sends the mount no request.
///
/// # Errors
/// Nothing is mounted there, or no process of this user serves it.
pub fn serving_instance(mountpoint: &Path, control: Option<&Path>) -> anyhow::Result<String> {
    let shown = mountpoint.display();
    let mounted = mounted_at(mountpoint)
        .filter(|it| it.is_cairn())
        .with_context(|| format!("{shown} is not a Cairn mount"))?;
    let link = connect(&mounted, control)?
        .with_context(|| format!("no process of this user serves {shown}"))?;
    Ok(String::from_utf8(link.call(Kind::CHECK, &[])?.body)?)
}

pub(super) fn holder_flag(config: &MountConfig) -> &'static str {
    match config.takeover.holder {
        None => "",
        Some(HolderAddress::Systemd) => "--systemd",
        Some(HolderAddress::Socket(_)) => "--holder",
    }
}

impl Control {
    /// Runs until `stop` is cancelled or a successor has the mount.
    pub(super) fn run(mut self, listeners: Vec<Listener>, stop: &CancellationToken) -> Self {
        while !stop.is_cancelled() {
            self.server
                .fs
                .inodes
                .note_session(self.server.fs.client.session());
            // The holder sends nothing unasked, so a readable link is a closed one.
            self.holder
                .take_if(|link| wait_readable(&[link.as_fd()], Duration::ZERO));
            if self.holder.is_none() {
                self.supply_holder();
            }
            if !wait_readable(&listeners.iter().map(AsFd::as_fd).collect::<Vec<_>>(), TICK) {
                continue;
            }
            let Some(link) = listeners.iter().find_map(Listener::accept) else {
                continue;
            };
            if let Err(error) = self.reply(&link) {
                link.refuse(&format!("{error:#}"));
            }
            if self.retired.is_cancelled() {
                drop(listeners);
                // Until the successor has announced itself, this exit would look like a crash.
                wait_readable(&[link.as_fd()], 3 * REPLY_TIMEOUT);
                break;
            }
        }
        self
    }

    /// Sends the holder the descriptors, if it can be reached.
    pub(super) fn supply_holder(&mut self) {
        let Some(HolderAddress::Socket(path)) = &self.config.takeover.holder else {
            return;
        };
        let link = self
            .holder
            .take()
            .or_else(|| Link::connect_path(path).ok()?);
        self.holder = link.filter(|link| {
            link.call(Kind::HOLD, &self.connection.descriptors())
                .is_ok()
        });
    }

    fn reply(&self, link: &Link) -> anyhow::Result<()> {
        let request = link.receive(REPLY_TIMEOUT)?;
        match request.kind {
            Kind::CHECK => {
                Ok(link.send(Kind::DONE, self.config.takeover.instance.as_bytes(), &[])?)
            }
            Kind::ARGUMENTS => Ok(link.send(Kind::DONE, &self.config.takeover.arguments, &[])?),
            Kind::FLUSH => {
                let flushed = self
                    .server
                    .fs
                    .prepare_for_logout(u32::from_le_bytes(request.body[..].try_into()?));
                let flushed = self
                    .runtime
                    .block_on(async { timeout(STEP_TIMEOUT, flushed).await });
                let failure = match flushed {
                    Ok(Ok(())) => "",
                    Ok(Err(_)) => {
                        "some written data cannot be stored; see `dfs status` and `dfs quota ls`"
                    }
                    Err(_) => SLOW,
                };
                Ok(link.send(Kind::DONE, failure.as_bytes(), &[])?)
            }
            Kind::TAKE_OVER => {
                self.admit(&Hello::decode(&request.body[..])?)?;
                let handed = self.hand_over(|descriptors| {
                    link.send(Kind::DONE, &[], descriptors)?;
                    link.expect(Kind::COMMIT, STEP_TIMEOUT)?;
                    // A successor that has died since must not get the mount.
                    match wait_readable(&[link.as_fd()], Duration::ZERO) {
                        true => Err(io::ErrorKind::BrokenPipe.into()),
                        false => Ok(()),
                    }
                });
                handed.inspect_err(|error| {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "a takeover failed; this process keeps the mount"
                    )
                })?;
                Ok(link.send(Kind::DONE, &[], &[])?)
            }
            _ => bail!("this is the control socket of a mount"),
        }
    }

    fn admit(&self, hello: &Hello) -> anyhow::Result<()> {
        let identity = &self.connection.identity;
        ensure!(
            hello.format >= self.server.fs.state_format(),
            "the new program is too old to read the mount's state"
        );
        ensure!(
            hello.device == identity.device,
            "the control socket belongs to the mount at {}",
            self.config.mountpoint.display()
        );
        ensure!(
            hello.cluster == identity.cluster,
            "the mount belongs to another cluster"
        );
        match holder_flag(&self.config) {
            own if own == hello.holder => Ok(()),
            "" => bail!(
                "it was started without {}; adding that takes a new mount",
                hello.holder
            ),
            "--systemd" => bail!("systemd runs it; use `systemctl reload`"),
            own => bail!("it was started with {own}, which its successor needs too"),
        }
    }

    /// Leaves the mount and its open files with the holder.
    pub(super) fn leave(&self) -> anyhow::Result<()> {
        let Some(holder) = &self.holder else {
            // Only a pause ensures that no write is accepted after the last commit.
            self.hand_over(|_| Ok(()))?;
            bail!("the holder is not running; all changes were committed");
        };
        self.hand_over(|descriptors| holder.send(Kind::LEAVE, &[], descriptors))?;
        holder.expect(Kind::DONE, REPLY_TIMEOUT)?;
        Ok(())
    }

    /// Pauses the mount and passes it to `deliver`. After any failure the mount continues.
    fn hand_over(
        &self,
        deliver: impl FnOnce(&[BorrowedFd<'_>]) -> io::Result<()>,
    ) -> anyhow::Result<()> {
        let (server, fs) = (&self.server, &self.server.fs);
        let null = File::options().write(true).open("/dev/null")?;
        let (pause, (session, mut state)) = self.runtime.block_on(async {
            // This shortens the pause, and avoids it if the cluster is down.
            let flushed = async {
                fs.commit_all().await;
                fs.client.stat_link(InodeId::ROOT).await
            };
            timeout(STEP_TIMEOUT, flushed).await.ok().context(SLOW)??;
            let pause = server.pause(&self.config.mountpoint).await?;
            let exported = timeout(STEP_TIMEOUT, fs.export(&pause.feed))
                .await
                .ok()
                .context(SLOW)??;
            anyhow::Ok((pause, exported))
        })?;
        state.waiters.clone_from(&pause.waiters);
        state.failed_writes.clone_from(&pause.failed_writes);
        let state = store(&state)?;
        deliver(
            &[
                &self.connection.descriptors()[..],
                &[server.channel.as_fd(), state.as_fd()],
            ]
            .concat(),
        )?;
        session.abandon();
        pause.retire(&null);
        self.retired.cancel();
        Ok(())
    }
}
