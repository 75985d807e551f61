//! What a token is limited to (ADR 71). Feature level 17.
//!
//! The paths here are absolute and have no empty or `.` component, so the root is the empty path.

use std::collections::BTreeSet;
use std::fmt;

use prost::Message;
use sha2::{Digest, Sha256};

use crate::limits::NAME_BYTES_MAX;
use crate::{ErrorCode, Failure};

const PATHS_MAX: usize = 16;
/// Each change by a token carries its scope into the log.
const PATH_BYTES_MAX: usize = 1024;

/// Takes rights away from a token's user.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Scope {
    /// The trees that the token can use, of which none contains another. Empty for all.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub paths: Vec<Vec<u8>>,
    /// The token changes nothing.
    #[prost(bool, tag = "2")]
    pub is_read_only: bool,
}

/// What follows `top` and a slash in `path`.
fn below<'a>(path: &'a [u8], top: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top)?.strip_prefix(b"/")
}

fn normal_path(path: &[u8]) -> Result<Vec<u8>, Failure> {
    let names = path.split(|&byte| byte == b'/');
    let names = Vec::from_iter(names.filter(|name| !matches!(*name, b"" | b".")));
    let cause = if !path.starts_with(b"/") {
        "must begin with a slash"
    } else if path.len() > PATH_BYTES_MAX || names.iter().any(|it| it.len() > NAME_BYTES_MAX) {
        "has at most 1,024 bytes, and 255 between two slashes"
    } else if path.contains(&0) || names.contains(&b"..".as_slice()) {
        "has neither `..` nor a NUL byte"
    } else if path.contains(&b'*') {
        "is no pattern: name a directory, which includes all below it"
    } else {
        return Ok(Vec::from_iter(
            names.iter().flat_map(|name| [b"/", *name].concat()),
        ));
    };
    let shown = String::from_utf8_lossy(&path[..path.len().min(PATH_BYTES_MAX)]);
    let message = format!("{shown:?}: a path of a scope {cause}");
    Err(Failure::new(ErrorCode::InvalidArgument, message))
}

impl Scope {
    /// This scope in normal form; `None` if it limits nothing.
    pub fn normalised(&self) -> Result<Option<Box<Self>>, Failure> {
        if self.paths.len() > PATHS_MAX {
            let message = format!("a scope has at most {PATHS_MAX} paths");
            return Err(Failure::new(ErrorCode::InvalidArgument, message));
        }
        let all = self.paths.iter().map(|it| normal_path(it));
        let all: BTreeSet<_> = all.collect::<Result<_, _>>()?;
        let is_top = |path: &&Vec<u8>| all.iter().all(|top| below(path, top).is_none());
        let tops = all.iter().filter(is_top).filter(|it| !it.is_empty());
        let scope = Self {
            paths: tops.cloned().collect(),
            is_read_only: self.is_read_only,
        };
        Ok((scope != Self::default()).then(|| Box::new(scope)))
    }

    /// Whether a path is in one of the trees.
    pub fn covers(&self, path: &[u8]) -> bool {
        let is_in = |top: &Vec<u8>| top == path || below(path, top).is_some();
        self.paths.is_empty() || self.paths.iter().any(is_in)
    }

    /// The names in a directory above the trees that lead to them.
    pub fn names_in(&self, directory: &[u8]) -> BTreeSet<&[u8]> {
        let rests = self.paths.iter().filter_map(|top| below(top, directory));
        rests
            .filter_map(|rest| rest.split(|&byte| byte == b'/').next())
            .collect()
    }

    /// Whether a path is in one of the trees, or leads to one.
    pub fn shows(&self, path: &[u8]) -> bool {
        self.covers(path) || self.paths.iter().any(|top| below(top, path).is_some())
    }

    /// Whether it permits all that `other` does.
    pub fn includes(&self, other: &Self) -> bool {
        let has_paths = self.paths.is_empty() || !other.paths.is_empty();
        has_paths
            && other.paths.iter().all(|it| self.covers(it))
            && (other.is_read_only || !self.is_read_only)
    }

    /// The scope of a token that one with this scope issues. It inherits what `wanted` leaves open.
    pub fn narrowed(&self, wanted: &Self) -> Result<Self, Failure> {
        let mut narrowed = wanted.clone();
        narrowed.is_read_only |= self.is_read_only;
        if narrowed.paths.is_empty() {
            narrowed.paths.clone_from(&self.paths);
        }
        match self.includes(&narrowed) {
            true => Ok(narrowed),
            false => Err(self.refusal("a token cannot issue a wider one")),
        }
    }

    /// Identifies the scope together with some other bytes.
    pub fn digest(&self, other: &[u8]) -> [u8; 16] {
        let hash = Sha256::new().chain_update(self.encode_length_delimited_to_vec());
        let hash = hash.chain_update(other).finalize();
        std::array::from_fn(|index| hash[index])
    }

    /// The failure of a request that the scope does not permit.
    pub fn refusal(&self, subject: &str) -> Failure {
        let message = format!("{subject}: the token's scope is {self}");
        Failure::new(ErrorCode::PermissionDenied, message)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |path: &Vec<u8>| String::from_utf8_lossy(path).escape_debug().to_string();
        match self.paths.is_empty() {
            true => f.write_str("/")?,
            false => f.write_str(&Vec::from_iter(self.paths.iter().map(shown)).join(" and "))?,
        }
        f.write_str(if self.is_read_only { ", read-only" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::path::Path;

    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use prost::Message;

    use super::Scope;

    fn scope(paths: &[&str], is_read_only: bool) -> Scope {
        Scope {
            paths: Vec::from_iter(paths.iter().map(|it| it.as_bytes().to_vec())),
            is_read_only,
        }
    }

    #[test]
    fn the_field_numbers_are_fixed() {
        assert_eq!(scope(&["/"], true).encode_to_vec(), [10, 1, b'/', 16, 1]);
    }

    #[test]
    fn what_is_no_plain_absolute_path_is_refused() {
        let long = format!("/{}", "a".repeat(256));
        for path in ["", "a", "s3://a", "/a/../b", "/a/*", "/a\0", &long] {
            assert!(scope(&[path], false).normalised().is_err(), "{path:?}");
        }
        assert!(scope(&["/a"; 17], false).normalised().is_err());
        assert_eq!(scope(&["/a", "//"], false).normalised(), Ok(None));
    }

    #[test]
    fn a_scope_is_inherited_and_never_widened() {
        let own = scope(&["/a", "/b/c"], true);
        assert_eq!(own.narrowed(&Scope::default()), Ok(own.clone()));
        let narrowed = own.narrowed(&scope(&["/a/x"], false));
        assert_eq!(narrowed, Ok(scope(&["/a/x"], true)));
        for wider in ["/b", "/ab", "/b/cd"] {
            assert!(own.narrowed(&scope(&["/a", wider], true)).is_err());
        }
    }

    proptest! {
        #[test]
        fn paths_are_compared_by_whole_components(
            tops in vec("(/{1,2}(a|ab|\\.)){1,3}/?", 1..4),
            path in "(/(a|ab)){1,4}",
        ) {
            let typed = scope(&Vec::from_iter(tops.iter().map(String::as_str)), true);
            let normal = typed.normalised().unwrap().unwrap();
            let expected = tops.iter().any(|top| Path::new(&path).starts_with(top));
            assert_eq!(normal.covers(path.as_bytes()), expected);
            let leads = |top: &Vec<u8>| Path::new(OsStr::from_bytes(top)).starts_with(&path);
            assert_eq!(normal.shows(path.as_bytes()), expected || normal.paths.iter().any(leads));
        }
    }
}
