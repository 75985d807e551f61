//! What deleting a path would mean, for the console to say before it asks.

use axum::Json;
use cairn_client::{InodeKind, normalise};
use cairn_protocol::ErrorCode;
use serde::Serialize;
use utoipa::ToSchema;

use super::asker::Asker;
use super::problem::{Answer, ReadProblems};

/// The consequences of a deletion.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Deletion {
    /// The names below a directory, at any depth; null for a file, and if the user may not count them.
    #[schema(required)]
    names_below: Option<u64>,
    /// The trash would not keep it.
    is_final: bool,
}

/// What deleting a path would remove, and whether the trash would keep it.
#[utoipa::path(get, path = "/files/deletion", tag = "files",
    params(
        ("path" = String, Query, description = "Absolute path", example = "/"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "The consequences", body = Deletion), ReadProblems))]
pub(super) async fn deletion(asker: Asker) -> Answer<Json<Deletion>> {
    let (fs, path) = (&asker.fs, normalise(&asker.path("path")?)?);
    let mut names_below = None;
    if fs.stat_link(&path).await?.kind() == InodeKind::Directory {
        names_below = match fs.usage(&path, false).await {
            Err(error) if error.code() == ErrorCode::PermissionDenied => None,
            usage => usage?.map(|it| it.totals.used_names() - 1),
        };
    }
    let trash = fs.trash_page(&path, u64::MAX, false).await?;
    let is_final = trash.is_exempt || trash.retention_ms == 0;
    Ok(Json(Deletion {
        names_below,
        is_final,
    }))
}
