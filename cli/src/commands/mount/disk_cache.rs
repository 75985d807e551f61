//! Checks the place of a mount's disk cache, and attaches the cache.

use std::path::{Component, Path, PathBuf};

use anyhow::ensure;
use cairn_client::FileSystem;

const BYTES_DEFAULT: u64 = 10 << 30;

/// `mountpoint` is canonical.
pub(super) async fn attach(
    fs: &FileSystem,
    directory: &Path,
    bytes: Option<u64>,
    mountpoint: &Path,
) -> anyhow::Result<()> {
    let directory = resolve(&std::path::absolute(directory)?);
    // The mount would wait for itself.
    ensure!(
        !is_in_mount(&directory, mountpoint),
        "the cache must be on a local disk, not inside a Cairn mount"
    );
    Ok(fs
        .use_disk_cache(&directory, bytes.unwrap_or(BYTES_DEFAULT))
        .await?)
}

/// Whether a resolved path is in the new mount, or in an existing one.
pub(super) fn is_in_mount(path: &Path, mountpoint: &Path) -> bool {
    path.starts_with(mountpoint) || path.ancestors().any(cairn_fuse_mount::is_mount)
}

/// Resolves links and `..` in a path whose end may not exist yet.
pub(super) fn resolve(path: &Path) -> PathBuf {
    path.components()
        .fold(PathBuf::new(), |mut resolved, component| {
            match component {
                Component::ParentDir => drop(resolved.pop()),
                name => resolved.push(name),
            }
            resolved.canonicalize().unwrap_or(resolved)
        })
}
