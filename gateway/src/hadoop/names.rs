//! Creating, moving and removing names.

use cairn_client::{Error, FileSystem, normalise};
use cairn_client::{base_name, parent};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::operation::RenameMode;
use cairn_protocol::snapshot::DIRECTORY_NAME;

use super::{Exception, Refusal, ReservedPath, Result, User, shown};

const STICKY: u32 = 0o1000;

impl User {
    /// An existing directory is a success.
    pub(crate) async fn mkdirs(&self, path: &[u8], mode: u32, parents: bool) -> Result<()> {
        self.check_not_reserved(path).await?;
        let made = match parents {
            true => self.fs.mkdir_all(path, mode).await,
            false => self.fs.mkdir(path, mode).await,
        };
        let error = match made {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        if !matches!(
            error.code(),
            ErrorCode::AlreadyExists | ErrorCode::NotADirectory
        ) {
            return Err(self.fail(error));
        }
        let (exception, what) = match self.fs.stat(path).await {
            Ok(found) if found.kind() == InodeKind::Directory => return Ok(()),
            Ok(_) => (Exception::FileAlreadyExists, "Path is not a directory"),
            Err(_) => (
                Exception::ParentNotDirectory,
                "Parent path is not a directory",
            ),
        };
        Err(Refusal::new(exception, format!("{what}: {}", shown(path))))
    }

    /// HDFS creates nothing named `.snapshot`. One that exists, real or virtual, stays usable.
    pub(super) async fn check_not_reserved(&self, path: &[u8]) -> Result<()> {
        if last_name(path).as_deref() != Some(DIRECTORY_NAME) {
            return Ok(());
        }
        match self.fs.stat_link(path).await {
            Err(error) if error.code() == ErrorCode::NotFound => {
                super::snapshots::check_name(DIRECTORY_NAME)
            }
            _ => Ok(()),
        }
    }

    /// Hadoop's first rename: into a directory that exists, and false instead of most errors.
    pub(crate) async fn rename(&self, source: &[u8], target: &[u8]) -> Result<bool> {
        let Some(name) = last_name(source) else {
            return Ok(false);
        };
        let mut renamed = self
            .renaming(0)
            .rename(source, target, RenameMode::NoReplace)
            .await;
        if renamed
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::NotADirectory)
        {
            self.check_ancestors(source, target).await?;
        }
        let exists = |error: &Error| error.code() == ErrorCode::AlreadyExists;
        if renamed.as_ref().is_err_and(exists) || last_name(target).is_none() {
            if is_there(source, &name, target, true) {
                return Ok(self.fs.stat_link(source).await.is_ok());
            }
            // HDFS renames a file onto itself, but not a directory into itself.
            if is_there(source, &name, target, false) {
                let found = self.fs.stat_link(source).await;
                return Ok(found.is_ok_and(|found| found.kind() != InodeKind::Directory));
            }
            let inside = [target, b"/", &name].concat();
            renamed = self
                .renaming(1)
                .rename(source, inside.as_slice(), RenameMode::NoReplace)
                .await;
        }
        match renamed {
            Ok(_) => Ok(true),
            Err(error) if is_a_plain_no(&error) => Ok(false),
            Err(error) => Err(self.removal_failure(error, &[source, target]).await),
        }
    }

    /// Hadoop's second rename: to the exact name, and with exceptions.
    pub(crate) async fn rename2(
        &self,
        source: &[u8],
        target: &[u8],
        overwrite: bool,
    ) -> Result<()> {
        let (from, to) = (shown(source), shown(target));
        let io = |message: String| Err(Refusal::new(Exception::Io, message));
        if normalise(source).ok() == normalise(target).ok() {
            self.fs
                .stat_link(source)
                .await
                .map_err(|error| self.fail(error))?;
            let message = format!("The source {from} and destination {to} are the same");
            return Err(Refusal::new(Exception::FileAlreadyExists, message));
        }
        let mode = if overwrite {
            RenameMode::Replace
        } else {
            RenameMode::NoReplace
        };
        let Err(error) = self.renaming(0).rename(source, target, mode).await else {
            return Ok(());
        };
        self.check_ancestors(source, target).await?;
        let is_directory = async |path: &[u8]| {
            Some(self.fs.stat_link(path).await.ok()?.kind() == InodeKind::Directory)
        };
        match (
            error.code(),
            is_directory(source).await,
            is_directory(target).await,
        ) {
            (ErrorCode::IsADirectory | ErrorCode::AlreadyExists, Some(false), Some(true)) => io(
                format!("Source {from} is not a directory, but destination {to} is"),
            ),
            (ErrorCode::NotADirectory | ErrorCode::AlreadyExists, Some(true), Some(false)) => io(
                format!("Source {from} is a directory, but destination {to} is not"),
            ),
            (ErrorCode::NotEmpty, ..) => {
                io(format!("rename destination directory is not empty: {to}"))
            }
            (ErrorCode::InvalidArgument, ..) => io(error.to_string()),
            (ErrorCode::NotFound, Some(_), _) => {
                let message = format!("rename destination parent of {to} not found.");
                Err(Refusal::new(Exception::FileNotFound, message))
            }
            _ => Err(self.removal_failure(error, &[source, target]).await),
        }
    }

    /// A step of a rename. HDFS moves a directory without write permission on it.
    fn renaming(&self, step: u8) -> FileSystem {
        self.step(step).with_inherited_group()
    }

    /// Fails if either path of a rename leads through a file.
    async fn check_ancestors(&self, source: &[u8], target: &[u8]) -> Result<()> {
        let check = async |path: &[u8]| match self.fs.stat_link(path).await {
            Err(error) if error.code() == ErrorCode::NotADirectory => Err(self.fail(error)),
            _ => Ok(()),
        };
        check(source).await.map_err(Refusal::for_lookup)?;
        check(target).await
    }

