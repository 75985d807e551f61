//! Finds out through `/proc` which files a process refers to. It sends no request to any mount.

use std::fs;
use std::io;
use std::path::Path;

use cairn_protocol::ids::InodeId;
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

/// A file that a process has open, or its working directory or root.
#[derive(Debug)]
pub(crate) struct Reference {
    /// As in the mount table.
    pub(crate) device: String,
    pub(crate) inode: InodeId,
    pub(crate) is_directory: bool,
}

/// The ids of all visible processes. Blocks.
pub(crate) fn process_ids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|it| it.file_name().to_str()?.parse().ok())
}

/// Fails with `PermissionDenied` unless this process may trace the other. Blocks.
pub(crate) fn references(process: u32) -> io::Result<Vec<Reference>> {
    let directory = Path::new("/proc").join(process.to_string());
    fs::read_link(directory.join("cwd"))?;
    let descriptors = fs::read_dir(directory.join("fd"))?.flatten();
    let links = descriptors
        .map(|it| it.path())
        .chain(["cwd", "root"].map(|it| directory.join(it)));
    let describe = |link| {
        let wanted = StatxFlags::TYPE | StatxFlags::INO;
        let found = statx(CWD, link, AtFlags::STATX_DONT_SYNC, wanted).ok()?;
        Some(Reference {
            device: format!("{}:{}", found.stx_dev_major, found.stx_dev_minor),
            inode: InodeId(found.stx_ino),
            is_directory: FileType::from_raw_mode(found.stx_mode.into()).is_dir(),
        })
    };
    Ok(links.filter_map(describe).collect())
}
