//! Gets the connection that a new process serves: from the running process, from the holder, or by
//! mounting.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cairn_daemon::disk::MountEntry;
use prost::Message;
use rustix::net::SocketAddrUnix;
use tokio::runtime::Handle;

use super::connection::{Connection, Snapshot};
use super::control::{self, holder_flag};
use super::duplicates;
use super::mountinfo::{is_mount, mounted_at};
use super::mountpoint::{check_mountpoint, detach};
use super::systemd::Systemd;
use crate::config::{HolderAddress, MountConfig, TakeoverConfig};
use crate::fs::MountedFs;
use crate::fuse::session;
use crate::fuse::{Standby, read_init};
use crate::inode::open_list::OpenList;
use crate::journal::store::Journal;
use crate::link::{Kind, Link, is_socket, store};
use crate::record::{FORMAT, Hello, Identity};
use crate::sys;

/// Longer than all steps of the running process together.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// The processes that a starting mount talks to.
#[derive(Default)]
pub(super) struct Peers {
    /// It exits when this link is closed.
    pub(super) predecessor: Option<Link>,
    pub(super) holder: Option<Link>,
    pub(super) systemd: Option<Systemd>,
    /// The device of a mount that the holder will drop for the new one.
    pub(super) replaced: Option<String>,
}

impl Peers {
    /// Returns the mount that this process is to continue, if there is one. Sends it no request,
    /// which would block while no process serves it.
    pub(super) fn find(
        &mut self,
        config: &MountConfig,
        cluster: &[u8],
    ) -> anyhow::Result<Option<(Connection, Option<Snapshot>)>> {
        if config.takeover.holder == Some(HolderAddress::Systemd) {
            self.systemd = Some(Systemd::from_environment()?);
        }
        let mounted =
            mounted_at(&config.mountpoint).filter(|it| config.takeover.is_enabled && it.is_cairn());
        if let Some(mounted) = &mounted
            && let Some(descriptors) = self.ask_predecessor(config, mounted, cluster)?
        {
            return Connection::receive(descriptors).map(Some);
        }
        if let Some(path) = &config.takeover.control {
            ensure!(
                Link::connect_path(path)?.is_none(),
                "another process listens on {}",
                path.display()
            );
        }
        let held = self.ask_holder(config).context("ask the holder")?;
        if !held
            .first()
            .is_some_and(|device| sys::is_connected(device.as_fd()))
        {
            return Ok(None);
        }
        let (connection, snapshot) = Connection::receive(held)?;
        if mounted.is_none_or(|it| it.device != connection.identity.device) {
            tracing::warn!("the holder's mount is not at the mount point; replacing it");
            self.replaced = Some(connection.identity.device);
            return Ok(None);
        }
        ensure!(
            connection.identity.cluster == cluster,
            "the mount belongs to another cluster"
        );
        Ok(Some((connection, snapshot)))
    }

    fn ask_predecessor(
        &mut self,
        config: &MountConfig,
        mounted: &MountEntry,
        cluster: &[u8],
    ) -> anyhow::Result<Option<Vec<OwnedFd>>> {
        if let Some(owner) = mounted
            .user
            .filter(|&it| it != rustix::process::getuid().as_raw())
        {
            bail!(
                "the mount belongs to user {owner}; run the command as that user, for example with `sudo -u '#{owner}'`"
            );
        }
        let Some(link) = control::connect(mounted, config.takeover.control.as_deref())? else {
            return Ok(None);
        };
        let hello = Hello {
            format: FORMAT,
            device: mounted.device.clone(),
            cluster: cluster.to_vec(),
            holder: holder_flag(config).to_owned(),
        };
        link.send(Kind::TAKE_OVER, &hello.encode_to_vec(), &[])?;
        let reply = link
            .expect(Kind::DONE, HANDOVER_TIMEOUT)
            .context("the running process keeps the mount")?;
        self.predecessor = Some(link);
        Ok(Some(reply.descriptors))
    }

    fn ask_holder(&mut self, config: &MountConfig) -> std::io::Result<Vec<OwnedFd>> {
        if let Some(HolderAddress::Socket(path)) = &config.takeover.holder {
            self.holder = Link::connect_path(path)?;
        }
        match (&self.systemd, &self.holder) {
            (Some(systemd), _) => systemd.fetch(),
            (_, Some(holder)) => Ok(holder.call(Kind::FETCH, &[])?.descriptors),
            (None, None) => Ok(Vec::new()),
        }
    }

