//! CREATE: a request's body into a file. A new file gets its name when all of it is there, so
//! a broken upload leaves no file. Hadoop's own client is the exception: see `open_upload`.

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cairn_client::{Attributes, Error, WriteOptions, Writer, normalise};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::operation::IfExists;

use super::redirect::{ascii, is_second_upload_step, own_authority, to_gateway};
use super::{Answer, Call, Exception, Refusal, Upload};
use crate::hadoop::{already_exists, check_replication, exists_as_directory};
use crate::request::budget::{Share, WRITING_BYTES};
use crate::request::conditions::{WriteConditions, entity_tag, quoted};

/// Of files, unless the client says another.
const FILE_MODE: u32 = 0o644;

/// Bits of access(2): to make a name in a directory.
const WRITE_AND_SEARCH: u32 = 3;

pub(super) async fn create(call: &Call, body: &mut Upload) -> Answer {
    let (mut user, mode) = call.creation(FILE_MODE)?;
    if call.params.permission("permission")?.is_none() {
        user.fs = user.fs.keeping_access();
    }
    let options = write_options(call, mode)?;
    body.prepare(&call.headers)?;
    let conditions = conditions(call)?;
    let fail = |error| failure(call, &conditions, error);
    let fs = conditions
        .bind(&user.fs, &call.place())
        .await
        .map_err(fail)?;
    let missing_parent = check_target(call, &options).await?;
    if !is_second_upload_step(call, body).await? {
        return to_gateway(call, &[]).await;
    }
    if super::is_java(&call.headers)
        && body.length.is_none()
        && conditions.is_empty()
        && !body.has_digest()
    {
        super::open_upload::create(call, &user, &options, body).await?;
        return Ok(created(call));
    }
    if let Some(parent) = missing_parent {
        // Below a directory like /tmp, the rule of HDFS would let everyone replace the file.
        user.mkdirs(&parent, 0o700 | mode & 0o777 | (mode & 0o444) >> 2, true)
            .await?;
    }
    let _share = reserve(call, body).await?;
    let mut writer = fs.create_writer(call.place(), options).map_err(fail)?;
    receive(call, body, &mut writer).await?;
    let file = writer.close().await.map_err(|error| match error.code() {
        // Another client took the name during the upload.
        ErrorCode::AlreadyExists => already_exists(&call.path, call.from.ip()),
        ErrorCode::IsADirectory => exists_as_directory(&call.path),
        _ => fail(error),
    })?;
    Ok(with_tag(created(call), &file))
}

pub(super) fn conditions(call: &Call) -> Result<WriteConditions, Refusal> {
    WriteConditions::of(&call.headers).map_err(|it| Refusal::unsupported(it.message))
}

/// A failure of a write. Only a condition that was refused for certain is a 412.
pub(super) fn failure(call: &Call, conditions: &WriteConditions, error: Error) -> Refusal {
    if error.code() == ErrorCode::PreconditionFailed && !conditions.is_empty() {
        return Refusal::new(Exception::PreconditionFailed, error.to_string());
    }
    call.fail(error)
}

/// Adds the tag of the file as the request left it.
pub(super) fn with_tag(mut response: Response, file: &Attributes) -> Response {
    response
        .headers_mut()
        .insert(header::ETAG, quoted(&entity_tag(file)));
    response
}

/// Waits for the memory that receiving the body takes.
pub(super) async fn reserve(call: &Call, body: &mut Upload) -> Result<Share, Refusal> {
    let memory = body.length.unwrap_or(u64::MAX).min(WRITING_BYTES);
    super::await_memory(call.user.budget().reserve_upload(memory)).await
}

/// Writes all of the body.
pub(super) async fn receive(
    call: &Call,
    body: &mut Upload,
    writer: &mut Writer,
) -> Result<(), Refusal> {
    let received = &call.shared.metrics().http.received;
    while let Some(bytes) = body.next().await? {
        received.inc_by(bytes.len() as u64);
        // Copied: a piece that was kept until its commit would hold all of the connection's buffer, uncounted.
        let written = writer.write(&bytes).await;
        written.map_err(|error| call.fail(error))?;
    }
    Ok(())
}

fn write_options(call: &Call, mode: u32) -> Result<WriteOptions, Refusal> {
    let params = &call.params;
    let mut overwrite = params.flag("overwrite")?.unwrap_or(false);
    let mut sync = false;
    for flag in params.text("createflag").unwrap_or_default().split(',') {
        match flag.trim().to_uppercase().as_str() {
            "OVERWRITE" => overwrite = true,
            "SYNC_BLOCK" => sync = true,
            // Wishes about places that Cairn chooses by itself.
            ""
            | "CREATE"
            | "NEW_BLOCK"
            | "NO_LOCAL_WRITE"
            | "NO_LOCAL_RACK"
            | "SHOULD_REPLICATE"
            | "IGNORE_CLIENT_LOCALITY" => {}
            other => {
                return Err(Refusal::unsupported(format!(
                    "createflag {other} is not supported"
                )));
            }
        }
    }
    let replication = match params.number("replication")? {
        None => 0,
        Some(number) => {
            let number = u32::try_from(number).unwrap_or(u32::MAX);
            check_replication(number, &call.path)?;
            number
        }
    };
    // Chunks have the size that the cluster has chosen; still a number must be one.
    params.number("blocksize")?;
    params.number("buffersize")?;
    Ok(WriteOptions {
        mode,
        replication,
        if_exists: if overwrite {
            IfExists::Replace
        } else {
            IfExists::Fail
        },
        parents: params.flag("createparent")?.unwrap_or(true),
        sync,
        ..WriteOptions::default()
    })
}

/// What can be known before the bytes come. The last word is had when the file gets its name.
/// Returns its directory, if that must be created.
async fn check_target(call: &Call, options: &WriteOptions) -> Result<Option<Vec<u8>>, Refusal> {
    match call.fs.stat(call.place()).await {
        Ok(found) if found.kind == InodeKind::Directory as i32 => {
            return Err(exists_as_directory(&call.path));
        }
        Ok(_) if options.if_exists == IfExists::Fail => {
            return Err(already_exists(&call.path, call.from.ip()));
        }
        Ok(_) => {}
        Err(error) if error.code() == ErrorCode::NotFound => {}
        Err(error) => return Err(call.fail(error)),
    }
    let normal = normalise(&call.path);
    let normal = normal.map_err(|failure| Refusal::parameter("path", failure))?;
    let parent = &cairn_client::parent(&normal);
    match call.fs.access(parent, WRITE_AND_SEARCH).await {
        Ok(()) => Ok(None),
        Err(error) if error.code() == ErrorCode::NotFound && options.parents => {
            Ok(Some(parent.to_vec()))
        }
        Err(error) => Err(call.fail(error)),
    }
}

fn created(call: &Call) -> Response {
    let public = call.shared.settings().public_authority();
    let host = public.map_or_else(|| own_authority(call), str::to_owned);
    let rest = call.uri.path().strip_prefix(super::PREFIX);
    let location = format!("webhdfs://{host}{}", ascii(rest.unwrap_or("/")));
    let mut response = (StatusCode::CREATED, Body::empty()).into_response();
    // A path of bytes that no header can carry: the client knows it anyhow.
    if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    let kind = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}
