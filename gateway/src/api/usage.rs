//! Where space goes: the totals and quotas of a directory and of its largest subdirectories.

use axum::Json;
use cairn_client::{ContentSummary, Quota, Totals, join, normalise};
use cairn_protocol::ErrorCode;
use serde::Serialize;
use utoipa::ToSchema;

use super::asker::Asker;
use super::names::{encoded, shown};
use super::problem::{Answer, Problem, ReadProblems};

/// The totals of a directory tree.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DirectoryUsage {
    /// Percent-encoded, as parameters take it.
    path: String,
    /// The path for display: bytes that are not UTF-8 are escaped.
    display_path: String,
    /// Names of all kinds, including the directory itself.
    names: u64,
    /// The sizes of the files.
    length_bytes: u64,
    /// Their bytes across all replicas, without holes.
    space_bytes: u64,
    /// The limit on `names`, or null.
    #[schema(required)]
    name_quota: Option<u64>,
    /// The limit on `space_bytes`, or null.
    #[schema(required)]
    space_quota_bytes: Option<u64>,
}

impl DirectoryUsage {
    fn new(path: &[u8], totals: Totals, quota: Quota) -> Self {
        Self {
            path: encoded(path),
            display_path: shown(path),
            names: totals.used_names(),
            length_bytes: ContentSummary::from(totals).length,
            space_bytes: totals.used_space(),
            name_quota: quota.names,
            space_quota_bytes: quota.space,
        }
    }
}

/// A directory and its largest subdirectories.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Usage {
    directory: DirectoryUsage,
    /// At most 50 that the user may list, largest first.
    largest: Vec<DirectoryUsage>,
    /// Only the first 10,000 entries of the directory were compared.
    partial: bool,
}

/// The totals and quotas of a directory and of its largest subdirectories.
#[utoipa::path(get, path = "/usage", tag = "files",
    params(
        ("path" = String, Query, description = "Absolute path of a directory", example = "/"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    responses((status = 200, description = "The totals", body = Usage), ReadProblems))]
pub(super) async fn usage(asker: Asker) -> Answer<Json<Usage>> {
    let path = normalise(&asker.path("path")?)?;
    let Some(usage) = asker.fs.usage(&path, true).await? else {
        let error = "the cluster is still counting its files after an upgrade";
        return Err(Problem::new(ErrorCode::NotSupported, error));
    };
    let largest = usage.largest.iter();
    Ok(Json(Usage {
        directory: DirectoryUsage::new(&path, usage.totals, usage.quota),
        largest: largest
            .map(|it| DirectoryUsage::new(&join(&path, &it.path), it.totals, it.quota))
            .collect(),
        partial: usage.is_partial,
    }))
}
