//! Writes the files of a [`MachineDirectory`]. Each is replaced as a whole. All of it blocks.

use std::fs;
use std::os::unix::fs::{PermissionsExt, lchown};
use std::path::Path;

use anyhow::Context;
use cairn_daemon::authority::generate_key;
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_daemon::users::UserIds;
use cairn_protocol::config::{MachineDirectory, MachineState};
use cairn_protocol::messages::security::Enrolment;
use prost::Message;

use crate::authority::{write, write_key};

/// The machine's private key, which is created if there is none.
pub(super) fn key(machine: &MachineDirectory) -> anyhow::Result<String> {
    if !machine.key().exists() {
        create(&machine.0, 0o755)?;
        write_key(&machine.key(), &generate_key()?)?;
    }
    read(&machine.key())
}

pub(super) fn store_key(machine: &MachineDirectory, key: &str) -> anyhow::Result<()> {
    write_key(&machine.key(), key)
}

pub(super) fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

/// Creates a directory. Its mode, and that of any missing parent, does not depend on the umask.
pub(super) fn create(path: &Path, mode: u32) -> anyhow::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent()
        .map_or(Ok(()), |parent| create(parent, 0o755))?;
    fs::create_dir(path)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .with_context(|| format!("create {}", path.display()))
}

/// The CAs come first, because the certificate may be of a new one.
pub(super) fn store_certificate(
    machine: &MachineDirectory,
    enrolment: &Enrolment,
) -> anyhow::Result<()> {
    if let Some(authority) = &enrolment.new_authority {
        write_key(&machine.new_authority(), &authority.encode_to_vec())?;
    }
    write(&machine.ca(), &enrolment.ca, 0o644)?;
    write(&machine.certificate(), &enrolment.certificate, 0o644)?;
    Ok(RealDisk.sync_dir(&machine.0)?)
}

pub(super) fn store_state(machine: &MachineDirectory, state: &MachineState) -> anyhow::Result<()> {
    write(&machine.state_file(), &toml::to_string(state)?, 0o644)?;
    Ok(RealDisk.sync_dir(&machine.0)?)
}

/// Gives a directory and all below it to the user of the services. Follows no link.
pub(super) fn give(path: &Path, user: &UserIds) -> anyhow::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), user)?;
        }
    }
    lchown(path, Some(user.uid), Some(user.gid))
        .with_context(|| format!("change the owner of {}", path.display()))
}
