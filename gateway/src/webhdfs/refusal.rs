//! Hadoop's exceptions over HTTP: their status, and the body `RemoteException`.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

use crate::hadoop::{Exception, Refusal};

impl Exception {
    /// As Hadoop's own server maps it: 403 for every `IOException` that is nothing else.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Security => StatusCode::UNAUTHORIZED,
            Self::FileNotFound => StatusCode::NOT_FOUND,
            Self::HadoopIllegalArgument
            | Self::InvalidPath
            | Self::IllegalArgument
            | Self::Unsupported => StatusCode::BAD_REQUEST,
            Self::Runtime => StatusCode::INTERNAL_SERVER_ERROR,
            Self::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooOften => StatusCode::TOO_MANY_REQUESTS,
            Self::AccessControl
            | Self::Acl
            | Self::AlreadyBeingCreated
            | Self::OutcomeUnknown
            | Self::XattrNotFound
            | Self::LeaseExpired
            | Self::NoSuchMethod
            | Self::Authorization
            | Self::BlockMissing
            | Self::FileAlreadyExists
            | Self::InvalidToken
            | Self::Io
            | Self::NameTooLong
            | Self::NoErasureCodingPolicy
            | Self::NotEmpty
            | Self::ParentNotDirectory
            | Self::NameQuotaExceeded
            | Self::SpaceQuotaExceeded
            | Self::QuotaExceeded
            | Self::Retriable
            | Self::Snapshot
            | Self::SnapshotAccessControl
            | Self::NotDirectory
            | Self::Standby => StatusCode::FORBIDDEN,
        }
    }
}

impl Refusal {
    /// A token that was not accepted, in the one form that makes Java fetch another.
    pub(super) fn for_java_token(self) -> Self {
        if self.exception != Exception::Security {
            return self;
        }
        let class = Exception::InvalidToken.class();
        let message = format!(
            "Failed to obtain user group information: {class}: {}",
            self.message
        );
        Self::new(Exception::InvalidToken, message)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let body = json!({ "RemoteException": {
            "exception": self.exception.name(),
            "javaClassName": self.exception.class(),
            "message": self.message,
        }});
        let mut response = (self.exception.status(), Json(body)).into_response();
        response.extensions_mut().insert(self.exception);
        if self.exception == Exception::TooOften {
            let soon = HeaderValue::from_static("1");
            response.headers_mut().insert(header::RETRY_AFTER, soon);
        }
        response
    }
}
