//! Keeps the list of a mount's locked files in the user's runtime directory, so that a new mount
//! after a crash without a holder knows which programs have lost a lock (ADR 63).
//!
//! A list is named `PLACE-DEVICE-INSTANCE`, where the place is a checksum of the cluster and the
//! mount point. It matters for as long as the kernel keeps that instance of the file system.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use cairn_protocol::checksum::crc32c;

use super::unmount::instance;
use crate::fs::MountedFs;
use crate::inode::open_list::OpenList;
use crate::journal::links::runtime_directory;
use crate::record::Identity;

/// The list of a file system that the kernel still has.
pub(super) struct ListFile {
    path: PathBuf,
    place: String,
    device: String,
}

fn directory() -> Option<PathBuf> {
    Some(runtime_directory()?.join("cairn-locks"))
}

/// Reads the lists that dead mounts have left at this place, and begins or continues this mount's.
/// Call this before the first request. Blocks.
pub(super) fn start(fs: &MountedFs, mountpoint: &Path, identity: &Identity) -> io::Result<()> {
    let directory = directory().ok_or(io::ErrorKind::NotFound)?;
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)?;
    let place = [&identity.cluster, mountpoint.as_os_str().as_encoded_bytes()].concat();
    let place = format!("{:08x}", crc32c(&place));
    let mut lost = Vec::new();
    for list in remove_obsolete() {
        if list.place == place && list.device != identity.device {
            let file = File::open(&list.path)?;
            // The process of a detached mount may be alive, and then still holds its locks.
            if file.try_lock().is_ok() {
                let lockers = OpenList::read(file)?.lockers().into_iter();
                lost.extend(lockers.map(|it| (list.device.clone(), it)));
            }
        }
    }
    fs.stranded_holders.start(lost);
    let instance = instance(&identity.device).ok_or(io::ErrorKind::NotFound)?;
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join(format!("{place}-{}-{instance}", identity.device)))?;
    file.lock_shared()?;
    let list = OpenList::read(file)?.of_lockers_only();
    fs.inodes.set_open_list(Some(list));
    Ok(())
}

/// Removes the lists of file systems that have ended, and returns the others. Blocks.
pub(super) fn remove_obsolete() -> Vec<ListFile> {
    let entries = directory().and_then(|it| fs::read_dir(it).ok());
    let keep = |entry: fs::DirEntry| {
        let (path, name) = (entry.path(), entry.file_name());
        let [place, device, number] = Vec::from_iter(name.to_str()?.split('-'))[..] else {
            return None;
        };
        if instance(device) != number.parse().ok() {
            // Another mount may have removed it first.
            let _ = fs::remove_file(path);
            return None;
        }
        Some(ListFile {
            path,
            place: place.to_owned(),
            device: device.to_owned(),
        })
    };
    let entries = entries.into_iter().flatten().flatten();
    entries.filter_map(keep).collect()
}
