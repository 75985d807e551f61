//! Record append: one record at the end of a file, at an offset that the cluster chooses, exactly once and in one piece however many
//! others append.

use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use cairn_client::{ErrorCode, InodeId, Place, RECORD_BYTES_MAX};
use cairn_protocol::messages::lease::SOFT_LIMIT;
use serde::Serialize;
use utoipa::ToSchema;

use super::asker::{Asker, whole_body};
use super::problem::{Answer, Problem, Problems};
use crate::request::conditions::{WriteConditions, entity_tag, quoted};

/// The position of a record.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Appended {
    /// Its first byte in the file.
    offset: u64,
    length: u64,
}

/// Appends the body as one record.
///
/// The append is atomic. After 500 with the code `OutcomeUnknown`, it may or may not have happened.
/// `If-Match` with the `ETag` of the last append or of `GETFILESTATUS` makes a retry safe.
#[utoipa::path(post, path = "/files/append", tag = "files",
    params(
        ("path" = String, Query, description = "Absolute path of a file that exists", example = "/log"),
        ("user.name" = Option<String>, Query, description = "The user")
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The record, at most 16 MiB, or `upload_size_max` if that is less"),
    responses((status = 200, description = "The position of the record", body = Appended), Problems))]
pub(super) async fn append(asker: Asker, body: Body) -> Answer<Response> {
    let path = asker.path("path")?;
    asker.notes.paths(&path, None);
    let limit = asker.shared.settings().upload_size_max.bytes();
    let limit =
        usize::try_from(limit).map_or(RECORD_BYTES_MAX, |limit| limit.min(RECORD_BYTES_MAX));
    let conditions =
        WriteConditions::of(&asker.headers).map_err(|it| Problem::invalid(it.message))?;
    let (record, _held) = whole_body(body, &asker.headers, limit, &asker.shared).await?;
    let (length, place) = (record.len() as u64, Place::from(path));
    let fs = conditions
        .bind(&asker.fs, &place)
        .await?
        .respecting_leases();
    // A change under way is not dropped with the request: it would still happen.
    let mut appended = fs
        .internal()
        .append_record(place.clone(), record.clone())
        .await;
    if appended
        .as_ref()
        .is_err_and(|it| it.code() == ErrorCode::WouldBlock)
        && revoke_if_silent(&asker, &place).await?
    {
        appended = fs.internal().append_record(place, record).await;
    }
    let outcome = appended?;
    asker.shared.metrics().http.received.inc_by(length);
    let (offset, tag) = (
        outcome.offset_in_file,
        quoted(&entity_tag(&outcome.attributes)),
    );
    Ok(([(header::ETAG, tag)], Json(Appended { offset, length })).into_response())
}

/// Ends the lease of a writer that has died. Returns false if its holder is active.
async fn revoke_if_silent(asker: &Asker, place: &Place) -> Answer<bool> {
    let file = asker.fs.stat(place).await?;
    let Some(lease) = file.lease else {
        return Ok(true);
    };
    let is_silent = asker.shared.fs().await?.lease_silence(lease.holder).await? >= SOFT_LIMIT;
    if is_silent {
        asker
            .fs
            .revoke_lease(InodeId(file.inode), lease.number)
            .await?;
    }
    Ok(is_silent)
}
