//! Paths in the cluster as people type them. Relative ones begin at `/user/<name>`, as in HDFS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

pub(crate) use cairn_client::join;
use cairn_protocol::ErrorCode;
pub(crate) use cairn_transfer::paths::{base_name, ends_in_dots, is_below, parent};

use crate::output::escape;
use crate::uri;

/// Why something that was typed is no path.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NoPath(pub(crate) String);

/// The absolute path that `typed` means. An empty word is none: it comes from a variable that was never set, and taking it
/// for the home directory would let `rm -r` have that. What else is wrong shows when the client library checks it.
pub(crate) fn absolute(
    home: &[u8],
    namenodes: &[String],
    typed: &OsStr,
) -> Result<Vec<u8>, NoPath> {
    let bytes = typed.as_bytes();
    if bytes.is_empty() {
        return Err(NoPath(format!("'': {}", ErrorCode::NotFound.text())));
    }
    if let Some(path) = uri::path(bytes, namenodes).map_err(NoPath)? {
        return Ok(path.to_vec());
    }
    if bytes.starts_with(b"/") {
        return Ok(bytes.to_vec());
    }
    // Messages are to name the home itself, not a dot in it.
    let mut rest = bytes;
    while let Some(shorter) = rest.strip_prefix(b"./") {
        let name = shorter.iter().position(|&byte| byte != b'/');
        rest = &shorter[name.unwrap_or(shorter.len())..];
    }
    match rest {
        b"" | b"." => Ok(home.to_vec()),
        rest => Ok(join(home, rest)),
    }
}

/// Whether `typed` begins at the home directory.
pub(crate) fn is_relative(typed: &OsStr) -> bool {
    !typed.as_bytes().starts_with(b"/") && !uri::is_uri(typed.as_bytes())
}

/// Refuses a URI where a path on this machine belongs.
pub(crate) fn check_local(typed: &OsStr) -> Result<(), NoPath> {
    if !uri::is_uri(typed.as_bytes()) {
        return Ok(());
    }
    let typed = escape(typed.as_bytes());
    Err(NoPath(format!(
        "{typed}: a local path is expected here, not a URI; `dfs cp` copies within the cluster"
    )))
}

/// A name in the same directory that nobody else picks: for what is renamed when it is complete.
pub(crate) fn temporary_beside(path: &[u8]) -> Vec<u8> {
    let mut name = b".".to_vec();
    let base = base_name(path);
    // Room for the rest within the 255 bytes of a name.
    name.extend_from_slice(&base[..base.len().min(200)]);
    name.extend_from_slice(format!(".{:016x}.part", rand::random::<u64>()).as_bytes());
    join(&parent(path), &name)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::{absolute, base_name, ends_in_dots, is_below, join, parent, temporary_beside};

    #[test]
    fn relative_paths_begin_at_home() {
        for (typed, meant) in [
            ("a/b", "/user/ada/a/b"),
            ("/a", "/a"),
            (".", "/user/ada"),
            ("./", "/user/ada"),
            (".//./x", "/user/ada/x"),
            ("..", "/user/ada/.."),
            (".hidden", "/user/ada/.hidden"),
            ("a:b//c", "/user/ada/a:b//c"),
        ] {
            let path = absolute(b"/user/ada", &[], OsStr::new(typed)).unwrap();
            assert_eq!(path.escape_ascii().to_string(), meant, "{typed}");
        }
    }

    #[test]
    fn what_is_no_path_is_refused_with_a_reason() {
        let refused = |typed| {
            absolute(b"/user/ada", &[], OsStr::new(typed))
                .unwrap_err()
                .to_string()
        };
        assert_eq!(refused(""), "'': No such file or directory");
        assert!(refused("hdfs://localhost:9000/docs").contains("not a namenode"));
    }

    #[test]
    fn dots_are_recognised_at_the_end_only() {
        for path in ["/a/.", "/a/..", "/a/../", "/user/ada/..//"] {
            assert!(ends_in_dots(path.as_bytes()), "{path}");
        }
        for path in ["/a", "/", "/../a", "/a/...", "/a/.b"] {
            assert!(!ends_in_dots(path.as_bytes()), "{path}");
        }
    }

    #[test]
    fn paths_are_taken_apart() {
        assert_eq!(base_name(b"/a/b/"), b"b");
        assert_eq!(base_name(b"/a/b/.."), b"");
        assert_eq!(base_name(b"/a/./"), b"");
        assert_eq!(base_name(b"/"), b"");
        assert_eq!(parent(b"/a/b/"), b"/a");
        assert_eq!(parent(b"/a"), b"/");
        assert_eq!(join(b"/", b"x"), b"/x");
        let long = [b"/d/".as_slice(), &[b'x'; 255]].concat();
        let temporary = temporary_beside(&long);
        assert!(temporary.starts_with(b"/d/.xxx") && temporary.len() <= 3 + 255);
    }

    #[test]
    fn what_is_below_a_directory_is_known() {
        for (path, top, below) in [
            ("/a/b", "/a", true),
            ("/a", "/a/", true),
            ("/ab", "/a", false),
            ("/x", "/", true),
            ("/b/a", "/a", false),
        ] {
            assert_eq!(
                is_below(path.as_bytes(), top.as_bytes()),
                below,
                "{path} {top}"
            );
        }
    }
}
