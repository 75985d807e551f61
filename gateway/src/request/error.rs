//! Why a request is rejected before its operation runs.

use crate::connection_user::TooManyConnections;
use std::fmt::Display;

use cairn_client::Error;
use cairn_protocol::ErrorCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("{0}")]
    Unauthenticated(String),
    #[error("User: {user} is not allowed to impersonate {other}")]
    Impersonation { user: String, other: String },
    #[error("Invalid value for parameter \"{name}\": {cause}")]
    Parameter { name: String, cause: String },
    #[error("{user} exceeds {limit} requests per second (gateway.requests_per_second_max)")]
    TooOften { user: String, limit: u32 },
    #[error("this user has its full share of the connections (gateway.connections_max)")]
    TooManyConnections,
    /// The cluster refused the credentials, or could not check them.
    #[error(transparent)]
    Cluster(#[from] Error),
}

impl Rejection {
    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::Unauthenticated(message.into())
    }

    pub(super) fn parameter(name: &str, cause: impl Display) -> Self {
        Self::Parameter {
            name: name.to_owned(),
            cause: cause.to_string(),
        }
    }

    /// Whether the credentials are invalid. False while the cluster cannot check them.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        match self {
            Self::Cluster(error) => error.code() == ErrorCode::Unauthenticated,
            other => matches!(other, Self::Unauthenticated(_)),
        }
    }
}

impl From<TooManyConnections> for Rejection {
    fn from(_: TooManyConnections) -> Self {
        Self::TooManyConnections
    }
}
