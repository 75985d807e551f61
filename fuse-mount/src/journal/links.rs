//! Remembers until the next boot in which directories this user's mounts keep journals, so that a
//! command finds a dead mount's journal without being told its options, and notices if it is gone.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use cairn_protocol::checksum::crc32c;

use super::store::{Journal, JournalStore};

/// The directory of links in a user's runtime directory.
const LINKS: &str = "cairn-journals";
/// The file beside a link that has the name of the mount's journal. Version 0.4.0 wrote none.
const NAME_EXTENSION: &str = "name";

/// Where this user keeps what lasts until the next boot.
pub(crate) fn runtime_directory() -> Option<PathBuf> {
    let runtime = match rustix::process::geteuid().is_root() {
        true => "/run".into(),
        false => std::env::var_os("XDG_RUNTIME_DIR")?,
    };
    Some(PathBuf::from(runtime)).filter(|it| it.is_absolute())
}

/// Has a symbolic link to each directory.
fn links() -> Option<PathBuf> {
    Some(runtime_directory()?.join(LINKS))
}

fn link_of(mountpoint: &Path) -> Option<PathBuf> {
    let hash = crc32c(mountpoint.as_os_str().as_encoded_bytes());
    Some(links()?.join(format!("{hash:08x}")))
}

fn journal_name(mountpoint: &Path) -> Option<String> {
    fs::read_to_string(link_of(mountpoint)?.with_extension(NAME_EXTENSION)).ok()
}

/// Records the directory of a mount that has just started. Best effort, because the mount works
/// without it.
pub fn record(mountpoint: &Path, directory: &Path) {
    let Ok(journals) = JournalStore::open(directory).and_then(|it| it.journals()) else {
        return;
    };
    if let Some((links, link)) = links().zip(link_of(mountpoint)) {
        let _ = DirBuilder::new().mode(0o700).create(links);
        forget(mountpoint);
        let mut journals = journals.iter().flatten();
        if let Some(newest) = journals.rfind(|it| it.mountpoint() == mountpoint) {
            let _ = fs::write(link.with_extension(NAME_EXTENSION), &newest.name);
        }
        let _ = symlink(directory, link);
    }
}

/// Removes the record of a mount point.
pub fn forget(mountpoint: &Path) {
    if let Some(link) = link_of(mountpoint) {
        let _ = [link.with_extension(NAME_EXTENSION), link].map(fs::remove_file);
    }
}

/// Records that a journal is about to be removed because nothing in it is needed.
pub(super) fn note_removal(journal: &Journal) {
    if journal_name(journal.mountpoint()).is_some_and(|it| it == journal.name)
        && let Some(link) = link_of(journal.mountpoint())
    {
        let _ = fs::remove_file(link.with_extension(NAME_EXTENSION));
    }
}

/// The directory that was recorded for a mount point.
pub fn find(mountpoint: &Path) -> Option<PathBuf> {
    fs::read_link(link_of(mountpoint)?).ok()
}

/// The directories that are recorded for any mount point.
pub fn directories() -> BTreeSet<PathBuf> {
    links().map(|it| targets(&it)).unwrap_or_default()
}

/// The directories that other users have recorded. Only root can read those records.
pub fn directories_of_other_users() -> BTreeSet<PathBuf> {
    let users = fs::read_dir("/run/user").into_iter().flatten().flatten();
    users
        .flat_map(|it| targets(&it.path().join(LINKS)))
        .collect()
}

fn targets(links: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(links).into_iter().flatten().flatten();
    entries
        .filter_map(|it| fs::read_link(it.path()).ok())
        .collect()
}

/// Checks that the recorded `directory` still has the journal of a mount point.
///
/// # Errors
/// The journals cannot be opened, or another program has deleted this one.
pub fn check(mountpoint: &Path, directory: &Path) -> io::Result<()> {
    let store = JournalStore::open(directory)?;
    match journal_name(mountpoint) {
        Some(name) => store.locate(&name).join("owner").metadata().map(drop),
        None => Ok(()),
    }
}
