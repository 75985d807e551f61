//! The crate's error. Its text is for the log, and must not reach an unauthenticated caller.

use std::fmt::Display;

/// Why an identity was not established.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A setting cannot be used.
    #[error("`security.{key}`: {cause}")]
    Setting {
        /// The key below `[security]`.
        key: String,
        /// What is wrong with its value.
        cause: String,
    },
    /// The GSSAPI library is missing, or reports a failure.
    #[error("Kerberos: {0}")]
    Gssapi(String),
    /// The issuer is unreachable, or its reply is unusable.
    #[error("{url}: {cause}")]
    Issuer {
        /// What was requested.
        url: String,
        /// What happened.
        cause: String,
    },
    /// The credential is invalid, or maps to no user.
    #[error("{0}")]
    Refused(String),
}

pub(crate) type Result<T> = std::result::Result<T, IdentityError>;

pub(crate) fn setting(key: &str, cause: impl Display) -> IdentityError {
    IdentityError::Setting {
        key: key.to_owned(),
        cause: cause.to_string(),
    }
}

pub(crate) fn refused(cause: impl Display) -> IdentityError {
    IdentityError::Refused(cause.to_string())
}

pub(crate) fn check_length(credential: &[u8]) -> Result<()> {
    let (length, max) = (credential.len(), crate::CREDENTIAL_BYTES_MAX);
    if (1..=max).contains(&length) {
        return Ok(());
    }
    Err(refused(format_args!(
        "a credential of {length} bytes; 1 to {max} are allowed"
    )))
}
