//! Finds the file systems behind a local path, among which may be a cluster.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_client::{FileSystem, InodeId};
use cairn_daemon::blocking;
use cairn_daemon::disk::{
    CLUSTER_ID_XATTR, MountEntry, mount_table, mounted_path, resolve_existing,
};

use crate::paths::is_below;

/// A mount that shows a local tree, or a part of it.
pub(crate) struct View {
    pub(crate) mount: MountEntry,
    /// From the mount point to the top of the tree; empty for a mount inside the tree.
    inside: PathBuf,
    /// From the top of the tree to the mount point; empty for the mount that the tree is on.
    pub(crate) below: PathBuf,
}

/// The mount that a path is on, and then those below it. The path need not exist.
pub(crate) async fn views(local: &Path) -> Vec<View> {
    let local = local.to_owned();
    blocking(move || find(mount_table(), &resolve_existing(&local))).await
}

fn find(all: Vec<MountEntry>, local: &Path) -> Vec<View> {
    let related = all
        .iter()
        .filter(|it| local.starts_with(&it.point) || it.point.starts_with(local));
    let mut table = Vec::from_iter(related.filter(|it| !it.is_hidden(&all)).cloned());
    // Of several mounts on `/`, the last counts.
    table.reverse();
    table.sort_by(|a, b| a.point.cmp(&b.point));
    table.dedup_by(|a, b| a.point == b.point);
    let own = table.iter().rposition(|it| local.starts_with(&it.point));
    let rest = |path: &Path, top: &Path| {
        path.strip_prefix(top)
            .map(Path::to_owned)
            .unwrap_or_default()
    };
    let view = |mount: MountEntry| View {
        inside: rest(local, &mount.point),
        below: rest(&mount.point, local),
        mount,
    };
    table.into_iter().skip(own.unwrap_or(0)).map(view).collect()
}

impl View {
    pub(crate) fn is_cluster(&self) -> bool {
        self.mount.is_cairn()
    }

    pub(crate) fn is_top(&self) -> bool {
        self.below.as_os_str().is_empty()
    }

    /// The path, within its file system, of what the tree has of it.
    pub(crate) fn path(&self) -> PathBuf {
        self.mount.root.join(&self.inside).components().collect()
    }

    pub(crate) async fn stat_mount_point(&self) -> Option<fs::Metadata> {
        let point = self.mount.point.clone();
        blocking(move || fs::metadata(point)).await.ok()
    }

    /// The id of the cluster that it shows. If that is `known`, this also updates the path.
    pub(crate) async fn identify(&mut self, known: Option<&FileSystem>) -> Option<[u8; 16]> {
        let point = self.is_cluster().then(|| self.mount.point.clone())?;
        let reported = blocking(move || {
            let mut id = [0; 16];
            rustix::fs::getxattr(&point, CLUSTER_ID_XATTR, &mut id)
                .map(|_| (id, mounted_path(&point)))
        });
        let (id, top) = reported.await.ok()?;
        let inside = self
            .mount
            .root
            .strip_prefix("/")
            .unwrap_or(&self.mount.root);
        // If the mount does not know where it is, the inode decides below.
        self.mount.root = top.unwrap_or_else(|_| "/.".into()).join(inside);
        // The kernel does not learn that another client has moved the directory of a bind mount.
        if let Some(fs) =
            known.filter(|it| it.cluster_id() == id && self.mount.root.as_os_str() != "/")
            && let Some(shown) = self.stat_mount_point().await
            && let Ok(path) = fs.find_path(InodeId(shown.ino())).await
        {
            self.mount.root = OsStr::from_bytes(&path).into();
        }
        Some(id)
    }
}

/// The id of the cluster in whose mount a local path lies.
pub(crate) async fn cluster_at(local: &Path, known: Option<&FileSystem>) -> Option<[u8; 16]> {
    views(local)
        .await
        .into_iter()
        .find(View::is_top)?
        .identify(known)
        .await
}

/// The mount point of a cluster that a local path lies in, or has below it.
pub async fn mount_with(local: &Path) -> Option<PathBuf> {
    views(local)
        .await
        .into_iter()
        .find(View::is_cluster)
        .map(|it| it.mount.point)
}

/// What a local tree has of a cluster.
#[derive(Debug, PartialEq, Eq)]
pub enum Overlap {
    /// The local path is this one in the cluster.
    Within(Vec<u8>),
    /// This directory of the cluster is mounted below the local path.
    Above(Vec<u8>),
}

/// The parts of a cluster that a local tree has, from its top down.
pub async fn overlaps(cluster: &FileSystem, local: &Path) -> Vec<Overlap> {
    let mut found = Vec::new();
    for mut view in views(local).await {
        if view.identify(Some(cluster)).await == Some(cluster.cluster_id()) {
            let path = view.path().into_os_string().into_vec();
            found.push(if view.is_top() {
                Overlap::Within(path)
            } else {
                Overlap::Above(path)
            });
        }
    }
    found
}

/// Whether a local directory has a path of the cluster in it, through a mount.
pub async fn holds(fs: &FileSystem, local: &Path, remote: &[u8]) -> bool {
    for Overlap::Within(top) | Overlap::Above(top) in overlaps(fs, local).await {
        if fs
            .real_prefix(remote)
            .await
            .is_ok_and(|it| is_below(&it, &top))
        {
            return true;
        }
    }
    false
}

/// Whether a local path lies in a directory of the cluster, through a mount.
pub async fn lies_in(fs: &FileSystem, local: &Path, remote: &[u8]) -> bool {
    match overlaps(fs, local).await.first() {
        Some(Overlap::Within(path)) => fs
            .real_prefix(remote)
            .await
            .is_ok_and(|it| is_below(path, &it)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{MountEntry, find};

    #[test]
    fn a_tree_has_the_mount_that_it_is_on_and_those_below() {
        let table = b"30 1 8:1 / / rw - ext4 /dev/sda rw\n\
            31 30 0:49 /hidden /mnt/my\\040files rw - tmpfs none rw\n\
            32 31 0:50 /bound /mnt/my\\040files rw shared:1 - fuse.cairn 127.0.0.1:9000 rw\n";
        for (local, expected) in [
            ("/mnt/my files/a", "true /bound/a;"),
            ("/mnt", "false /mnt;true /bound;"),
            ("/mnt/my", "false /mnt/my;"),
        ] {
            let views = find(MountEntry::parse(table), local.as_ref());
            let views = views
                .iter()
                .map(|it| format!("{} {};", it.is_cluster(), it.path().display()));
            assert_eq!(views.collect::<String>(), expected);
        }
    }
}
