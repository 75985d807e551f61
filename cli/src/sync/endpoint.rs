//! Opens the source and the target of `dfs sync`, and refuses trees that overlap.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::discovery::process_caller;
use cairn_client::{Caller, FileSystem, InodeId};
use cairn_daemon::blocking;
use cairn_protocol::snapshot::is_read_only;

use super::Roots;
use super::cluster::ClusterDirectory;
use super::exclude::Excludes;
use super::hdfs::{Hdfs, HdfsDirectory};
use super::local::LocalDirectory;
use super::location::Location;
use super::owners::{Owners, SourceIds};
use super::tree::{Cursor, Directory, FileId, Listing, Target};
use super::walk::existing;
use crate::arguments::Global;
use crate::commands::without_links;
use crate::output::is_directory;
use crate::paths::{base_name, parent};
use crate::session::about;
use crate::transfer::FILLING;
use crate::transfer::attributes::found;
use crate::transfer::mounted::{self, Overlap};

/// A file system, connected.
enum System {
    Local,
    Cluster(FileSystem, Caller),
    Hdfs(Arc<Hdfs>),
}

/// A source or a target.
pub(crate) struct Endpoint {
    location: Location,
    system: System,
    /// Without symbolic links, if it exists.
    path: Vec<u8>,
    /// `None` if nothing is there.
    is_directory: Option<bool>,
}

/// The inodes from a path up to the root, within one file system.
struct Ancestry {
    /// Starts at the nearest path that exists.
    ids: Vec<FileId>,
    exists: bool,
}

impl Ancestry {
    fn contains(&self, inner: &Self) -> bool {
        self.exists && self.ids.first().is_some_and(|own| inner.ids.contains(own))
    }
}

fn local(path: &[u8]) -> PathBuf {
    OsStr::from_bytes(path).into()
}

impl Endpoint {
    pub(crate) async fn connect(global: &Global, location: Location) -> Result<Self> {
        let found = Self::find(global, &location).await;
        let (system, path, is_directory) = found.map_err(|error| named(&location, &error))?;
        Ok(Self {
            location,
            system,
            path,
            is_directory,
        })
    }

