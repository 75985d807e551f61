//! Adapters to the I/O traits of Tokio, and the conversion of errors that they need.

mod reader;
mod writer;

use std::io::{self, ErrorKind};

use cairn_protocol::ErrorCode;

pub use self::reader::AsyncReader;
pub use self::writer::AsyncWriter;
use crate::error::Error;

/// The original error stays available through [`io::Error::get_ref`] and `io::Error::downcast`.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Refused { failure, .. } => kind(failure.code),
            Error::Unreachable { .. } => ErrorKind::TimedOut,
            Error::OutcomeUnknown { .. } | Error::DataLost { .. } => ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// Never `Interrupted` or `WouldBlock`, on which generic code repeats a call without reporting it.
fn kind(code: ErrorCode) -> ErrorKind {
    match code {
        ErrorCode::NotFound | ErrorCode::NoAttribute => ErrorKind::NotFound,
        ErrorCode::AlreadyExists => ErrorKind::AlreadyExists,
        ErrorCode::NotADirectory => ErrorKind::NotADirectory,
        ErrorCode::IsADirectory => ErrorKind::IsADirectory,
        ErrorCode::NotEmpty => ErrorKind::DirectoryNotEmpty,
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted | ErrorCode::Unauthenticated => {
            ErrorKind::PermissionDenied
        }
        ErrorCode::InvalidArgument | ErrorCode::TooLarge => ErrorKind::InvalidInput,
        ErrorCode::NameTooLong => ErrorKind::InvalidFilename,
        ErrorCode::LinkLimit => ErrorKind::TooManyLinks,
        ErrorCode::NoSpace | ErrorCode::NotEnoughDatanodes => ErrorKind::StorageFull,
        ErrorCode::FileTooLarge => ErrorKind::FileTooLarge,
        ErrorCode::NotSupported => ErrorKind::Unsupported,
        ErrorCode::WouldBlock => ErrorKind::ResourceBusy,
        ErrorCode::QuotaExceeded => ErrorKind::QuotaExceeded,
        ErrorCode::ChecksumMismatch => ErrorKind::InvalidData,
        ErrorCode::Deadlock => ErrorKind::Deadlock,
        ErrorCode::TimedOut => ErrorKind::TimedOut,
        ErrorCode::TooManyLinks
        | ErrorCode::DataLost
        | ErrorCode::PreconditionFailed
        | ErrorCode::NoLocks
        | ErrorCode::LockLost
        | ErrorCode::Delegated
        | ErrorCode::SessionExpired
        | ErrorCode::OutcomeUnknown
        | ErrorCode::NotLeader
        | ErrorCode::Unavailable
        | ErrorCode::ConnectionLost
        | ErrorCode::Overloaded
        | ErrorCode::StaleEpoch
        | ErrorCode::Sealed
        | ErrorCode::WrongLength
        | ErrorCode::NoReplica
        | ErrorCode::DiskFailed
        | ErrorCode::BadToken
        | ErrorCode::Malformed
        | ErrorCode::VersionMismatch
        | ErrorCode::WrongCluster
        | ErrorCode::StaleTerm
        | ErrorCode::Internal => ErrorKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind};

    use cairn_protocol::ErrorCode;

    use crate::error::{Error, Subject};

    #[test]
    fn a_converted_error_keeps_its_cause_and_invites_no_silent_retry() {
        for &code in ErrorCode::ALL {
            let error = Error::refused(&Subject::Path(b"/a".to_vec()), code);
            let converted = io::Error::from(error.clone());
            let is_retried = [ErrorKind::Interrupted, ErrorKind::WouldBlock];
            assert!(!is_retried.contains(&converted.kind()), "{code:?}");
            assert_eq!(converted.to_string(), error.to_string());
            assert_eq!(converted.downcast::<Error>().unwrap(), error);
        }
    }
}
