//! The cluster's errors as those of S3.

use axum::http::StatusCode;
use cairn_client::{Error, ErrorCode};
use s3s::{S3Error, S3ErrorCode};

use crate::error::http_status;

/// An error whose code `s3s` does not know.
pub(super) fn custom(code: &'static str, status: StatusCode, message: String) -> S3Error {
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), message);
    error.set_status_code(status);
    error
}

/// Operations on objects report a missing key in their result, so `NotFound` means the bucket. An
/// unknown outcome is a 500, which no client takes for a failed condition.
pub(super) fn translate(error: Error) -> S3Error {
    let message = error.to_string();
    let code = match (error.code(), http_status(error.code())) {
        (ErrorCode::NotADirectory | ErrorCode::IsADirectory, status) => {
            let message = format!("{message}: a file and a directory cannot have the same name");
            return custom("KeyConflict", status, message);
        }
        (ErrorCode::QuotaExceeded, _) => {
            return custom("QuotaExceeded", StatusCode::FORBIDDEN, message);
        }
        (ErrorCode::NoSpace, status) => return custom("InsufficientStorage", status, message),
        (ErrorCode::NotEmpty, _) => S3ErrorCode::BucketNotEmpty,
        (ErrorCode::NameTooLong, _) => S3ErrorCode::KeyTooLongError,
        (ErrorCode::OutcomeUnknown, _) => S3ErrorCode::InternalError,
        (_, StatusCode::NOT_FOUND) => S3ErrorCode::NoSuchBucket,
        (_, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => S3ErrorCode::AccessDenied,
        (_, StatusCode::BAD_REQUEST) => S3ErrorCode::InvalidArgument,
        (_, StatusCode::CONFLICT) => S3ErrorCode::OperationAborted,
        (_, StatusCode::PAYLOAD_TOO_LARGE) => S3ErrorCode::EntityTooLarge,
        (_, StatusCode::NOT_IMPLEMENTED) => S3ErrorCode::NotImplemented,
        (_, StatusCode::TOO_MANY_REQUESTS) => S3ErrorCode::SlowDown,
        (_, StatusCode::SERVICE_UNAVAILABLE) => S3ErrorCode::ServiceUnavailable,
        _ => S3ErrorCode::InternalError,
    };
    S3Error::with_message(code, message)
}

/// For a file that was found and is then used by inode: if it is gone, a retry finds the truth.
pub(super) fn translate_racing(error: Error) -> S3Error {
    match error.code() {
        ErrorCode::NotFound | ErrorCode::PreconditionFailed => changed(),
        _ => translate(error),
    }
}

pub(super) fn changed() -> S3Error {
    let message = "a file changed during the request: send it again";
    S3Error::with_message(S3ErrorCode::ServiceUnavailable, message)
}

#[cfg(test)]
mod tests {
    use cairn_client::{Error, ErrorCode, Subject};

    use super::translate;

    #[test]
    fn no_error_of_the_cluster_passes_for_a_failed_condition() {
        let (subject, failure) = (Subject::Cluster, ErrorCode::PreconditionFailed.into());
        let unknown = translate(Error::OutcomeUnknown { subject, failure });
        assert_eq!(unknown.status_code().unwrap(), 500);
        for &code in ErrorCode::ALL {
            let (subject, failure) = (Subject::Cluster, code.into());
            let status = translate(Error::Refused { subject, failure }).status_code();
            assert!(
                status.is_some_and(|it| it.as_u16() >= 400 && it != 412),
                "{code:?}"
            );
        }
    }
}
