//! Finds the programs that still work in a mount that no path leads to, as after `umount -l`
//! (ADR 65). The mount table omits such a mount, so its process announces it with a socket.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use super::unmount::{instance, sockets_named};
use crate::caller::{process_ids, references};

/// Shows that this process serves a device with a label, until it is dropped.
#[derive(Debug)]
pub(super) struct Announcement {
    _socket: UnixDatagram,
}

fn prefix(label: u32) -> String {
    format!("cairn-label-{label}-")
}

impl Announcement {
    pub(super) fn new(label: u32, device: &str) -> io::Result<Self> {
        let instance = instance(device).unwrap_or(0);
        let name = format!(
            "{}{device}-{instance}-{}",
            prefix(label),
            std::process::id()
        );
        let _socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
        Ok(Self { _socket })
    }
}

/// Returns a process of this mount namespace that can reach the files of a served mount with this
/// label, other than one of the `listed` devices. An open file alone leads to no other. Blocks.
pub(super) fn find_user(label: u32, listed: &BTreeSet<&str>) -> Option<u32> {
    let prefix = prefix(label);
    let device_of = |name: &String| {
        let mut parts = name.strip_prefix(&prefix)?.split('-');
        let (device, announced) = (parts.next()?, parts.next()?.parse::<u64>().ok()?);
        // A process still commits after its file system has ended, whose device may be reused.
        let is_alive = instance(device).unwrap_or(0) == announced;
        (is_alive && !listed.contains(device)).then(|| device.to_owned())
    };
    let devices = BTreeSet::from_iter(sockets_named(&prefix).ok()?.iter().filter_map(device_of));
    if devices.is_empty() {
        return None;
    }
    let own = fs::read_link("/proc/self/ns/mnt").ok()?;
    process_ids()
        .filter(|id| fs::read_link(format!("/proc/{id}/ns/mnt")).is_ok_and(|it| it == own))
        .find(|&id| {
            let mut found = references(id).into_iter().flatten();
            found.any(|it| it.is_directory && devices.contains(&it.device))
        })
}