    /// Names the cause of `NotPermitted` for a call that removes or replaces these paths.
    async fn removal_failure(&self, error: Error, paths: &[&[u8]]) -> Refusal {
        if error.code() != ErrorCode::NotPermitted {
            return self.fail(error);
        }
        if paths
            .iter()
            .flat_map(|path| path.split(|&byte| byte == b'/'))
            .any(|name| name == DIRECTORY_NAME)
        {
            return Refusal::read_only_snapshot();
        }
        for &path in paths.iter().filter(|_| self.caller.uid != 0) {
            for directory in [parent(path), path.to_vec()] {
                let found = self.fs.stat(&directory).await;
                if found.is_ok_and(|it| it.mode & STICKY != 0 && it.uid != self.caller.uid) {
                    let message = format!(
                        "Permission denied by sticky bit: user={}, path=\"{}\", parent=\"{}\": {error}",
                        self.name,
                        shown(path),
                        shown(&directory)
                    );
                    return Refusal::new(Exception::AccessControl, message);
                }
            }
        }
        self.fail(error)
    }

    /// False for the root and for a name that does not exist.
    pub(crate) async fn delete(&self, path: &[u8], recursive: bool) -> Result<bool> {
        if last_name(path).is_none() {
            let is_refused = !recursive && self.stat(path).await?.size > 0;
            return if is_refused {
                Err(not_empty(path))
            } else {
                Ok(false)
            };
        }
        let mut removed = match recursive {
            true => self.step(0).remove_tree(path).await,
            false => self.step(0).unlink(path).await,
        };
        if removed
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::IsADirectory)
        {
            removed = self.step(1).rmdir(path).await;
        }
        match removed {
            Ok(_) => Ok(true),
            Err(error) if error.code() == ErrorCode::NotFound => Ok(false),
            Err(error) if error.code() == ErrorCode::NotEmpty => {
                let is_empty = async || self.fs.stat_link(path).await.is_ok_and(|it| it.size == 0);
                if recursive || is_empty().await {
                    return Err(super::snapshots::undeletable(path));
                }
                Err(not_empty(path))
            }
            Err(error) => Err(self.removal_failure(error, &[path]).await),
        }
    }

    pub(crate) async fn create_symlink(
        &self,
        path: &[u8],
        target: &[u8],
        parents: bool,
    ) -> Result<()> {
        if ReservedPath::parse(target).is_some() {
            return Err(Refusal::new(
                Exception::InvalidPath,
                format!("Invalid target name: {}", shown(target)),
            ));
        }
        if parents {
            self.make_parents(path).await?;
        }
        let made = self.step(0).symlink(target, path).await;
        made.map(drop).map_err(|error| self.fail(error))
    }

    /// As in HDFS, missing parents get the permissions of the nearest existing directory.
    async fn make_parents(&self, path: &[u8]) -> Result<()> {
        let mut ancestor = parent(path);
        let mode = loop {
            match self.fs.stat(&ancestor).await {
                Ok(found) => break found.mode & 0o777 | 0o300,
                Err(error) if error.code() == ErrorCode::NotFound && ancestor != b"/" => {
                    ancestor = parent(&ancestor)
                }
                Err(error) => return Err(self.fail(error)),
            }
        };
        self.mkdirs(&parent(path), mode, true).await
    }

    pub(crate) async fn link_target(&self, path: &[u8]) -> Result<String> {
        let attributes = self
            .fs
            .stat_link(path)
            .await
            .map_err(|error| self.fail(error))?;
        if attributes.kind() != InodeKind::Symlink {
            let message = format!("Path {} is not a symbolic link", shown(path));
            return Err(Refusal::new(Exception::Io, message));
        }
        Ok(String::from_utf8_lossy(&attributes.symlink_target).into_owned())
    }
}

fn not_empty(path: &[u8]) -> Refusal {
    Refusal::new(
        Exception::NotEmpty,
        format!("{} is non empty: Directory is not empty", shown(path)),
    )
}

/// Whether the name is where it is to go already, by the paths alone, as in HDFS. That is a success there.
fn is_there(path: &[u8], name: &[u8], destination: &[u8], into: bool) -> bool {
    let normal = |path| normalise(path).unwrap_or_default();
    let (mut path, destination) = (normal(path), normal(destination));
    if into {
        path.truncate((path.len() - name.len()).saturating_sub(1).max(1));
    }
    path == destination
}

/// What Hadoop's first rename answers with false.
fn is_a_plain_no(error: &Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::NotFound
            | ErrorCode::AlreadyExists
            | ErrorCode::NotADirectory
            | ErrorCode::IsADirectory
            | ErrorCode::NotEmpty
            | ErrorCode::InvalidArgument
    )
}

/// The last component of a path; `None` for the root.
fn last_name(path: &[u8]) -> Option<Vec<u8>> {
    let normal = normalise(path).ok()?;
    Some(base_name(&normal)).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::is_there;

    #[test]
    fn a_name_that_is_where_it_is_to_go_is_known_by_its_path() {
        for (path, destination, into, expected) in [
            ("/a/f", "/a/f", false, true),
            ("/a/./f/", "/a/f", false, true),
            ("/a/f", "/a", true, true),
            ("/f", "/", true, true),
            ("/a/f", "/b", true, false),
            ("/a/d", "/a/d", true, false),
            ("/a/f", "/a/g", false, false),
        ] {
            let name = path.trim_end_matches('/').rsplit('/').next().unwrap();
            let (path, name) = (path.as_bytes(), name.as_bytes());
            let found = is_there(path, name, destination.as_bytes(), into);
            assert_eq!(found, expected, "{path:?} to {destination}");
        }
    }
}