    async fn find(global: &Global, location: &Location) -> Result<(System, Vec<u8>, Option<bool>)> {
        Ok(match location {
            Location::Local(path) => {
                let (real, is_directory) = match fs::canonicalize(path) {
                    Ok(real) => (real.clone(), Some(real.is_dir())),
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                        let climbs = path.components().any(|it| it.as_os_str() == "..");
                        let real = match (path.parent(), path.file_name()) {
                            (Some(parent), Some(name)) if climbs => {
                                fs::canonicalize(parent)?.join(name)
                            }
                            _ => std::path::absolute(path)?.components().collect(),
                        };
                        (real, None)
                    }
                    Err(error) => return Err(error.into()),
                };
                (
                    System::Local,
                    real.as_os_str().as_bytes().to_vec(),
                    is_directory,
                )
            }
            Location::Cluster(it) => {
                let (fs, caller) =
                    crate::cluster::connect_named(global, it.cluster.as_deref(), "dfs sync")
                        .await?;
                let top = found(fs.stat(&it.path).await)?;
                let path = match top {
                    Some(_) => without_links(&fs, &it.path).await?,
                    None => it.path.clone(),
                };
                (
                    System::Cluster(fs.as_one_deletion(), caller),
                    path,
                    top.as_ref().map(is_directory),
                )
            }
            Location::Hdfs { authority, path } => {
                let hdfs = Hdfs::new(authority.clone(), global.timeout).await?;
                let top = hdfs.stat(path.clone(), b"").await?;
                (
                    System::Hdfs(hdfs),
                    path.clone().into_bytes(),
                    top.map(|it| it.is_directory()),
                )
            }
        })
    }

    pub(crate) fn cluster(&self) -> Option<&FileSystem> {
        match &self.system {
            System::Cluster(fs, _) => Some(fs),
            _ => None,
        }
    }

    /// Whether it exists and is not a directory.
    pub(crate) fn is_file(&self) -> bool {
        self.is_directory == Some(false)
    }

    /// Its path without symbolic links, as it was typed, and as an absolute path.
    pub(crate) fn spellings(&self) -> Vec<PathBuf> {
        let mut paths = vec![local(&self.path)];
        match &self.location {
            Location::Local(typed) => {
                paths.push(typed.clone());
                paths.extend(std::path::absolute(typed));
            }
            Location::Cluster(typed) => paths.push(local(&typed.path)),
            Location::Hdfs { .. } => {}
        }
        paths
    }

    fn fail<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| named(&self.location, &error))
    }

    async fn open_source(&self, path: &[u8]) -> Result<Arc<dyn Directory>> {
        match &self.system {
            System::Hdfs(hdfs) => Ok(Arc::new(HdfsDirectory {
                hdfs: hdfs.clone(),
                path: String::from_utf8(path.to_vec())?,
            })),
            _ => Ok(existing(self.open_target(path).await?)?),
        }
    }

    /// `None` if the directory does not exist.
    async fn open_target(&self, path: &[u8]) -> Result<Option<Arc<dyn Target>>> {
        Ok(match &self.system {
            System::Cluster(fs, caller) => {
                found(fs.stat(path).await)?.map(|it| ClusterDirectory::new(fs, caller, it) as _)
            }
            _ if !local(path).try_exists()? => None,
            _ => Some(LocalDirectory::top(&local(path))?),
        })
    }

    /// Makes the missing directories above the target, and with `is_tree` the target.
    async fn make_directories(&self, is_tree: bool) -> Result<()> {
        let above = parent(&self.path);
        if let System::Cluster(fs, _) = &self.system {
            fs.mkdir_all(&above, 0o777 & !crate::users::umask()).await?;
            if is_tree {
                fs.mkdir(&self.path, FILLING).await?;
            }
            return Ok(());
        }
        fs::create_dir_all(local(&above))?;
        if is_tree {
            DirBuilder::new().mode(FILLING).create(local(&self.path))?;
        }
        Ok(())
    }

    /// Where the endpoint is in this cluster, which a mount or its `hdfs://` port may show too.
    async fn ancestry_in(&self, cluster: &FileSystem) -> Result<Option<Ancestry>> {
        let path = match &self.system {
            System::Cluster(fs, _) if fs.cluster_id() == cluster.cluster_id() => self.path.clone(),
            System::Cluster(..) => return Ok(None),
            System::Local => match mounted::overlap(cluster, &local(&self.path)).await {
                Some(Overlap::Within(path)) => path,
                Some(Overlap::Above) => b"/".to_vec(),
                None => return Ok(None),
            },
            System::Hdfs(hdfs) => {
                // A copy gets the time of its source, but the root above it does not.
                for path in [b"/".as_slice(), &self.path] {
                    if !is_same_inode(hdfs, cluster, path).await? {
                        return Ok(None);
                    }
                }
                self.path.clone()
            }
        };
        let ids = cluster_ancestors(cluster, path).await?;
        Ok(Some(Ancestry {
            ids,
            exists: self.is_directory.is_some(),
        }))
    }

    async fn local_ancestry(&self) -> Result<Ancestry> {
        let path = local(&self.path);
        let ids = blocking(move || {
            let id = |path: &Path| {
                fs::metadata(path).map(|it| FileId {
                    device: it.dev(),
                    inode: it.ino(),
                })
            };
            let nearest = mounted::existing(&path).unwrap_or_default();
            nearest.ancestors().map(id).collect::<std::io::Result<_>>()
        });
        Ok(Ancestry {
            ids: ids.await?,
            exists: self.is_directory.is_some(),
        })
    }
}

/// Hadoop's protocol has no call for a cluster's id, so this compares the number and the time.
async fn is_same_inode(hdfs: &Hdfs, cluster: &FileSystem, path: &[u8]) -> Result<bool> {
    let before = cluster.stat(path).await;
    let there = hdfs.stat(String::from_utf8(path.to_vec())?, b"").await?;
    let (Ok(before), Some(there), Ok(after)) = (before, there, cluster.stat(path).await) else {
        return Ok(false);
    };
    let times_ms = before.mtime_ns / 1_000_000..=after.mtime_ns / 1_000_000;
    let there = there.attributes;
    Ok(there.inode == before.inode && times_ms.contains(&(there.mtime_ns / 1_000_000)))
}