    /// Prepares to continue a mount. Until this succeeds, the predecessor can resume.
    pub(super) fn resume(
        &self,
        mut fs: MountedFs,
        connection: &Connection,
        snapshot: Option<Snapshot>,
        replayed: &[Journal],
        runtime: &Handle,
    ) -> anyhow::Result<(Arc<MountedFs>, Standby)> {
        let mut failed_writes = Vec::new();
        let (channel, waiters) = match snapshot {
            Some(Snapshot { channel, mut state }) => {
                failed_writes = std::mem::take(&mut state.failed_writes);
                let waiters = std::mem::take(&mut state.waiters);
                runtime.block_on(fs.import(state))?;
                (channel, waiters)
            }
            None => {
                tracing::warn!(
                    "recovering the mount after a crash; files that were open fail with EIO"
                );
                fs.recover(OpenList::read(connection.open_list.try_clone()?)?, replayed);
                (
                    sys::clone_device(connection.device.as_fd()).context("clone /dev/fuse")?,
                    Vec::new(),
                )
            }
        };
        let fs = Arc::new(fs);
        let standby = Standby::start(fs.clone(), &connection.identity, channel, &waiters, runtime)?;
        standby.inherit(&failed_writes);
        ensure!(
            standby.init_reply == connection.identity.init_reply,
            "this program needs other FUSE features than the mount has; unmount and mount again"
        );
        if let Some(link) = &self.predecessor {
            // No timeout: the predecessor may already have stopped for good.
            let committed = link
                .send(Kind::COMMIT, &[], &[])
                .and_then(|()| link.expect(Kind::DONE, Duration::MAX));
            committed.context("the running process has cancelled the takeover")?;
        } else if let Some(holder) = &self.holder {
            holder
                .call(Kind::COMMIT, &[])
                .context("notify the holder")?;
        }
        Ok((fs, standby))
    }

    /// Makes a new mount.
    pub(super) fn mount(
        &self,
        fs: &Arc<MountedFs>,
        config: &MountConfig,
        runtime: &Handle,
    ) -> anyhow::Result<(Connection, Standby)> {
        if let Some(systemd) = &self.systemd {
            systemd.clear().context("notify systemd")?;
        }
        let checked = check_mountpoint(&config.mountpoint);
        match config.takeover.is_enabled && is_mount(&config.mountpoint) {
            true => checked.context(
                "the mount's process is too old for a takeover, or is in another container and \
                 needs --control",
            )?,
            false => checked?,
        }
        let (cluster, lock) = (fs.client.cluster_id(), duplicates::lock(config));
        duplicates::check(config, fs, self.replaced.as_deref(), runtime)?;
        let device = session::mount(config, duplicates::label(config, &cluster))?;
        drop(lock);
        let started = self
            .handshake(device, fs, config, runtime)
            .context("start the FUSE session");
        started.inspect_err(|_| drop(detach(&config.mountpoint)))
    }

    fn handshake(
        &self,
        device: OwnedFd,
        fs: &Arc<MountedFs>,
        config: &MountConfig,
        runtime: &Handle,
    ) -> anyhow::Result<(Connection, Standby)> {
        let mut identity = Identity {
            device: mounted_at(&config.mountpoint)
                .map(|it| it.device)
                .unwrap_or_default(),
            cluster: fs.client.cluster_id().to_vec(),
            init_request: read_init(&device)?,
            init_reply: Vec::new(),
            allow_other: config.allow_other,
            read_only: config.read_only,
            local_user: fs.id_map().map(|it| it.local.clone()),
            root: fs.root.clone(),
            arguments: config.takeover.arguments.clone(),
        };
        let standby = Standby::start(
            fs.clone(),
            &identity,
            sys::clone_device(device.as_fd())?,
            &[],
            runtime,
        )?;
        identity.init_reply.clone_from(&standby.init_reply);
        rustix::io::write(&device, &identity.init_reply)?;
        let connection = Connection {
            device,
            identity_file: store(&identity)?,
            identity,
            open_list: store(&())?,
        };
        if let Some(systemd) = &self.systemd {
            systemd.store(&connection).context("notify systemd")?;
        }
        Ok((connection, standby))
    }
}

/// Makes processes with the same control socket start one after the other. Blocks.
pub(super) fn lock_start(takeover: &TakeoverConfig) -> anyhow::Result<Option<File>> {
    let Some(control) = &takeover.control else {
        return Ok(None);
    };
    let mut path = control.clone().into_os_string();
    path.push(".lock");
    let lock = || {
        // Both would otherwise fail only after the takeover.
        SocketAddrUnix::new(control)?;
        is_socket(control)?;
        let file = File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(path)?;
        file.lock().map(|()| Some(file))
    };
    lock().with_context(|| format!("control socket {}", control.display()))
}
