//! Translates the user and group ids of the source into those of the target.
//!
//! Ids of accounts are the same everywhere. Those of a cluster's name table are not, and HDFS has
//! only names, so both are translated by name.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use anyhow::Result;
use cairn_accounts::Accounts;
use cairn_client::{Caller, ErrorCode, FileSystem};
use cairn_daemon::users::NameService;
use cairn_protocol::messages::names::NameKind;
use cairn_protocol::names::is_table_id;
use tokio::sync::Mutex;

use crate::report::in_source;
use crate::tree::ForeignSource;

/// On a local disk, a line `ID NAME` for each id of a name table that a file has.
pub(crate) const NAMES_XATTR: &[u8] = b"trusted.cairn.names";

/// Precedes the name of a name table's group, which a user may have too. No name contains it.
pub(crate) const GROUP_MARK: char = ':';

/// Stands in a dry run for a name that a real run would add. No file has it.
const NEW_ID: u32 = u32::MAX - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum IdKind {
    User,
    Group,
}

/// What the source's ids mean.
pub(crate) enum SourceIds {
    /// The same as in the target.
    Numbers,
    NameTable(FileSystem),
    Foreign(Arc<dyn ForeignSource>),
    /// Those of a cluster, which keep their numbers on a disk and get a record of their names.
    Exported(FileSystem),
    /// Those of a disk, which may have come from any cluster.
    Imported,
    /// Those of another cluster, whose names are unknown because one side is a mount.
    Untranslatable,
}

/// An id in the target.
#[derive(Clone, Debug)]
pub(crate) enum Mapping {
    Id(u32),
    /// The number is kept, but may mean another user in the target.
    Unverified(u32),
    /// The source has retired the name, so the id belongs to no user.
    Retired,
    /// The target has no id for this name.
    Unknown(String),
}

impl Mapping {
    pub(crate) fn id(&self) -> Option<u32> {
        match self {
            Self::Id(id) | Self::Unverified(id) => Some(*id),
            Self::Retired | Self::Unknown(_) => None,
        }
    }
}

pub(crate) struct Owners {
    source: SourceIds,
    /// `None` for this machine.
    target: Option<FileSystem>,
    /// Who changes the target.
    pub(crate) caller: Caller,
    is_dry_run: bool,
    /// Both are held during a lookup, so that each is made once.
    names: Mutex<HashMap<u32, Option<String>>>,
    ids: Mutex<HashMap<(IdKind, String), Option<u32>>>,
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
            names: Mutex::default(),
            ids: Mutex::default(),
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

    pub(crate) fn is_root(&self) -> bool {
        self.caller.uid == 0
    }

    pub(crate) fn has_local_target(&self) -> bool {
        self.target.is_none()
    }

    /// Whether the caller may give a file to this user or group.
    pub(crate) fn may_assign(&self, kind: IdKind, id: u32) -> bool {
        let caller = &self.caller;
        self.is_root()
            || match kind {
                IdKind::User => id == caller.uid,
                IdKind::Group => id == caller.gid || caller.groups.contains(&id),
            }
    }

    /// Whether a source's [`NAMES_XATTR`] is replaced or used up, rather than copied.
    pub(crate) fn uses_records(&self) -> bool {
        matches!(self.source, SourceIds::Exported(_) | SourceIds::Imported)
    }

    /// `record` is the file's [`NAMES_XATTR`], which an import reads and an export extends.
    pub(crate) async fn map(&self, kind: IdKind, id: u32, record: &mut String) -> Result<Mapping> {
        let name = match &self.source {
            SourceIds::Foreign(source) => source.name_of(id),
            _ if !is_table_id(id) => return Ok(Mapping::Id(id)),
            SourceIds::Numbers => return Ok(Mapping::Id(id)),
            SourceIds::Untranslatable => {
                return Ok(Mapping::Unknown(format!("{id} of another cluster")));
            }
            SourceIds::NameTable(fs) => self.name_in(fs, id).await?,
            SourceIds::Exported(fs) => {
                *record += &format!("{id} {}\n", self.name_in(fs, id).await?.unwrap_or_default());
                return Ok(Mapping::Id(id));
            }
            SourceIds::Imported => {
                let name = record
                    .lines()
                    .find_map(|it| it.strip_prefix(&format!("{id} ")));
                let Some(name) = name.filter(|_| self.target.is_some()) else {
                    return Ok(Mapping::Unverified(id));
                };
                (!name.is_empty()).then(|| name.to_owned())
            }
        };
        let Some(name) = name else {
            return Ok(Mapping::Retired);
        };
        let id = match self.ids.lock().await.entry((kind, name.clone())) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(Box::pin(self.id_of(kind, &name)).await?),
        };
        Ok(id.map_or(Mapping::Unknown(name.replace(GROUP_MARK, "")), Mapping::Id))
    }

    pub(crate) fn exports(&self) -> bool {
        matches!(self.source, SourceIds::Exported(_))
    }

    async fn name_in(&self, fs: &FileSystem, id: u32) -> Result<Option<String>> {
        Ok(match self.names.lock().await.entry(id) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => {
                let found = in_source(Box::pin(fs.look_up_names(&[], &[id])).await)?.pop();
                new.insert(found.map(|it| match it.kind() {
                    NameKind::Group => format!("{GROUP_MARK}{}", it.name),
                    _ => it.name,
                }))
                .clone()
            }
        })
    }

    async fn id_of(&self, kind: IdKind, name: &str) -> Result<Option<u32>> {
        let is_shared =
            name.starts_with(GROUP_MARK) || matches!(self.source, SourceIds::Foreign(_));
        let name = name.trim_start_matches(GROUP_MARK);
        let Some(fs) = &self.target else {
            let service = NameService::default();
            let id = match kind {
                IdKind::User => service.user(name).await?.map(|ids| ids.uid),
                IdKind::Group => service.group(name).await?,
            };
            return Ok(id.or(name.parse().ok()));
        };
        let (users, groups): (&[&str], &[&str]) = match kind {
            IdKind::Group if is_shared => (&[], &[name]),
            _ => (&[name], &[]),
        };
        let register = self.is_root() && !self.is_dry_run;
        let found = match Accounts::default()
            .resolve_shared(fs, users, groups, register, true)
            .await
        {
            Err(error) if error.code() == ErrorCode::InvalidArgument => return Ok(None),
            found => found?,
        };
        let id = match kind {
            IdKind::User => found.uid(name),
            IdKind::Group if is_shared => found.gid(name),
            // A private group stays one. The primary group of an account may have other members.
            IdKind::Group => match found.uid(name) {
                Ok(uid) if !is_table_id(uid) => {
                    return Box::pin(self.id_of(kind, &format!("{GROUP_MARK}{name}"))).await;
                }
                private => private,
            },
        };
        Ok(id
            .ok()
            .or((self.is_root() && self.is_dry_run).then_some(NEW_ID)))
    }
}