/// Empty for a path in a snapshot, which no change of the target can reach.
async fn cluster_ancestors(fs: &FileSystem, mut path: Vec<u8>) -> Result<Vec<FileId>> {
    let mut ids = Vec::new();
    while found(fs.stat(&path).await)?.is_none() {
        path = parent(&path);
    }
    path = without_links(fs, &path).await?;
    loop {
        let inode = fs.stat(&path).await?.inode;
        if is_read_only(inode) {
            return Ok(Vec::new());
        }
        ids.push(FileId { device: 0, inode });
        if inode == InodeId::ROOT.0 {
            return Ok(ids);
        }
        path = parent(&path);
    }
}

fn named(location: &Location, error: &anyhow::Error) -> anyhow::Error {
    let name = location.to_string();
    anyhow::anyhow!(match error.downcast_ref() {
        Some(error) => about(name.as_bytes(), error),
        None => format!("{name}: {}", crate::session::told(error)),
    })
}

async fn check_apart(source: &Endpoint, target: &Endpoint) -> Result<()> {
    let both = match (&source.system, &target.system) {
        (System::Local, System::Local) => Some((
            source.local_ancestry().await?,
            target.local_ancestry().await?,
        )),
        (_, System::Cluster(fs, _)) | (System::Cluster(fs, _), _) => source
            .ancestry_in(fs)
            .await?
            .zip(target.ancestry_in(fs).await?),
        _ => None,
    };
    let overlaps = both.is_some_and(|(a, b)| a.contains(&b) || b.contains(&a));
    ensure!(
        !overlaps,
        "{} and {} overlap: neither may be, or contain, the other",
        source.location,
        target.location
    );
    Ok(())
}

/// Checks the pair, and creates the target unless this is a dry run.
pub(crate) async fn open(source: &Endpoint, target: &Endpoint, is_dry_run: bool) -> Result<Roots> {
    let is_tree = source.fail(existing(source.is_directory))?;
    match target.is_directory {
        Some(true) if !is_tree => bail!(
            "{} is a directory, but the source is not: add the name of the copy",
            target.location
        ),
        Some(false) if is_tree => {
            bail!("{} is not a directory, but the source is", target.location)
        }
        _ => check_apart(source, target).await?,
    }
    let top = |path: &[u8]| if is_tree { path.to_vec() } else { parent(path) };
    let directory = source.fail(source.open_source(&top(&source.path)).await)?;
    let mut file = None;
    if !is_tree {
        let entry = directory
            .stat(&base_name(&source.path))
            .await
            .and_then(existing);
        file = Some((source.fail(entry)?, base_name(&target.path)));
    }
    if target.is_directory.is_none() && !is_dry_run {
        target.fail(target.make_directories(is_tree).await)?;
    }
    let opened = target.fail(target.open_target(&top(&target.path)).await)?;
    Ok(Roots {
        source: directory,
        target: opened,
        file,
    })
}

/// Whether a directory has a name that counts: a new disk has `lost+found`.
async fn has_names(listing: Listing, excludes: &Excludes) -> Result<bool> {
    let mut entries = Cursor::new(listing).await?;
    while let Some(entry) = entries.next().await? {
        if entry.name != b"lost+found" && !excludes.contains(&entry.name, entry.is_directory()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An empty source is often a disk that is not mounted, or a new one.
pub(crate) async fn check_not_empty(
    source: &Endpoint,
    roots: &Roots,
    excludes: &Excludes,
) -> Result<()> {
    let Some(target) = roots.target.as_ref().filter(|_| roots.file.is_none()) else {
        return Ok(());
    };
    if !source.fail(has_names(roots.source.list(), excludes).await)?
        && has_names(target.list(), excludes)
            .await
            .context("list the target")?
    {
        bail!(
            "{} has nothing to copy, so everything in the target would be deleted: confirm that with --allow-empty",
            source.location
        );
    }
    Ok(())
}

pub(crate) fn owners(source: &Endpoint, target: &Endpoint, is_dry_run: bool) -> Owners {
    let (fs, caller) = match &target.system {
        System::Cluster(fs, caller) => (Some(fs.clone()), caller.clone()),
        _ => (None, process_caller()),
    };
    match (&source.system, &fs) {
        (System::Cluster(source, _), Some(target)) => {
            Owners::between(source, target, caller, is_dry_run)
        }
        (System::Hdfs(hdfs), _) => {
            Owners::new(SourceIds::Hdfs(hdfs.clone()), fs, caller, is_dry_run)
        }
        _ => Owners::new(SourceIds::Numbers, fs, caller, is_dry_run),
    }
}
