//! Finds what a restore copies and where it goes, and refuses targets that would destroy something else.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::snapshot::{DIRECTORY_NAME, DIRECTORY_SLOT, slot};
use cairn_protocol::{ErrorCode, Failure};

use super::{Item, Restore, Task, is_directory};
use crate::error::{Error, Result, Subject};
use crate::path::{Place, join, normalise};

fn refusal(path: &[u8], code: ErrorCode, message: &str) -> Error {
    Error::refused(&Subject::Path(path.to_vec()), Failure::new(code, message))
}

fn normal_path(path: &[u8]) -> Result<Vec<u8>> {
    normalise(path).map_err(|failure| Error::refused(&Subject::Path(path.to_vec()), failure))
}

fn path_of(names: &[&[u8]]) -> Vec<u8> {
    names
        .iter()
        .fold(b"/".to_vec(), |path, name| join(&path, name))
}

impl Restore<'_> {
    pub(super) async fn top(&mut self, source: &[u8], target: &[u8]) -> Result<Item> {
        let normal = normal_path(source)?;
        let names = normal.split(|&byte| byte == b'/');
        let names: Vec<&[u8]> = names.filter(|name| !name.is_empty()).collect();
        let found = self.fs.stat_link(&normal).await?;
        let Some(at) = self.snapshots_position(&names).await? else {
            return Err(Error::invalid(&Subject::Path(normal), "not in a snapshot"));
        };
        let (directory, below) = (&names[..at], &names[at + 2..]);
        if normal_path(target)? == path_of(&[directory, below].concat()) {
            let root = self.fs.stat_link(path_of(&names[..at + 2])).await?;
            return self.original(root, path_of(directory), below).await;
        }
        let mut item = self.item(found, target.into(), target.to_vec()).await?;
        match (
            is_directory(&item.source),
            item.existing.as_ref().map(is_directory),
        ) {
            (true, Some(false)) => {
                let message = "exists and is not a directory";
                return Err(refusal(target, ErrorCode::NotADirectory, message));
            }
            (false, Some(true)) => {
                let message = "is a directory; add the name that the restored file is to have";
                return Err(refusal(target, ErrorCode::IsADirectory, message));
            }
            (_, exists) => item.keeps_attributes = exists == Some(true),
        }
        Ok(item)
    }

    /// The position of the `.snapshot` that is followed by a snapshot's name. An ordinary directory may have that name too.
    async fn snapshots_position(&self, names: &[&[u8]]) -> Result<Option<usize>> {
        for at in (0..names.len().saturating_sub(1)).filter(|&at| names[at] == DIRECTORY_NAME) {
            if slot(self.fs.stat_link(path_of(&names[..=at])).await?.inode) == DIRECTORY_SLOT {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Walks the snapshot and the live directory side by side, without following symbolic links, and makes missing parents.
    async fn original(&mut self, root: Attributes, path: Vec<u8>, below: &[&[u8]]) -> Result<Item> {
        let live = self.fs.stat(&path).await?;
        let mut item = self.item(root, InodeId(live.inode).into(), path).await?;
        for &name in below {
            if !is_directory(&item.source) {
                let message = "is not a directory in the snapshot";
                return Err(refusal(&item.path, ErrorCode::NotADirectory, message));
            }
            let source = Place::entry(InodeId(item.source.inode), name);
            let (source, path) = (self.fs.stat_link(source).await?, join(&item.path, name));
            let parent = match &item.existing {
                Some(parent) if is_directory(parent) => InodeId(parent.inode),
                Some(_) => {
                    let message =
                        "is no longer a directory; restore it too, or choose another target";
                    return Err(refusal(&item.path, ErrorCode::NotADirectory, message));
                }
                None => {
                    let made = self.fs.mkdir(&item.target, 0o700).await?;
                    let id = InodeId(made.inode);
                    item.existing = Some(made);
                    self.report.restored += 1;
                    self.tasks.push(Task::Leave(Box::new(item), id));
                    id
                }
            };
            item = self.item(source, Place::entry(parent, name), path).await?;
        }
        Ok(item)
    }

    async fn item(&self, source: Attributes, target: Place, path: Vec<u8>) -> Result<Item> {
        let existing = match self.fs.stat_link(&target).await {
            Err(error) if error.code() == ErrorCode::NotFound => None,
            found => Some(found?),
        };
        Ok(Item {
            source,
            target,
            path,
            existing,
            keeps_attributes: false,
        })
    }
}
