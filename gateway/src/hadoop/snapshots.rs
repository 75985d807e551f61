//! Snapshots, with Hadoop's answers and exceptions.

use cairn_client::{Attributes, Error, InodeId, SnapshotPeriod, Subject, join, normalise};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::snapshot::{
    DIRECTORY_NAME, DIRECTORY_SLOT, SNAPSHOTS_PER_DIRECTORY_MAX, live_inode, slot,
};
use jiff::Timestamp;

use super::{Exception, FileStatus, Refusal, Result, User, shown};

/// What HDFS calls the snapshot quota of a directory.
pub(crate) const QUOTA: u32 = SNAPSHOTS_PER_DIRECTORY_MAX;

/// A snapshottable directory. The status has its last name.
pub(crate) struct SnapshottableStatus {
    pub(crate) status: FileStatus,
    pub(crate) parent: Vec<u8>,
    pub(crate) snapshots: u32,
}

/// A snapshot. The status has its name.
pub(crate) struct SnapshotStatus {
    pub(crate) status: FileStatus,
    /// Java has 31 bits for it.
    pub(crate) id: u32,
}

pub(super) fn refusal(message: String) -> Refusal {
    Refusal::new(Exception::Snapshot, message)
}

pub(super) fn normal(path: &[u8]) -> Vec<u8> {
    normalise(path).unwrap_or_else(|_| path.to_vec())
}

/// The path of a snapshot.
pub(crate) fn snapshot_path(directory: &[u8], name: &[u8]) -> String {
    String::from_utf8_lossy(&join(&join(&normal(directory), DIRECTORY_NAME), name)).into_owned()
}

/// The refusal of a change inside a snapshot, if the error is one.
pub(super) fn as_read_only(error: &Error) -> Option<Refusal> {
    let Subject::Path(path) = error.subject() else {
        return None;
    };
    let is_inside = path
        .split(|&byte| byte == b'/')
        .any(|name| name == DIRECTORY_NAME);
    (is_inside && error.code() == ErrorCode::NotPermitted).then(Refusal::read_only_snapshot)
}

pub(super) fn undeletable(path: &[u8]) -> Refusal {
    refusal(format!(
        "The directory {0} cannot be deleted since {0} is snapshottable and already has snapshots, or contains such a directory",
        shown(path)
    ))
}

impl User {
    /// The exception for a failed call. `specific` words the failures that depend on the call.
    pub(super) async fn snapshot_failure(
        &self,
        path: &[u8],
        error: Error,
        specific: impl FnOnce(ErrorCode, &str) -> Option<String>,
    ) -> Refusal {
        let (code, text) = (error.code(), shown(&normal(path)));
        if matches!(code, ErrorCode::NotFound | ErrorCode::NotADirectory) {
            match self.fs.stat(path).await {
                Ok(found) if found.kind() == InodeKind::Directory => {}
                Ok(_) => {
                    return Refusal::new(
                        Exception::NotDirectory,
                        format!("`{text}': Is not a directory"),
                    );
                }
                Err(_) => {
                    return Refusal::new(
                        Exception::FileNotFound,
                        format!("Directory does not exist: {text}"),
                    );
                }
            }
        }
        match (code, specific(code, &text)) {
            (_, Some(message)) => refusal(message),
            (ErrorCode::PreconditionFailed, _) => refusal(format!(
                "Directory is not a snapshottable directory: {text}"
            )),
            (ErrorCode::TooLarge | ErrorCode::WouldBlock, _) => {
                refusal(format!("Failed to add snapshot: {error}"))
            }
            (ErrorCode::InvalidArgument, _) => Refusal::new(
                Exception::InvalidPath,
                format!("Invalid snapshot name: {error}"),
            ),
            _ => self.fail(error),
        }
    }

