//! Uses systemd's descriptor store as the holder. See sd_notify(3) and sd_listen_fds(3).

use std::env;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::parent_id;
use std::process;

use anyhow::Context;

use super::connection::Connection;
use crate::link::{self, REPLY_TIMEOUT};
use crate::sys;

/// The names of [`Connection::descriptors`] in the store.
const NAMES: [&str; 3] = ["device", "identity", "journal"];
const FIRST_DESCRIPTOR: RawFd = 3;

/// The service's notification socket.
pub(super) struct Systemd(SocketAddr);

impl Systemd {
    pub(super) fn from_environment() -> anyhow::Result<Self> {
        let name = env::var("NOTIFY_SOCKET").ok().context(
            "--systemd works only in a service with NotifyAccess=all; NOTIFY_SOCKET is not set",
        )?;
        Ok(Self(match name.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(name)?,
        }))
    }

    /// Takes the descriptors that systemd has passed. Returns none unless all are there.
    pub(super) fn fetch(&self) -> io::Result<Vec<OwnedFd>> {
        // A mount in the background is the child of the process that systemd started.
        let pid = env::var("LISTEN_PID").ok().and_then(|it| it.parse().ok());
        let is_ours = pid.is_some_and(|pid| [process::id(), parent_id()].contains(&pid));
        let names = env::var("LISTEN_FDNAMES").unwrap_or_default();
        let find = |name| {
            (FIRST_DESCRIPTOR..)
                .zip(names.split(':'))
                .find(|it| is_ours && it.1 == name)
        };
        let found = NAMES
            .into_iter()
            .filter_map(find)
            .map(|(number, _)| sys::inherit(number));
        let found = found.collect::<io::Result<Vec<_>>>()?;
        Ok(if found.len() == NAMES.len() {
            found
        } else {
            Vec::new()
        })
    }

    /// Fills the empty store.
    pub(super) fn store(&self, connection: &Connection) -> io::Result<()> {
        for (name, descriptor) in NAMES.iter().zip(connection.descriptors()) {
            // Polling would wake systemd for every request.
            self.notify(
                &format!("FDSTORE=1\nFDNAME={name}\nFDPOLL=0"),
                &[descriptor],
            )?;
        }
        Ok(())
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        NAMES
            .iter()
            .try_for_each(|name| self.notify(&format!("FDSTOREREMOVE=1\nFDNAME={name}"), &[]))
    }

    /// Makes this the service's main process, and waits until systemd has processed that.
    pub(super) fn become_main(&self) -> io::Result<()> {
        self.notify(&format!("MAINPID={}\nREADY=1", process::id()), &[])?;
        let (processed, barrier) = io::pipe()?;
        self.notify("BARRIER=1", &[barrier.as_fd()])?;
        drop(barrier);
        link::wait_readable(&[processed.as_fd()], REPLY_TIMEOUT);
        Ok(())
    }

    fn notify(&self, message: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let socket = UnixDatagram::unbound()?;
        socket.connect_addr(&self.0)?;
        socket.set_write_timeout(Some(REPLY_TIMEOUT))?;
        link::send(socket, message.as_bytes(), descriptors)
    }
}
