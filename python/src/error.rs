//! The client's errors as subclasses of `OSError`, with `errno` and `filename`.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use cairn_client::{Error, ErrorCode, Subject};
use pyo3::exceptions::PyOSError;
use pyo3::{PyErr, PyResult, Python, create_exception};

use crate::runtime::wait;

create_exception!(
    cairnfs,
    OutcomeUnknown,
    PyOSError,
    "The cluster stopped answering, and the change may or may not have happened."
);

/// Waits for an operation on `path`, and raises its error.
pub(crate) fn call<T: Send>(
    py: Python<'_>,
    path: &OsStr,
    operation: impl Future<Output = Result<T, Error>> + Send,
) -> PyResult<T> {
    wait(py, operation)?.map_err(|error| {
        // Selects the subclass now: pybind11, as in DuckDB, rejects an exception that changes its type.
        let value = exception(&error, Some(path)).into_value(py);
        PyErr::from_value(value.into_bound(py).into_any())
    })
}

/// `path` is the file name, unless the error has its own. Python selects the subclass by errno.
pub(crate) fn exception(error: &Error, path: Option<&OsStr>) -> PyErr {
    let filename = match error.subject() {
        Subject::Path(own) => Some(OsStr::from_bytes(own)),
        Subject::Inode(_) | Subject::Cluster => path,
    }
    .map(OsStr::to_owned);
    let text = error.to_string();
    let cause = text
        .strip_prefix(&format!("{}: ", error.subject()))
        .unwrap_or(&text)
        .to_owned();
    match (error, error.code()) {
        (_, ErrorCode::OutcomeUnknown) => OutcomeUnknown::new_err((libc::EIO, cause, filename)),
        (Error::Unreachable { .. }, _) => PyOSError::new_err((libc::ETIMEDOUT, cause, filename)),
        (_, code) => PyOSError::new_err((errno(code), cause, filename)),
    }
}

/// Never `EAGAIN` or `EINTR`, on which Python's `io` repeats a call.
fn errno(code: ErrorCode) -> i32 {
    match code {
        ErrorCode::NotFound => libc::ENOENT,
        ErrorCode::AlreadyExists => libc::EEXIST,
        ErrorCode::NotADirectory => libc::ENOTDIR,
        ErrorCode::IsADirectory => libc::EISDIR,
        ErrorCode::NotEmpty => libc::ENOTEMPTY,
        ErrorCode::PermissionDenied | ErrorCode::Unauthenticated => libc::EACCES,
        ErrorCode::NotPermitted => libc::EPERM,
        ErrorCode::InvalidArgument => libc::EINVAL,
        ErrorCode::NameTooLong => libc::ENAMETOOLONG,
        ErrorCode::TooManyLinks => libc::ELOOP,
        ErrorCode::NoSpace | ErrorCode::NotEnoughDatanodes => libc::ENOSPC,
        ErrorCode::QuotaExceeded => libc::EDQUOT,
        ErrorCode::FileTooLarge => libc::EFBIG,
        ErrorCode::NotSupported => libc::EOPNOTSUPP,
        ErrorCode::WouldBlock => libc::EBUSY,
        ErrorCode::TimedOut => libc::ETIMEDOUT,
        // Faults of the cluster, and errors of operations that this module does not offer.
        _ => libc::EIO,
    }
}
