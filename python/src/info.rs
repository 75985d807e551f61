//! Attributes as the dictionary that fsspec calls `info`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use cairn_client::{Attributes, InodeKind, file_time};
use pyo3::IntoPyObject;

#[derive(IntoPyObject)]
pub(crate) struct Info {
    name: OsString,
    #[pyo3(item("type"))]
    kind: &'static str,
    size: u64,
    mtime: f64,
    created: f64,
    mode: u32,
    uid: u32,
    gid: u32,
    ino: u64,
    nlink: u32,
    replication: u32,
    version: u64,
    islink: bool,
}

impl Info {
    pub(crate) fn new(path: Vec<u8>, attributes: &Attributes) -> Self {
        let (kind, size) = match attributes.kind() {
            InodeKind::File => ("file", attributes.size),
            InodeKind::Directory => ("directory", 0),
            _ => ("other", 0),
        };
        Self {
            name: OsString::from_vec(path),
            kind,
            size,
            mtime: file_time::decode(attributes.mtime_ns) as f64 / 1e9,
            created: attributes.btime_ns as f64 / 1e9,
            mode: attributes.mode,
            uid: attributes.uid,
            gid: attributes.gid,
            ino: attributes.inode,
            nlink: attributes.nlink,
            replication: attributes.replication,
            version: attributes.version,
            islink: attributes.kind() == InodeKind::Symlink,
        }
    }
}
