//! Maps each client error to the errno that programs see.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use cairn_client::{Error, is_given_up};
use cairn_protocol::ErrorCode;
use tokio::time::Instant;

/// An error number, as the kernel hands it to programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Errno(pub i32);

macro_rules! numbers {
    ($($name:ident)*) => {
        impl Errno {
            $(#[doc = concat!("`", stringify!($name), "` of errno(3).")]
            pub const $name: Self = Self(libc::$name);)*
        }
    };
}

numbers!(
    E2BIG EACCES EAGAIN EBADF EDEADLK EDQUOT EEXIST EFBIG EINTR EINVAL EIO EISDIR ELOOP EMLINK
    ENAMETOOLONG ENODATA ENOENT ENOLCK ENOSPC ENOTDIR ENOTEMPTY ENXIO EOPNOTSUPP EPERM ESTALE
);

/// The errno of a failed operation. An error without a local equivalent becomes `EIO`.
fn errno(error: &Error) -> Errno {
    match error.code() {
        ErrorCode::NotFound => Errno::ENOENT,
        ErrorCode::AlreadyExists => Errno::EEXIST,
        ErrorCode::NotADirectory => Errno::ENOTDIR,
        ErrorCode::IsADirectory => Errno::EISDIR,
        ErrorCode::NotEmpty => Errno::ENOTEMPTY,
        ErrorCode::PermissionDenied => Errno::EACCES,
        ErrorCode::Unauthenticated => Errno::EACCES,
        ErrorCode::NotPermitted => Errno::EPERM,
        ErrorCode::InvalidArgument => Errno::EINVAL,
        ErrorCode::NameTooLong => Errno::ENAMETOOLONG,
        ErrorCode::TooManyLinks => Errno::ELOOP,
        ErrorCode::LinkLimit => Errno::EMLINK,
        ErrorCode::NoSpace | ErrorCode::NotEnoughDatanodes => Errno::ENOSPC,
        ErrorCode::FileTooLarge => Errno::EFBIG,
        ErrorCode::NoAttribute => Errno::ENODATA,
        ErrorCode::TooLarge => Errno::E2BIG,
        ErrorCode::NotSupported => Errno::EOPNOTSUPP,
        ErrorCode::WouldBlock => Errno::EAGAIN,
        ErrorCode::QuotaExceeded => Errno::EDQUOT,
        ErrorCode::NoLocks => Errno::ENOLCK,
        ErrorCode::Deadlock => Errno::EDEADLK,
        ErrorCode::DataLost
        | ErrorCode::ChecksumMismatch
        | ErrorCode::PreconditionFailed
        | ErrorCode::LockLost
        | ErrorCode::SessionExpired
        | ErrorCode::OutcomeUnknown
        | ErrorCode::NotLeader
        | ErrorCode::Unavailable
        | ErrorCode::Delegated
        | ErrorCode::TimedOut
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
        | ErrorCode::Internal => Errno::EIO,
    }
}

/// The interval after which a repeated error is logged again.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// A result whose error is an errno.
pub type Outcome<T> = Result<T, Errno>;

/// Returns false if this error is the one last logged, within [`LOG_AGAIN_AFTER`]. A program may
/// retry hundreds of times a second.
fn is_news(error: &Error) -> bool {
    static LAST_LOGGED: Mutex<Option<(Instant, String)>> = Mutex::new(None);
    let text = error.to_string();
    let mut logged = LAST_LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    let is_repeat = logged
        .as_ref()
        .is_some_and(|(at, last)| *last == text && at.elapsed() < LOG_AGAIN_AFTER);
    if !is_repeat {
        *logged = Some((Instant::now(), text));
    }
    !is_repeat
}

pub(crate) fn to_errno(error: Error) -> Errno {
    let number = errno(&error);
    let may_have_happened = matches!(error, Error::OutcomeUnknown { .. });
    if number == Errno::EIO && is_given_up() && !may_have_happened {
        return Errno::EINTR;
    }
    // Programs see `ENOSPC`, as for a full disk, so only the log shows the real cause.
    let is_mistakable = error.code() == ErrorCode::NotEnoughDatanodes;
    if (number == Errno::EIO || is_mistakable) && is_news(&error) {
        tracing::warn!(%error, "operation failed");
    }
    number
}
