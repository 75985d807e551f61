//! Finds out through `/proc` which files are open. It sends no request to any mount.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};

/// The inode numbers of all open files of all visible processes, on any file system. Returns
/// `None` unless all can be read. Blocks.
pub(crate) fn open_inodes() -> Option<BTreeSet<u64>> {
    // One scan misses a process that forks and exits meanwhile.
    Some(&scan()? | &scan()?)
}

fn scan() -> Option<BTreeSet<u64>> {
    let mut inodes = BTreeSet::new();
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let descriptors = unless_gone(fs::read_dir(process.path().join("fdinfo")))?;
        for descriptor in descriptors.into_iter().flatten().flatten() {
            if let Some(info) = unless_gone(fs::read_to_string(descriptor.path()))? {
                // Linux shows this line from 5.14 on.
                let number = info.lines().find_map(|line| line.strip_prefix("ino:"))?;
                inodes.insert(number.trim().parse().ok()?);
            }
        }
    }
    Some(inodes)
}

fn unless_gone<T>(result: io::Result<T>) -> Option<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Some(None)
        }
        result => result.ok().map(Some),
    }
}