    /// Cairn allows nested snapshottable directories, but Hadoop's call does not make them.
    pub(crate) async fn allow_snapshot(&self, path: &[u8]) -> Result<()> {
        let own = normal(path);
        let is_below = |path: &[u8], top: &[u8]| path != top && path.starts_with(&join(top, b""));
        if self.caller.uid == 0
            && self
                .fs
                .stat(path)
                .await
                .is_ok_and(|it| it.kind() == InodeKind::Directory && !it.snapshottable)
        {
            let others = self.fs.snapshottable_directories().await;
            for other in others.map_err(|error| self.fail(error))? {
                let relation = match (is_below(&own, &other.path), is_below(&other.path, &own)) {
                    (true, _) if !other.path.is_empty() => "ancestor",
                    (_, true) => "subdirectory",
                    _ => continue,
                };
                return Err(refusal(format!(
                    "Nested snapshottable directories not allowed: path={}, the {relation} {} is already a snapshottable directory.",
                    shown(&own),
                    shown(&other.path)
                )));
            }
        }
        match self.step(0).allow_snapshots(path).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.snapshot_failure(path, error, |_, _| None).await),
        }
    }

    pub(crate) async fn disallow_snapshot(&self, path: &[u8]) -> Result<()> {
        let Err(error) = self.step(0).disallow_snapshots(path).await else {
            return Ok(());
        };
        let specific = |code, path: &str| {
            (code == ErrorCode::NotEmpty).then(|| {
                format!("The directory {path} has snapshot(s). Please redo the operation after removing all the snapshots.")
            })
        };
        Err(self.snapshot_failure(path, error, specific).await)
    }

    /// Returns the snapshot's path. Without a name it gets that of the present time.
    pub(crate) async fn create_snapshot(&self, path: &[u8], name: &[u8]) -> Result<String> {
        if name.is_empty() {
            return self.create_unnamed_snapshot(path).await;
        }
        check_name(name)?;
        let Err(error) = self.step(0).create_snapshot(path, name).await else {
            return Ok(snapshot_path(path, name));
        };
        let specific = |code, _: &str| {
            (code == ErrorCode::AlreadyExists).then(|| {
                format!("Failed to add snapshot: there is already a snapshot with the same name \"{}\".", shown(name))
            })
        };
        Err(self.snapshot_failure(path, error, specific).await)
    }

    async fn create_unnamed_snapshot(&self, path: &[u8]) -> Result<String> {
        let now = i64::try_from(self.shared.now_ms())
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let name = now
            .unwrap_or_default()
            .strftime("s%Y%m%d-%H%M%S%.3f")
            .to_string();
        let taken = Box::pin(self.create_snapshot(path, name.as_bytes())).await?;
        // A retry gets the outcome of the first attempt, which had an earlier name.
        let Ok(listing) = self.fs.list_snapshots(path).await else {
            return Ok(taken);
        };
        let mut manual = listing
            .snapshots
            .iter()
            .filter(|it| it.period() == SnapshotPeriod::Manual);
        let own = manual
            .clone()
            .find(|it| it.name == name.as_bytes())
            .or(manual.next_back());
        Ok(own.map_or(taken, |it| snapshot_path(path, &it.name)))
    }

    pub(crate) async fn rename_snapshot(&self, path: &[u8], from: &[u8], to: &[u8]) -> Result<()> {
        check_name(to)?;
        let Err(error) = self.step(0).rename_snapshot(path, from, to).await else {
            return Ok(());
        };
        let specific = |code, path: &str| match code {
            ErrorCode::NotFound => Some(format!(
                "The snapshot {} does not exist for directory {path}",
                shown(from)
            )),
            ErrorCode::AlreadyExists => Some(format!(
                "The snapshot {} already exists for directory {path}",
                shown(to)
            )),
            _ => None,
        };
        Err(self.snapshot_failure(path, error, specific).await)
    }

    pub(crate) async fn delete_snapshot(&self, path: &[u8], name: &[u8]) -> Result<()> {
        let Err(error) = self.step(0).delete_snapshot(path, name).await else {
            return Ok(());
        };
        let specific = |code, path: &str| {
            (code == ErrorCode::NotFound).then(|| {
                format!(
                    "Cannot delete snapshot {} from path {path}: the snapshot does not exist.",
                    shown(name)
                )
            })
        };
        Err(self.snapshot_failure(path, error, specific).await)
    }

    /// The user's snapshottable directories; `None` if the cluster has none at all.
    pub(crate) async fn snapshottable_directories(
        &self,
    ) -> Result<Option<Vec<SnapshottableStatus>>> {
        let found = self.fs.snapshottable_directories().await;
        let found = found.map_err(|error| self.fail(error))?;
        if found.is_empty() {
            let all = self.gateway_fs.snapshottable_directories().await;
            return Ok((!all.map_err(|error| self.fail(error))?.is_empty()).then(Vec::new));
        }
        let mut statuses = Vec::new();
        for directory in found {
            let Some(slash) = directory.path.iter().rposition(|&byte| byte == b'/') else {
                continue;
            };
            let name = directory.path[slash + 1..].to_vec();
            statuses.push(SnapshottableStatus {
                parent: if name.is_empty() {
                    Vec::new()
                } else {
                    directory.path[..slash.max(1)].to_vec()
                },
                status: FileStatus {
                    name,
                    ..self.status_without_flags(&directory.attributes).await?
                },
                snapshots: directory.snapshots,
            });
        }
        statuses.sort_by(|a, b| (&a.parent, &a.status.name).cmp(&(&b.parent, &b.status.name)));
        Ok(Some(statuses))
    }

    pub(crate) async fn snapshots(&self, path: &[u8]) -> Result<Vec<SnapshotStatus>> {
        let listing = match self.fs.list_snapshots(path).await {
            Ok(listing) => listing,
            Err(error) => return Err(self.snapshot_failure(path, error, |_, _| None).await),
        };
        let mut statuses = Vec::new();
        for snapshot in listing.snapshots {
            let status = FileStatus {
                name: snapshot.name,
                // HDFS counts the entries of the live directory here.
                children: listing.directory.size,
                modification_time: snapshot.created_ms.cast_signed(),
                ..self.status_without_flags(&snapshot.root).await?
            };
            let id = (snapshot.id % (1 << 31)) as u32;
            statuses.push(SnapshotStatus { status, id });
        }
        statuses.sort_by(|a, b| a.status.name.cmp(&b.status.name));
        Ok(statuses)
    }

    /// Gives the roots of snapshots, among the entries of one directory, the time at which they were
    /// taken. DistCp orders snapshots by it.
    pub(super) async fn date_snapshots(&self, entries: &mut [Attributes]) -> Result<()> {
        let Some(root) = entries
            .first()
            .filter(|it| slot(it.parent) == DIRECTORY_SLOT)
        else {
            return Ok(());
        };
        let listing = self
            .fs
            .list_snapshots(InodeId(live_inode(root.inode)))
            .await;
        let snapshots = match listing {
            Err(error) if error.code() == ErrorCode::PermissionDenied => return Ok(()),
            listing => listing.map_err(|error| self.fail(error))?.snapshots,
        };
        for entry in entries {
            if let Some(snapshot) = snapshots.iter().find(|it| it.root.inode == entry.inode) {
                entry.mtime_ns = snapshot.created_ms.saturating_mul(1_000_000);
            }
        }
        Ok(())
    }

    /// HDFS sets no flags in its listings of snapshots and of their directories.
    async fn status_without_flags(&self, attributes: &Attributes) -> Result<FileStatus> {
        let users = self.describe(&[attributes.uid], &[attributes.gid]).await?;
        Ok(FileStatus {
            has_acl: false,
            snapshottable: false,
            ..self.status_with(&users, Vec::new(), attributes)
        })
    }
}

pub(super) fn check_name(name: &[u8]) -> Result<()> {
    let message = match name {
        DIRECTORY_NAME => "\".snapshot\" is a reserved name.",
        _ if name.contains(&b'/') => "Snapshot name cannot contain \"/\"",
        _ => return Ok(()),
    };
    Err(Refusal::new(Exception::HadoopIllegalArgument, message))
}
