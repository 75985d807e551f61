//! Failures as gRPC statuses. The code tells Kubernetes whether an operation may still take effect.

use std::path::Path;

use cairn_client::ErrorCode;
pub(crate) use tonic::Code;

pub(crate) type Result<T> = std::result::Result<T, CsiError>;

#[derive(Debug, PartialEq)]
pub(crate) struct CsiError {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl CsiError {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    pub(crate) fn missing(field: &str) -> Self {
        Self::invalid(format!("the request has no {field}"))
    }

    pub(crate) fn not_found(kind: &str, id: &str) -> Self {
        Self::new(Code::NotFound, format!("{kind} {id:?} does not exist"))
    }

    pub(crate) fn io(action: &str, path: &Path, error: impl Into<std::io::Error>) -> Self {
        Self::new(
            Code::Unavailable,
            format!("{action} {path:?}: {}", error.into()),
        )
    }
}

impl From<cairn_client::Error> for CsiError {
    fn from(error: cairn_client::Error) -> Self {
        let code = match error.code() {
            ErrorCode::NoSpace | ErrorCode::QuotaExceeded | ErrorCode::TooLarge => {
                Code::ResourceExhausted
            }
            ErrorCode::PermissionDenied | ErrorCode::NotPermitted => Code::PermissionDenied,
            ErrorCode::Unauthenticated => Code::Unauthenticated,
            // The sidecars repeat the call until they know its outcome.
            _ => Code::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

/// Turns the expected refusals into `None`.
pub(crate) fn unless<T>(
    expected: &[ErrorCode],
    result: cairn_client::Result<T>,
) -> Result<Option<T>> {
    match result {
        Err(error) if expected.contains(&error.code()) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// `None` if the name does not exist.
pub(crate) fn found<T>(result: cairn_client::Result<T>) -> Result<Option<T>> {
    unless(&[ErrorCode::NotFound, ErrorCode::NotADirectory], result)
}
