//! Translates the user and group ids of the source into those of the target.
//!
//! Ids of accounts are the same everywhere. Those of a cluster's name table are not, and HDFS has
//! only names, so both are translated by name.

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::Result;
use cairn_client::{Caller, ErrorCode, FileSystem};
use cairn_daemon::users::NameService;
use cairn_gateway::Accounts;
use cairn_protocol::names::is_table_id;
use tokio::sync::Mutex;

use super::hdfs::Hdfs;
use super::report::in_source;

/// Stands in a dry run for a name that a real run would add. No file has it.
const NEW_ID: u32 = u32::MAX - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum IdKind {
    User,
    Group,
}

/// What the source's ids mean.
pub(crate) enum SourceIds {
    /// The same as in the target.
    Numbers,
    NameTable(FileSystem),
    Hdfs(Arc<Hdfs>),
}

/// An id in the target.
#[derive(Clone, Debug)]
pub(super) enum Mapping {
    Id(u32),
    /// The source has retired the name, so the id belongs to no user.
    Retired,
    /// The target has no id for this name.
    Unknown(String),
}

pub(crate) struct Owners {
    source: SourceIds,
    /// `None` for this machine.
    target: Option<FileSystem>,
    /// Who changes the target.
    pub(super) caller: Caller,
    is_dry_run: bool,
    /// Held during a look-up, so that each name is looked up once.
    known: Mutex<HashMap<(IdKind, u32), Mapping>>,
}

impl Owners {
    pub(crate) fn new(
        source: SourceIds,
        target: Option<FileSystem>,
        caller: Caller,
        is_dry_run: bool,
    ) -> Self {
        Self {
            source,
            target,
            caller,
            is_dry_run,
            known: Mutex::default(),
        }
    }

    /// For a copy from one cluster to another, or within one.
    pub(crate) fn between(
        source: &FileSystem,
        target: &FileSystem,
        caller: Caller,
        is_dry_run: bool,
    ) -> Self {
        let ids = match source.cluster_id() == target.cluster_id() {
            true => SourceIds::Numbers,
            false => SourceIds::NameTable(source.clone()),
        };
        Self::new(ids, Some(target.clone()), caller, is_dry_run)
    }

    pub(super) fn is_root(&self) -> bool {
        self.caller.uid == 0
    }

    pub(super) fn has_local_target(&self) -> bool {
        self.target.is_none()
    }

    /// Whether the caller may give a file to this user or group.
    pub(super) fn may_assign(&self, kind: IdKind, id: u32) -> bool {
        let caller = &self.caller;
        self.is_root()
            || match kind {
                IdKind::User => id == caller.uid,
                IdKind::Group => id == caller.gid || caller.groups.contains(&id),
            }
    }

    pub(super) async fn map(&self, kind: IdKind, id: u32) -> Result<Mapping> {
        match self.source {
            SourceIds::NameTable(_) if is_table_id(id) => {}
            SourceIds::Hdfs(_) => {}
            _ => return Ok(Mapping::Id(id)),
        }
        let mut known = self.known.lock().await;
        if let Some(mapping) = known.get(&(kind, id)) {
            return Ok(mapping.clone());
        }
        let mapping = match self.name_of(id).await? {
            Some(name) => match self.id_of(kind, &name).await? {
                Some(id) => Mapping::Id(id),
                None => Mapping::Unknown(name),
            },
            None => Mapping::Retired,
        };
        known.insert((kind, id), mapping.clone());
        Ok(mapping)
    }

    async fn name_of(&self, id: u32) -> Result<Option<String>> {
        Ok(match &self.source {
            SourceIds::Numbers => None,
            SourceIds::NameTable(fs) => {
                let mut entries = in_source(fs.look_up_names(&[], &[id]).await)?;
                entries.pop().map(|entry| entry.name)
            }
            SourceIds::Hdfs(hdfs) => hdfs.name_of(id),
        })
    }

    async fn id_of(&self, kind: IdKind, name: &str) -> Result<Option<u32>> {
        let Some(fs) = &self.target else {
            let service = NameService::default();
            let id = match kind {
                IdKind::User => service.user(name).await?.map(|ids| ids.uid),
                IdKind::Group => service.group(name).await?,
            };
            return Ok(id.or(name.parse().ok()));
        };
        let (users, groups): (&[&str], &[&str]) = match kind {
            IdKind::User => (&[name], &[]),
            IdKind::Group => (&[], &[name]),
        };
        let register = self.is_root() && !self.is_dry_run;
        let found = match Accounts::default()
            .resolve(fs, users, groups, register)
            .await
        {
            Err(error) if error.code() == ErrorCode::InvalidArgument => return Ok(None),
            found => found?,
        };
        let id = match kind {
            IdKind::User => found.uid(name),
            IdKind::Group => found.gid(name),
        };
        Ok(id
            .ok()
            .or((self.is_root() && self.is_dry_run).then_some(NEW_ID)))
    }
}
