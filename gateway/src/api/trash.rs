//! The trash: lists, restores and purges deleted names.

use axum::Json;
use axum::response::Response;
use cairn_client::{Place, TrashFilter, TrashRestoreOptions};
use serde::Serialize;
use utoipa::ToSchema;

use super::asker::Asker;
use super::files::kind;
use super::names::{encoded, shown};
use super::problem::{Answer, Problem, Problems, ReadProblems};
use crate::request::budget::PAGE_BYTES;

/// Most errors that one reply lists.
const ERRORS_MAX: usize = 100;
/// Most entries of one page.
const ENTRIES_MAX: usize = 500;

/// One deleted or replaced name.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TrashEntry {
    id: u64,
    /// The former path, percent-encoded as parameters take it.
    path: String,
    /// The same for people: bytes that are not text are escaped.
    display_path: String,
    /// `file`, `directory`, `symlink`, `fifo`, `socket` or `device`.
    kind: String,
    /// Bytes of a file.
    size: u64,
    owner: String,
    deleted_by: String,
    deleted_ms: u64,
    /// Another file took over the name.
    replaced: bool,
}

/// One page of the trash. It may be empty although more pages follow.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TrashPage {
    /// Newest first.
    entries: Vec<TrashEntry>,
    /// The `cursor` of the next page; null on the last one.
    #[schema(required)]
    next: Option<u64>,
    /// How long entries are kept; 0 if the trash is off.
    retention_ms: u64,
}

/// The result of a restore.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Restored {
    /// Entries that were restored.
    restored: u64,
    /// Entries of the same deletion that an earlier restore brought back.
    already_restored: u64,
    /// Entries below the path that stay in the trash, as temporary files or other deletions.
    left: u64,
    /// Entries that are missing, not counting the contents of a directory that is.
    failed: u64,
    /// The reasons for the first 100 of them.
    errors: Vec<String>,
}

/// The result of a purge.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Purged {
    /// Entries that matched.
    purged: u64,
}

/// Lists what the user deleted or owns at and below a path.
///
/// The contents of deleted directories below the path are omitted; list such a directory to see them.
#[utoipa::path(get, path = "/trash", tag = "trash", operation_id = "list_trash",
    params(
        ("path" = String, Query, description = "Absolute path, which need not exist", example = "/"),
        ("name" = Option<String>, Query, description = "Only names that contain this text in any case, including those in deleted directories"),
        ("cursor" = Option<u64>, Query, description = "From `next` of the previous page"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "The page", body = TrashPage), ReadProblems))]
pub(super) async fn list(asker: Asker) -> Answer<Response> {
    let cursor = asker.params.number("cursor")?.unwrap_or(0);
    let name = asker.params.text("name").unwrap_or_default();
    let share = asker.budget().reserve(PAGE_BYTES).await;
    let mut page = asker
        .fs
        .search_trash(asker.path("path")?, &name, cursor)
        .await?;
    let next = page
        .entries
        .get(ENTRIES_MAX)
        .map(|entry| entry.id)
        .or(page.next);
    page.entries.truncate(ENTRIES_MAX);
    let uids: Vec<u32> = page
        .entries
        .iter()
        .flat_map(|it| [it.deleter, it.attributes.uid])
        .collect();
    let users = asker
        .shared
        .accounts()
        .describe(asker.shared.fs().await?, &uids, &[])
        .await?;
    let _turn = asker.budget().formatting_turn(page.entries.len()).await;
    let entries = page.entries.iter().map(|entry| TrashEntry {
        id: entry.id,
        path: encoded(&entry.path),
        display_path: shown(&entry.path),
        kind: kind(entry.attributes.kind).to_owned(),
        size: entry.attributes.size,
        owner: users.user_name(entry.attributes.uid),
        deleted_by: users.user_name(entry.deleter),
        deleted_ms: entry.deleted_ns / 1_000_000,
        replaced: entry.is_replaced,
    });
    let page = TrashPage {
        entries: entries.collect(),
        next,
        retention_ms: page.retention_ms,
    };
    Ok(share.attach_response(Json(page)).await)
}

/// Restores a file, a tree, or what was deleted below a path, as `dfs trash restore` does.
///
/// Nothing is overwritten. If the request is cut off, the rest stays in the trash.
#[utoipa::path(post, path = "/trash/restore", tag = "trash", operation_id = "restore_trash",
    params(
        ("path" = String, Query, description = "Absolute former path", example = "/a"),
        ("dry_run" = Option<bool>, Query, description = "Only report what would be restored"),
        ("to" = Option<String>, Query, description = "Absolute new path"),
        ("id" = Option<u64>, Query, description = "The entry at the path; by default the last"),
        ("since_ms" = Option<u64>, Query, description = "Everything deleted since this time"),
        ("deleted_by" = Option<String>, Query, description = "Everything that this user deleted"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "What was restored, and what was not", body = Restored), Problems))]
pub(super) async fn restore(asker: Asker) -> Answer<Json<Restored>> {
    let path = asker.path("path")?;
    asker.notes.paths(&path, asker.params.text("to").as_deref());
    let to = asker
        .params
        .has("to")
        .then(|| asker.path("to"))
        .transpose()?;
    let options = TrashRestoreOptions {
        filter: filter(&asker).await?,
        to: to.map(Place::from),
        dry_run: asker.params.flag("dry_run")?.unwrap_or(false),
        ..TrashRestoreOptions::default()
    };
    let report = asker.fs.restore_trash(path, &options).await?;
    let errors = report.errors.iter().take(ERRORS_MAX);
    Ok(Json(Restored {
        restored: report.restored.len() as u64,
        already_restored: report.already_restored as u64,
        left: report.left as u64,
        failed: report.errors.len() as u64,
        errors: errors.map(ToString::to_string).collect(),
    }))
}

/// Deletes the user's entries at and below a path for good.
#[utoipa::path(delete, path = "/trash", tag = "trash", operation_id = "purge_trash",
    params(
        ("path" = String, Query, description = "Absolute former path", example = "/a"),
        ("id" = Option<u64>, Query, description = "Only this entry, and what is below it"),
        ("since_ms" = Option<u64>, Query, description = "Only what was deleted since this time"),
        ("deleted_by" = Option<String>, Query, description = "Only what this user deleted"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "They are purged", body = Purged), Problems))]
pub(super) async fn purge(asker: Asker) -> Answer<Json<Purged>> {
    let path = asker.path("path")?;
    asker.notes.paths(&path, None);
    let purged = asker.fs.purge_trash(path, filter(&asker).await?).await?;
    Ok(Json(Purged {
        purged: purged as u64,
    }))
}

async fn filter(asker: &Asker) -> Answer<TrashFilter> {
    let mut deleter = None;
    if let Some(name) = asker.params.text("deleted_by") {
        let fs = asker.shared.fs().await?;
        let users = asker
            .shared
            .accounts()
            .resolve(fs, &[&name], &[], false)
            .await?;
        let uid = users.uid(&name);
        deleter = Some(uid.map_err(|error| Problem::invalid(format!("deleted_by: {error}")))?);
    }
    let since_ms = asker.params.number("since_ms")?;
    Ok(TrashFilter {
        id: asker.params.number("id")?,
        deleter,
        since_ns: since_ms.map(|ms| ms.saturating_mul(1_000_000)),
    })
}
