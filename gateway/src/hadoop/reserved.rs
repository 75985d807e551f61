//! HDFS's virtual directory `/.reserved`: `raw/PATH` is `/PATH`, and `.inodes/ID` is the file with that id.

use cairn_client::{Error, Place, Subject};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::snapshot::import_inode;

use super::{Exception, FileStatus, Refusal, Result, User, shown};

/// A rename can overtake the search for an inode's path.
const SEARCHES_MAX: usize = 3;

/// A path at or below `/.reserved`. Each `rest` is empty or starts with a slash.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReservedPath {
    Root,
    Raw { rest: Vec<u8> },
    Inode { id: InodeId, rest: Vec<u8> },
    Invalid,
}

impl ReservedPath {
    /// The inode of a path that is only an id.
    fn id(path: &[u8]) -> Option<InodeId> {
        match Self::parse(path)? {
            Self::Inode { id, rest } if rest.is_empty() => Some(id),
            _ => None,
        }
    }

    /// For a call that removes or replaces a name. After a rename, the name that was found for an
    /// id would be another file's.
    pub(crate) fn require_name(path: &[u8]) -> Result<()> {
        if Self::id(path).is_none() {
            return Ok(());
        }
        let message = format!(
            "{} cannot be moved, removed or replaced by its id: use its name",
            shown(path)
        );
        Err(Refusal::new(Exception::InvalidPath, message))
    }

    /// `None` for an ordinary path.
    pub(crate) fn parse(path: &[u8]) -> Option<Self> {
        let names = path.strip_prefix(b"/")?.split(|&byte| byte == b'/');
        let mut names = names.filter(|name| !matches!(*name, b"" | b"."));
        names.next().filter(|name| *name == b".reserved")?;
        let join = |names: &[&[u8]]| {
            names
                .iter()
                .flat_map(|name| [b"/", *name].concat())
                .collect()
        };
        Some(match names.collect::<Vec<_>>().as_slice() {
            [] => Self::Root,
            [b"raw", rest @ ..] => Self::Raw { rest: join(rest) },
            [b".inodes", id, rest @ ..] => match String::from_utf8_lossy(id).parse() {
                Ok(id) => Self::Inode {
                    id: InodeId(import_inode(id)),
                    rest: join(rest),
                },
                Err(_) => Self::Invalid,
            },
            _ => Self::Invalid,
        })
    }
}

fn reserved(path: &[u8]) -> Refusal {
    let message = format!(
        "Invalid path name {}: \".reserved\" is reserved",
        shown(path)
    );
    Refusal::new(Exception::InvalidPath, message)
}

impl User {
    /// Like [`User::resolve_path`], for the path that the request is about.
    pub(crate) async fn resolve_subject(
        &mut self,
        path: &[u8],
        is_change: bool,
    ) -> Result<Vec<u8>> {
        let resolved = self.resolve_path(path, is_change).await?;
        self.is_raw = matches!(ReservedPath::parse(path), Some(ReservedPath::Raw { .. }));
        if let Some(id) = ReservedPath::id(path) {
            self.named_by_id = Some((resolved.clone(), id));
        }
        Ok(resolved)
    }

    /// Where a resolved path leads: to the inode, if the request named that.
    pub(crate) fn place(&self, path: &[u8]) -> Place {
        match &self.named_by_id {
            Some((resolved, id)) if resolved == path => Place::from(*id),
            _ => Place::from(path),
        }
    }

