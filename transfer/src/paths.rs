//! Helpers for the paths of transfers.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use cairn_client::{Error, ErrorCode, FileSystem, InodeKind};
pub use cairn_client::{base_name, ends_in_dots, parent};

use crate::text::escape;

/// Whether `path` is `top` or something in it.
pub fn is_below(path: &[u8], top: &[u8]) -> bool {
    let (Ok(path), Ok(top)) = (cairn_client::normalise(path), cairn_client::normalise(top)) else {
        return false;
    };
    top == b"/"
        || path
            .strip_prefix(top.as_slice())
            .is_some_and(|rest| rest.is_empty() || rest[0] == b'/')
}

/// The file that is written where somebody names this one: through symbolic links, as cp(1) does.
pub async fn through_links(fs: &FileSystem, path: &[u8]) -> Result<Vec<u8>, String> {
    let found = fs.stat_link(path).await;
    if !found.is_ok_and(|found| found.kind() == InodeKind::Symlink) {
        // What else is wrong shows when it is written.
        return Ok(path.to_vec());
    }
    match fs.stat(path).await {
        Ok(_) => fs.real_path(path).await.map_err(|error| error.to_string()),
        Err(error) if error.code() == ErrorCode::NotFound => Err(format!(
            "{}: refusing to follow or replace a dangling symbolic link",
            escape(path)
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// What was asked about, if it is there. Whatever else went wrong does not mean that it is not.
pub(crate) fn found<T>(asked: Result<T, Error>) -> Result<Option<T>, Error> {
    match asked {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// A hidden name for a file that gets `name` when it is complete.
pub fn partial_name(name: &[u8]) -> Vec<u8> {
    let fitting = if name.len() <= 200 && !name.contains(&b'/') {
        name
    } else {
        b""
    };
    [
        format!(".{:016x}.", rand::random::<u64>()).as_bytes(),
        fitting,
        b".part",
    ]
    .concat()
}

pub(crate) fn is_partial_name(name: &[u8]) -> bool {
    let digits = name.strip_prefix(b".").and_then(|it| it.get(..16));
    name.ends_with(b".part") && digits.is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
}

pub(crate) fn local(path: &[u8]) -> PathBuf {
    OsStr::from_bytes(path).into()
}
