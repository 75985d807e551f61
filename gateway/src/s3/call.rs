//! One authenticated request, and where its buckets and keys are in the namespace.

use std::sync::Arc;

use axum::http::HeaderMap;
use cairn_client::{Caller, FileSystem, Object};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::object::{ObjectLocation, check_key};
use s3s::{S3Error, S3Request, S3Result, TrailingHeaders, s3_error};

use super::claims::Claims;
use super::error::translate;
use super::front::Exchange;
use super::guard::{Query, check_parameters, text};
use crate::server::Shared;

/// The directory in a bucket that holds its multipart uploads.
pub(super) const UPLOADS: &str = ".s3-uploads";

/// The only version of every object.
pub(super) const NULL_VERSION: &str = "null";

/// The result of authentication; an extension of the request.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) shared: Arc<Shared>,
    pub(super) claims: Claims,
    /// Acts as `caller`.
    pub(super) fs: FileSystem,
    pub(super) caller: Caller,
    pub(super) exchange: Exchange,
}

pub(super) struct Call {
    identity: Identity,
    pub(super) headers: HeaderMap,
    pub(super) query: Query,
    pub(super) trailers: Option<TrailingHeaders>,
}

impl std::ops::Deref for Call {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.identity
    }
}

pub(super) fn bucket_path(shared: &Shared, bucket: &str) -> String {
    format!(
        "{}/{bucket}",
        shared.settings().s3_root.trim_end_matches('/')
    )
}

pub(super) fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "the key does not exist")
}

pub(super) fn check_version(version: Option<&str>) -> S3Result<()> {
    match version {
        None | Some(NULL_VERSION) => Ok(()),
        Some(_) => Err(s3_error!(
            InvalidArgument,
            "the only version of an object is null"
        )),
    }
}

impl Call {
    /// `parameters` are the names that the operation's query may have, between spaces.
    pub(super) fn of<T>(mut request: S3Request<T>, parameters: &str) -> S3Result<(Self, T)> {
        let identity = request.extensions.remove::<Identity>();
        let mut call = Self {
            identity: identity.ok_or_else(|| s3_error!(AccessDenied))?,
            headers: request.headers,
            query: Query::parse(request.uri.query().unwrap_or_default()),
            trailers: request.trailing_headers,
        };
        check_parameters(&call.query, parameters)?;
        check_version(call.query.get("versionId"))?;
        if call.query.get("uploadId").is_some() && call.query.get("partNumber").is_some() {
            // A part that is sent again is no deletion to undo.
            call.identity.fs = call.fs.skipping_trash();
        }
        Ok((call, request.input))
    }

    /// Empty if it is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        text(&self.headers, name)
    }

    pub(super) fn bucket_path(&self, bucket: &str) -> String {
        bucket_path(&self.shared, bucket)
    }

    /// Where a user's key is. Fails if it cannot be the key of an object.
    pub(super) fn locate(&self, bucket: &str, key: &str) -> S3Result<ObjectLocation> {
        check_key(key).map_err(|failure| s3_error!(InvalidArgument, "{}", failure.message))?;
        if key.split('/').next() == Some(UPLOADS) {
            return Err(s3_error!(
                InvalidArgument,
                "{UPLOADS} is reserved for multipart uploads"
            ));
        }
        Ok(self.locate_unchecked(bucket, key.to_owned()))
    }

    pub(super) fn locate_unchecked(&self, bucket: &str, key: String) -> ObjectLocation {
        let bucket = Location::path(self.bucket_path(bucket));
        ObjectLocation { bucket, key }
    }

    /// The object that must exist there.
    pub(super) async fn stat(&self, at: &ObjectLocation, xattrs: &[&str]) -> S3Result<Object> {
        let found = self.fs.stat_object(at, xattrs).await;
        found.map_err(translate)?.ok_or_else(no_such_key)
    }
}
