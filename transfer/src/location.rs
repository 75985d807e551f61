//! Parses the source and the target of `dfs sync` and `dfs mirror`. Paths are literal: `%20` is not
//! a space.

use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use cairn_protocol::config::{self, address};

use crate::text::escape;

const FORMS: &str = "write file:PATH, cairn:/PATH, cairn://NAME/PATH or hdfs://NAMENODE/PATH";

/// A path in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPath {
    /// The name of its file in `clusters/`; `None` for the configured cluster.
    pub cluster: Option<String>,
    /// Absolute, in normal form.
    pub path: Vec<u8>,
}

/// A path with its file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// `file:PATH`.
    Local(PathBuf),
    /// `cairn:/PATH` or `cairn://NAME/PATH`.
    Cluster(ClusterPath),
    /// `hdfs://AUTHORITY/PATH`.
    Hdfs {
        /// An address or a name service.
        authority: String,
        /// Absolute, in normal form.
        path: String,
    },
}

impl Location {
    /// Reads what the user has typed.
    pub fn parse(typed: &[u8]) -> Result<Self, String> {
        let Some(colon) = typed.iter().position(|&byte| byte == b':') else {
            return Err(format!("it has no scheme: {FORMS}"));
        };
        let (authority, path) = split_authority(&typed[colon + 1..]);
        // An unset variable must not stand for the root or the current directory.
        if path.is_empty() {
            return Err(format!("it has no path: {FORMS}"));
        }
        let authority = String::from_utf8_lossy(authority).into_owned();
        match typed[..colon].to_ascii_lowercase().as_slice() {
            b"file" if authority.is_empty() => {
                config::path::resolve(OsStr::from_bytes(path).into())
                    .map(Self::Local)
                    .map_err(|error| error.to_string())
            }
            b"file" => Err("a local path has no host: write file:PATH or file:///PATH".to_owned()),
            b"cairn" => Ok(Self::Cluster(ClusterPath {
                cluster: (!authority.is_empty()).then_some(authority),
                path: absolute(path)?,
            })),
            b"hdfs" if authority.is_empty() => Err(
                "it names no NameNode: write hdfs://HOST:PORT/PATH or hdfs://NAMESERVICE/PATH"
                    .to_owned(),
            ),
            b"hdfs" => {
                address::split(&authority).map_err(|error| error.to_string())?;
                let path = String::from_utf8(absolute(path)?);
                let path = path.map_err(|_| "a path in HDFS must be UTF-8")?;
                Ok(Self::Hdfs { authority, path })
            }
            b"s3" | b"s3a" => Err("S3 is not supported here: use `rclone sync`".to_owned()),
            other => Err(format!(
                "the scheme `{}` is not supported: {FORMS}",
                escape(other)
            )),
        }
    }
}

fn split_authority(rest: &[u8]) -> (&[u8], &[u8]) {
    let Some(rest) = rest.strip_prefix(b"//") else {
        return (b"", rest);
    };
    let slash = rest.iter().position(|&byte| byte == b'/');
    rest.split_at(slash.unwrap_or(rest.len()))
}

fn absolute(path: &[u8]) -> Result<Vec<u8>, String> {
    if !path.starts_with(b"/") {
        return Err("the path must begin with /".to_owned());
    }
    cairn_client::normalise(path).map_err(|failure| failure.to_string())
}

impl fmt::Display for ClusterPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Some(name) => write!(f, "cairn://{}{}", name.escape_debug(), escape(&self.path)),
            None => write!(f, "cairn:{}", escape(&self.path)),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => write!(f, "file:{}", escape(path.as_os_str().as_bytes())),
            Self::Cluster(path) => path.fmt(f),
            Self::Hdfs { authority, path } => {
                write!(f, "hdfs://{authority}{}", escape(path.as_bytes()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::Location;

    fn parse(typed: &str) -> Result<String, String> {
        Location::parse(typed.as_bytes()).map(|it| it.to_string())
    }

    #[test]
    fn each_form_is_read() {
        for (typed, meant) in [
            ("file:a/b", "file:a/b"),
            ("FILE:///a%20b", "file:/a%20b"),
            ("cairn:/a//b/", "cairn:/a/b"),
            ("cairn:///", "cairn:/"),
            ("cairn://west/a:b", "cairn://west/a:b"),
            ("hdfs://[::1]:9000/a/", "hdfs://[::1]:9000/a"),
            ("hdfs://service/", "hdfs://service/"),
        ] {
            assert_eq!(parse(typed).as_deref(), Ok(meant));
        }
    }

    #[test]
    fn what_is_ambiguous_is_refused_with_the_cause() {
        for (typed, cause) in [
            ("/data", "no scheme"),
            ("file:", "no path"),
            ("cairn://west", "no path"),
            ("cairn:data", "begin with /"),
            ("cairn:/a/../b", ".."),
            ("file://data/a", "no host"),
            ("hdfs:///a", "no NameNode"),
            ("hdfs://host:x/a", "port"),
            ("s3://bucket/a", "rclone"),
            ("host:/a", "scheme `host`"),
        ] {
            let error = parse(typed).unwrap_err();
            assert!(error.contains(cause), "{typed}: {error}");
        }
    }

    #[test]
    fn a_remote_location_prints_as_it_parses() {
        let parts = ["/", "//", ":", "a", "9", ".", "..", "[", "@", "é", " "];
        let mut rng = StdRng::seed_from_u64(51);
        for round in 0..10_000 {
            let rest = (0..rng.random_range(0..7)).map(|_| parts[rng.random_range(0..parts.len())]);
            let typed = ["cairn:", "hdfs:"][round % 2].to_owned() + &rest.collect::<String>();
            if let Ok(printed) = parse(&typed) {
                assert_eq!(parse(&printed).as_ref(), Ok(&printed), "{typed}");
            }
        }
    }
}
