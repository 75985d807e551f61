//! Snapshots: lists and restores them. WebHDFS has the other operations.

use axum::Json;
use cairn_client::{SnapshotRestoreOptions, join};
use cairn_protocol::snapshot::DIRECTORY_NAME;
use serde::Serialize;
use utoipa::ToSchema;

use super::asker::Asker;
use super::names::{encoded, shown};
use super::problem::{Answer, Problems, ReadProblems};

/// Most errors that one reply lists.
const ERRORS_MAX: usize = 100;

/// A directory that may have snapshots.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SnapshottableDirectory {
    /// Percent-encoded, as parameters take it.
    path: String,
    /// The same for people: bytes that are not text are escaped.
    display_path: String,
    /// How many snapshots it has.
    snapshots: u32,
    /// How many hourly snapshots its schedule keeps.
    hourly: u32,
    /// How many daily snapshots its schedule keeps.
    daily: u32,
}

/// One snapshot.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Snapshot {
    /// For people: bytes that are not text are escaped.
    name: String,
    /// Where it is read, percent-encoded.
    path: String,
    created_ms: u64,
}

/// The result of a restore.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct SnapshotRestore {
    /// Files and directories that were created or replaced.
    restored: u64,
    /// Files that had not changed.
    unchanged: u64,
    /// Files and trees that were deleted.
    deleted: u64,
    /// Files and directories that were refused.
    failed: u64,
    /// The reasons for the first 100 of them.
    errors: Vec<String>,
}

/// Lists the user's snapshottable directories; all of them for the superuser.
#[utoipa::path(get, path = "/snapshots/directories", tag = "snapshots", operation_id = "list_snapshottable",
    params(("user.name" = Option<String>, Query, description = "The user")),
    responses((status = 200, description = "In order of paths", body = Vec<SnapshottableDirectory>), ReadProblems))]
pub(super) async fn directories(asker: Asker) -> Answer<Json<Vec<SnapshottableDirectory>>> {
    let found = asker.fs.snapshottable_directories().await?.into_iter();
    let directories = found.map(|it| SnapshottableDirectory {
        path: encoded(&it.path),
        display_path: shown(&it.path),
        snapshots: it.snapshots,
        hourly: it.schedule.hourly,
        daily: it.schedule.daily,
    });
    Ok(Json(directories.collect()))
}

/// Lists the snapshots of a directory.
#[utoipa::path(get, path = "/snapshots", tag = "snapshots", operation_id = "list_snapshots",
    params(
        ("path" = String, Query, description = "Absolute path of a snapshottable directory", example = "/"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "Oldest first", body = Vec<Snapshot>), Problems))]
pub(super) async fn list(asker: Asker) -> Answer<Json<Vec<Snapshot>>> {
    let path = asker.path("path")?;
    let found = asker.fs.list_snapshots(&path).await?.snapshots.into_iter();
    let snapshots = found.map(|it| Snapshot {
        name: shown(&it.name),
        path: encoded(&join(&join(&path, DIRECTORY_NAME), &it.name)),
        created_ms: it.created_ms,
    });
    Ok(Json(snapshots.collect()))
}

/// Copies a file or tree out of a snapshot, as `dfs snapshot restore` does.
///
/// Changed files are replaced. If the request is cut off, part of the tree may be restored.
#[utoipa::path(post, path = "/snapshots/restore", tag = "snapshots", operation_id = "restore_snapshot",
    params(
        ("path" = String, Query, description = "Absolute path in a snapshot", example = "/a/.snapshot/monday/f"),
        ("to" = String, Query, description = "Absolute path to restore to", example = "/a/f"),
        ("delete" = Option<bool>, Query, description = "Also delete what the snapshot does not have"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "What was restored, and what was not", body = SnapshotRestore), Problems))]
pub(super) async fn restore(mut asker: Asker) -> Answer<Json<SnapshotRestore>> {
    let (source, target) = (asker.path("path")?, asker.path("to")?);
    asker
        .notes
        .paths(&source, asker.params.text("to").as_deref());
    let delete = asker.params.flag("delete")?.unwrap_or(false);
    asker.prepare_to_create(&target).await?;
    let options = SnapshotRestoreOptions { delete };
    let mut report = asker.fs.restore_snapshot(source, &target, options).await?;
    let is_fatal =
        |it: &mut cairn_client::Error| !matches!(it, cairn_client::Error::Refused { .. });
    if let Some(fatal) = report.failures.pop_if(is_fatal) {
        return Err(fatal.into());
    }
    let errors = report.failures.iter().take(ERRORS_MAX);
    Ok(Json(SnapshotRestore {
        restored: report.restored(),
        unchanged: report.unchanged,
        deleted: report.count(cairn_client::SnapshotRestoreAction::Deleted),
        failed: report.failures.len() as u64,
        errors: errors.map(ToString::to_string).collect(),
    }))
}
