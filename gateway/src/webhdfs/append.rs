//! APPEND: a body at the end of a file, with no other body inside it (ADR 59).
//!
//! | Body | Method |
//! |---|---|
//! | Up to 1 MiB | One commit of its bytes |
//! | Larger, of unknown length and without a condition or a digest | It shows as it arrives, under a write lease |
//! | Any other | It is staged in an unnamed file, and attached in one commit |

use cairn_client::{Attributes, Error, ErrorCode, FileSystem, InodeKind};

use super::call::empty;
use super::redirect::{is_second_upload_step, to_gateway};
use super::upload::{conditions, failure, receive, reserve, with_tag};
use super::{Answer, Call, Exception, Refusal, Upload, open_upload};
use crate::hadoop::being_written;
use crate::request::budget::WRITING_BYTES;

/// On a 404, clients create the file anew or drop their data, so a file that exists never gets one.
pub(super) async fn append(call: &Call, body: &mut Upload) -> Answer {
    let refusal = match append_body(call, body).await {
        Err(refusal) if refusal.exception == Exception::FileNotFound => refusal,
        answer => return answer,
    };
    match call.fs.stat(call.place()).await {
        Ok(found) if found.kind() == InodeKind::File => {
            let message = format!("{} was replaced during the request", call.path_text());
            Err(Refusal::new(Exception::Io, message))
        }
        Err(error) if error.code() != ErrorCode::NotFound => Err(call.fail(error)),
        _ => Err(refusal),
    }
}

async fn append_body(call: &Call, body: &mut Upload) -> Answer {
    body.prepare(&call.headers)?;
    let conditions = conditions(call)?;
    let fail = |error: Error| match error.code() {
        ErrorCode::WouldBlock => being_written(&call.path, "APPEND_FILE"),
        _ => failure(call, &conditions, error),
    };
    let file = call.user.expect_closed(&call.path, "APPEND_FILE").await?;
    // The writer checks the permission, and keeps the file from expiring during the upload.
    let _writer = call.fs.open_append(call.place()).await.map_err(fail)?;
    let fs = conditions
        .bind(&call.fs, &call.place())
        .await
        .map_err(fail)?;
    let fs = fs.respecting_leases();
    let limit = fs.internal().staged_append_bytes_max();
    if body.length > Some(limit) {
        let message = format!("one APPEND has at most {limit} bytes: send several");
        return Err(Refusal::new(Exception::TooLarge, message));
    }
    if !is_second_upload_step(call, body).await? {
        return to_gateway(call, &[]).await;
    }
    let share = reserve(call, body).await?;
    let may_show_parts = conditions.is_empty() && !body.has_digest();
    let file = match body.whole_if_small(WRITING_BYTES).await? {
        Some(bytes) if bytes.is_empty() => return Ok(empty()),
        Some(bytes) => {
            call.shared
                .metrics()
                .http
                .received
                .inc_by(bytes.len() as u64);
            let appended = fs.internal().append_record(call.place(), bytes).await;
            appended.map_err(fail)?.attributes
        }
        None if body.length.is_none() && may_show_parts => {
            drop(share);
            return open_upload::append(call, body).await.map(|()| empty());
        }
        None => stage(call, &fs, &file, body).await?.map_err(fail)?,
    };
    Ok(with_tag(empty(), &file))
}

/// The inner error is that of the commit.
async fn stage(
    call: &Call,
    fs: &FileSystem,
    file: &Attributes,
    body: &mut Upload,
) -> Result<Result<Attributes, Error>, Refusal> {
    let size = body.length.unwrap_or(u64::MAX);
    let staged = fs.internal().stage_append(call.place(), file, size).await;
    let mut staged = staged.map_err(|error| call.fail(error))?;
    receive(call, body, staged.writer()).await?;
    Ok(staged.commit().await)
}
