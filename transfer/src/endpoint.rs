//! One side of a transfer: a connected file system, and a path in it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Result;
use cairn_client::discovery::process_caller;
use cairn_client::{Attributes, Caller, FileSystem, InodeKind};
use rustix::fs::CWD;

use crate::cluster::ClusterDirectory;
use crate::local::{LocalDirectory, describe_at};
use crate::location::Location;
use crate::mounted::cluster_at;
use crate::owners::{Owners, SourceIds};
use crate::paths::{found, local, parent};
use crate::text::about;
use crate::tree::{Directory, FILLING, ForeignSource, Target, existing};

/// A file system, connected.
#[derive(Clone)]
#[expect(clippy::large_enum_variant, reason = "a command has only two")]
pub enum System {
    /// This machine.
    Local,
    /// A cluster, and who the caller is there.
    Cluster(FileSystem, Caller),
    /// It can only be a source.
    Foreign(Arc<dyn ForeignSource>),
}

impl System {
    fn cluster(&self) -> Option<&FileSystem> {
        match self {
            Self::Cluster(fs, _) => Some(fs),
            _ => None,
        }
    }
}

/// A source or a target.
pub struct Endpoint {
    pub(crate) location: Location,
    pub(crate) system: System,
    /// Without symbolic links, if it exists.
    pub(crate) path: Vec<u8>,
    pub(crate) top: Option<Attributes>,
}

/// An absolute path. Blocks.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        real => return real,
    }
    let climbs = path.components().any(|it| it.as_os_str() == "..");
    Ok(match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if climbs => fs::canonicalize(parent)?.join(name),
        _ => std::path::absolute(path)?.components().collect(),
    })
}

impl Endpoint {
    /// Looks up a location in its file system. An error, also one of `system`, names the location.
    pub async fn new(location: &Location, system: Result<System>) -> Result<Self> {
        let found = async { Self::find(location.clone(), system?).await };
        found.await.map_err(|error| named(location, &error))
    }

    async fn find(location: Location, system: System) -> Result<Self> {
        let mut path = match &location {
            Location::Local(path) => resolve(path)?.into_os_string().into_vec(),
            Location::Cluster(it) => it.path.clone(),
            Location::Hdfs { path, .. } => path.clone().into_bytes(),
        };
        let top = match &system {
            System::Local => describe_at(CWD, &path, true).ok().map(|it| it.attributes),
            System::Cluster(fs, _) => found(fs.stat(&path).await)?,
            System::Foreign(source) => source.find(&path).await?.map(|it| it.attributes),
        };
        if let Some(fs) = system.cluster().filter(|_| top.is_some()) {
            path = fs.real_path(&path).await?;
        }
        Ok(Self {
            location,
            system,
            path,
            top,
        })
    }

    /// Its connection, if it is in a cluster.
    pub fn cluster(&self) -> Option<&FileSystem> {
        self.system.cluster()
    }

    /// `None` if nothing is there.
    pub fn is_directory(&self) -> Option<bool> {
        self.top
            .as_ref()
            .map(|it| it.kind() == InodeKind::Directory)
    }

    /// Its path without symbolic links, as it was typed, and as an absolute path.
    pub fn spellings(&self) -> Vec<PathBuf> {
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

    pub(crate) fn fail<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| named(&self.location, &error))
    }

    pub(crate) async fn open_source(&self, path: &[u8]) -> Result<Arc<dyn Directory>> {
        match &self.system {
            System::Foreign(source) => source.clone().open(path),
            _ => Ok(existing(self.open_target(path).await?)?),
        }
    }

    /// `None` if the directory does not exist.
    pub(crate) async fn open_target(&self, path: &[u8]) -> Result<Option<Arc<dyn Target>>> {
        Ok(match &self.system {
            System::Cluster(fs, caller) => {
                found(fs.stat(path).await)?.map(|it| ClusterDirectory::new(fs, caller, it) as _)
            }
            _ if !local(path).try_exists()? => None,
            _ => Some(LocalDirectory::top(&local(path), true)?),
        })
    }

    /// Makes the missing directories above the target, and with `is_tree` the target.
    pub(crate) async fn make_directories(&self, is_tree: bool, umask: u32) -> Result<()> {
        let above = parent(&self.path);
        if let System::Cluster(fs, _) = &self.system {
            fs.mkdir_all(&above, 0o777 & !umask).await?;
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
}

fn named(location: &Location, error: &anyhow::Error) -> anyhow::Error {
    let name = location.to_string();
    anyhow::anyhow!(match error.downcast_ref() {
        Some(error) => about(name.as_bytes(), error),
        None => format!("{name}: {}", crate::text::told(error)),
    })
}

/// How ids are translated from a source to a target. A local path may lie in a cluster's mount.
pub(crate) async fn owners(sides: [(&System, &[u8]); 2], is_dry_run: bool) -> Arc<Owners> {
    let [(source, _), (target, _)] = sides;
    let mut clusters = [None; 2];
    for (index, (system, path)) in sides.into_iter().enumerate() {
        clusters[index] = match system {
            System::Local => cluster_at(&local(path), source.cluster().or(target.cluster())).await,
            _ => system.cluster().map(FileSystem::cluster_id),
        };
    }
    let ids = match (source, clusters) {
        (System::Foreign(source), _) => SourceIds::Foreign(source.clone()),
        (_, [from, to]) if from == to => SourceIds::Numbers,
        (System::Cluster(fs, _), _) if target.cluster().is_some() => {
            SourceIds::NameTable(fs.clone())
        }
        (System::Cluster(fs, _), [_, None]) => SourceIds::Exported(fs.clone()),
        (_, [_, None]) => SourceIds::Numbers,
        (_, [None, _]) => SourceIds::Imported,
        _ => SourceIds::Untranslatable,
    };
    let caller = match target {
        System::Cluster(_, caller) => caller.clone(),
        _ => process_caller(),
    };
    Arc::new(Owners::new(
        ids,
        target.cluster().cloned(),
        caller,
        is_dry_run,
    ))
}
