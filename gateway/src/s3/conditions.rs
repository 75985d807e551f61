//! `If-Match` and its relatives, for reads and for writes.

use axum::http::{HeaderMap, header};
use cairn_client::{Error, ErrorCode};
use cairn_protocol::messages::object::{InodeVersion, ObjectLocation};
use s3s::dto::{ETag, ETagCondition, Timestamp};
use s3s::{S3Error, S3Result, s3_error};

use super::call::Call;
use super::record::Record;

/// How often a write compares again because the object changed after the comparison.
const COMPARISONS_MAX: usize = 8;

pub(super) fn failed() -> S3Error {
    s3_error!(
        PreconditionFailed,
        "a condition of the request does not hold"
    )
}

fn matches(condition: &ETagCondition, etag: &ETag) -> bool {
    condition
        .as_etag()
        .is_none_or(|wanted| wanted.weak_cmp(etag))
}

/// The conditions of a GET, a HEAD, or the source of a copy.
pub(super) struct ReadConditions {
    pub(super) if_match: Option<ETagCondition>,
    pub(super) if_none_match: Option<ETagCondition>,
    pub(super) if_modified_since: Option<Timestamp>,
    pub(super) if_unmodified_since: Option<Timestamp>,
}

impl ReadConditions {
    /// Returns whether the client lacks this version. An ETag takes precedence over a time.
    pub(super) fn check(&self, etag: &ETag, modified: &Timestamp) -> S3Result<bool> {
        let holds = match &self.if_match {
            Some(condition) => matches(condition, etag),
            None => self
                .if_unmodified_since
                .as_ref()
                .is_none_or(|since| modified <= since),
        };
        if !holds {
            return Err(failed());
        }
        Ok(match &self.if_none_match {
            Some(condition) => !matches(condition, etag),
            None => self
                .if_modified_since
                .as_ref()
                .is_none_or(|since| modified > since),
        })
    }
}

/// The conditions of a write or a delete.
#[derive(Default)]
pub(super) struct WriteConditions {
    pub(super) if_absent: bool,
    pub(super) if_match: Option<ETagCondition>,
}

impl WriteConditions {
    pub(super) fn of(headers: &HeaderMap) -> S3Result<Self> {
        let if_none_match = headers.get(header::IF_NONE_MATCH);
        if if_none_match.is_some_and(|value| value != "*")
            || headers.contains_key(header::IF_UNMODIFIED_SINCE)
        {
            return Err(s3_error!(
                NotImplemented,
                "the conditions of a write are If-Match and If-None-Match: *"
            ));
        }
        let if_match = headers.get(header::IF_MATCH);
        let if_match = if_match.map(|value| ETagCondition::parse_http_header(value.as_bytes()));
        let if_match = if_match.transpose();
        Ok(Self {
            if_absent: if_none_match.is_some(),
            if_match: if_match
                .map_err(|_| s3_error!(InvalidArgument, "If-Match is not an ETag"))?,
        })
    }

    /// Compares the ETag, then runs `change` with the version that was compared. The namenode checks
    /// that version in the same step as it applies the change. The inner error is the cluster's.
    pub(super) async fn apply<T, F>(
        &self,
        call: &Call,
        at: &ObjectLocation,
        change: impl Fn(Option<InodeVersion>) -> F,
    ) -> S3Result<Result<T, Error>>
    where
        F: Future<Output = Result<T, Error>>,
    {
        for _ in 0..COMPARISONS_MAX {
            let mut version = None;
            if let Some(condition) = &self.if_match {
                let object = call.stat(at, &[]).await?;
                if !matches(
                    condition,
                    &Record::of(&object.attributes, &object.record).etag(),
                ) {
                    return Err(failed());
                }
                version = Some(object.version());
            }
            match change(version).await {
                Err(error) if error.code() == ErrorCode::PreconditionFailed => {}
                Err(error) if error.code() == ErrorCode::AlreadyExists && self.if_absent => {
                    return Err(failed());
                }
                result => return Ok(result),
            }
        }
        Err(s3_error!(
            ConditionalRequestConflict,
            "the object keeps changing: send the request again"
        ))
    }
}