    /// The ordinary path that a path of a request stands for.
    pub(crate) async fn resolve_path(&self, path: &[u8], is_change: bool) -> Result<Vec<u8>> {
        let Some(parsed) = ReservedPath::parse(path) else {
            return Ok(path.to_vec());
        };
        if !matches!(parsed, ReservedPath::Inode { .. }) {
            self.check_no_real_directory().await?;
        }
        let resolved = match parsed {
            ReservedPath::Raw { .. } if is_change && self.caller.uid != 0 => {
                let message = format!(
                    "Access denied for user {}. Superuser privilege is required to change {}",
                    self.name,
                    shown(path)
                );
                return Err(Refusal::new(Exception::AccessControl, message));
            }
            ReservedPath::Raw { rest } if rest.is_empty() => b"/".to_vec(),
            ReservedPath::Raw { rest } => rest,
            ReservedPath::Inode { id, rest } => {
                let about = |error: Error| self.fail(error.about(Subject::Path(path.to_vec())));
                let found = self.path_of(id).await.map_err(about)?.ok_or_else(|| {
                    let message =
                        format!("File for given inode path does not exist: {}", shown(path));
                    Refusal::new(Exception::FileNotFound, message)
                })?;
                [found, rest].concat()
            }
            ReservedPath::Root | ReservedPath::Invalid => path.to_vec(),
        };
        match ReservedPath::parse(&resolved) {
            None => Ok(resolved),
            Some(_) if is_change => Err(reserved(path)),
            // A query finds nothing there.
            Some(_) => Ok(path.to_vec()),
        }
    }

    /// Other interfaces can create that name. A request meant for its files must not reach others.
    async fn check_no_real_directory(&self) -> Result<()> {
        match self.fs.stat_link("/.reserved").await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(()),
            Err(error) => Err(self.fail(error)),
            Ok(_) => Err(Refusal::new(
                Exception::InvalidPath,
                "/.reserved exists, but Hadoop reserves that name: rename it with `dfs mv`",
            )),
        }
    }

    async fn path_of(&self, id: InodeId) -> std::result::Result<Option<Vec<u8>>, Error> {
        let search = async || {
            let path = self.fs.find_path(id).await?;
            Ok::<_, Error>((self.fs.stat_link(&path).await?.inode == id.0).then_some(path))
        };
        for _ in 0..SEARCHES_MAX {
            match search().await {
                Err(error) if error.code() == ErrorCode::NotFound => {}
                Ok(None) => {}
                result => return result,
            }
        }
        Ok(None)
    }

    /// The status of `/.reserved`; `None` for any other path.
    pub(crate) async fn reserved_status(&self, path: &[u8]) -> Result<Option<FileStatus>> {
        if ReservedPath::parse(path) != Some(ReservedPath::Root) {
            return Ok(None);
        }
        let root = self.status(&self.stat(b"/").await?).await?;
        Ok(Some(FileStatus {
            inode: 0,
            children: 0,
            permission: 0o1770,
            has_acl: false,
            snapshottable: false,
            ..root
        }))
    }

    /// The entries of `/.reserved`; `None` for any other path.
    pub(crate) async fn reserved_listing(&self, path: &[u8]) -> Result<Option<[FileStatus; 2]>> {
        let status = self.reserved_status(path).await?;
        Ok(status.map(|status| {
            [".inodes", "raw"].map(|name| FileStatus {
                name: name.into(),
                permission: 0o770,
                ..status.clone()
            })
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{InodeId, ReservedPath};

    proptest! {
        #[test]
        fn every_spelling_of_a_prefix_is_recognised_and_nothing_else(
            slash in r"/(\.?/){0,2}", tail in "(/[a-z]{1,4}){0,3}", id in 1..1_u64 << 40,
        ) {
            let parse = |prefix: &str| ReservedPath::parse((prefix.replace('/', &slash) + &tail).as_bytes());
            let rest = tail.clone().into_bytes();
            assert_eq!(parse("/.reserved/raw"), Some(ReservedPath::Raw { rest: rest.clone() }));
            assert_eq!(parse(&format!("/.reserved/.inodes/{id}")), Some(ReservedPath::Inode { id: InodeId(id), rest }));
            assert_eq!(parse("/.reserved/rawer"), Some(ReservedPath::Invalid));
            assert_eq!(parse("/.reserved/.inodes/-1"), Some(ReservedPath::Invalid));
            assert_eq!(parse("/.reserved2").or(parse("/a/.reserved/raw")), None);
        }
    }
}
