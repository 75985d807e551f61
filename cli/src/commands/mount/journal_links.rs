//! Remembers until the next boot in which directories this user's mounts keep journals, so that a
//! command finds a dead mount's journal without being told its options.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use cairn_protocol::checksum::crc32c;

/// Has a symbolic link to each directory.
fn links() -> Option<PathBuf> {
    let runtime = match rustix::process::geteuid().is_root() {
        true => "/run".into(),
        false => std::env::var_os("XDG_RUNTIME_DIR")?,
    };
    Some(Path::new(&runtime).join("cairn-journals")).filter(|it| it.is_absolute())
}

fn link_of(mountpoint: &Path) -> Option<PathBuf> {
    let hash = crc32c(mountpoint.as_os_str().as_encoded_bytes());
    Some(links()?.join(format!("{hash:08x}")))
}

/// Best effort, because the mount works without it.
pub(super) fn record(mountpoint: &Path, directory: &Path, identity: &str) {
    if let Some((links, link)) = links().zip(link_of(mountpoint)) {
        let _ = DirBuilder::new().mode(0o700).create(links);
        forget(mountpoint);
        let _ = fs::write(link.with_extension("id"), identity);
        let _ = symlink(directory, link);
    }
}

pub(super) fn forget(mountpoint: &Path) {
    let _ = link_of(mountpoint).map(|it| [it.with_extension("id"), it].map(fs::remove_file));
}

/// That of the store when it was recorded. Version 0.4.0 left none.
pub(super) fn identity(mountpoint: &Path) -> Option<String> {
    fs::read_to_string(link_of(mountpoint)?.with_extension("id")).ok()
}

pub(super) fn find(mountpoint: &Path) -> Option<PathBuf> {
    fs::read_link(link_of(mountpoint)?).ok()
}
