//! Finds what a restore copies and where it goes, and refuses targets that would destroy something else.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::snapshot::{DIRECTORY_NAME, DIRECTORY_SLOT, is_read_only, slot};

use super::plan::{Directory, Name, Restore};
use super::sqlite::{JOURNAL_SUFFIXES, is_database};
use super::{found, is_directory, refusal};
use crate::error::{Error, Result, Subject};
use crate::path::{Place, join, normalise};

fn normal_path(path: &[u8]) -> Result<Vec<u8>> {
    normalise(path).map_err(|failure| Error::refused(&Subject::Path(path.to_vec()), failure))
}

fn path_of(names: &[&[u8]]) -> Vec<u8> {
    names
        .iter()
        .fold(b"/".to_vec(), |path, name| join(&path, name))
}

fn names_of(path: &[u8]) -> Vec<&[u8]> {
    path.split(|&byte| byte == b'/')
        .filter(|name| !name.is_empty())
        .collect()
}

impl Restore<'_> {
    /// Starts the plan with the deepest directory that exists at or above the target.
    pub(super) async fn plan_top(&mut self, source: &[u8], target: &[u8]) -> Result<()> {
        let (source, target) = (normal_path(source)?, normal_path(target)?);
        let names = names_of(&source);
        let top = self.fs.stat_link(&source).await?;
        let Some(at) = self.snapshots_position(&names).await? else {
            return Err(Error::invalid(&Subject::Path(source), "not in a snapshot"));
        };
        let (directory, below) = (&names[..at], &names[at + 2..]);
        self.is_in_place = target == path_of(&[directory, below].concat());
        let name = if self.is_in_place {
            let root = self.fs.stat_link(path_of(&names[..at + 2])).await?;
            self.original(root, path_of(directory), below).await?
        } else {
            self.elsewhere(&top, &target).await?
        };
        match name {
            Some(name) => self.plan_single(&source, top, name).await,
            None => {
                self.directories[0].source = Some(top);
                self.directories[0].restores_attributes = self.is_in_place;
                self.unlisted.push(0);
                Ok(())
            }
        }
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

    /// Walks the snapshot and the live directory side by side, without following symbolic links, and plans missing parents.
    /// Returns `None` if the target is the first directory of the plan.
    async fn original(
        &mut self,
        mut source: Attributes,
        path: Vec<u8>,
        below: &[&[u8]],
    ) -> Result<Option<Name>> {
        self.start_at(self.fs.stat(&path).await?, path)?;
        for (depth, &name) in below.iter().enumerate() {
            source = self
                .fs
                .stat_link(Place::entry(InodeId(source.inode), name))
                .await?;
            let name = self
                .look_up(self.directories.len() - 1, name.to_vec())
                .await?;
            let problem = match &name.existing {
                Some(live) if is_directory(live) && is_directory(&source) => {
                    self.start_at(live.clone(), name.path)?;
                    continue;
                }
                _ if depth + 1 == below.len() => return Ok(Some(name)),
                _ if !is_directory(&source) => "is not a directory in the snapshot",
                Some(_) => "is no longer a directory; restore it too, or choose another target",
                None => {
                    self.directories.push(Directory::new(source.clone(), name));
                    continue;
                }
            };
            return Err(refusal(&name.path, ErrorCode::NotADirectory, problem));
        }
        Ok(None)
    }

    /// Like [`Self::original`], for a target that the caller chose.
    async fn elsewhere(&mut self, source: &Attributes, target: &[u8]) -> Result<Option<Name>> {
        match (
            is_directory(source),
            found(self.fs.stat_link(target).await)?,
        ) {
            (true, Some(live)) if is_directory(&live) => {
                self.start_at(live, target.to_vec())?;
                Ok(None)
            }
            (true, Some(_)) => Err(refusal(
                target,
                ErrorCode::NotADirectory,
                "exists and is not a directory",
            )),
            (false, Some(live)) if is_directory(&live) => {
                let message = "is a directory; add the name that the restored file is to have";
                Err(refusal(target, ErrorCode::IsADirectory, message))
            }
            _ => {
                let mut names = names_of(target);
                let name = names.pop().unwrap_or_default().to_vec();
                let parent = path_of(&names);
                self.start_at(self.fs.stat(&parent).await?, parent)?;
                self.look_up(0, name).await.map(Some)
            }
        }
    }

    fn start_at(&mut self, live: Attributes, path: Vec<u8>) -> Result<()> {
        if is_read_only(live.inode) {
            return Err(refusal(
                &path,
                ErrorCode::NotPermitted,
                "snapshots are read-only",
            ));
        }
        self.directories = vec![Directory {
            name: Name {
                path,
                ..Name::default()
            },
            live: Some(live),
            ..Directory::default()
        }];
        Ok(())
    }

    async fn look_up(&self, parent: usize, name: Vec<u8>) -> Result<Name> {
        let mut name = self.name(parent, name, None);
        if let Some(place) = self.place(&name) {
            let existing = found(self.fs.stat_link(place).await);
            name.existing =
                existing.map_err(|error| error.about(Subject::Path(name.path.clone())))?;
        }
        Ok(name)
    }

    /// Plans one name. The journals of a database count as part of it.
    async fn plan_single(&mut self, path: &[u8], source: Attributes, name: Name) -> Result<()> {
        for suffix in JOURNAL_SUFFIXES {
            let kept = found(self.fs.stat_link([path, suffix].concat()).await);
            let journal = self
                .look_up(name.parent, [&name.name, suffix].concat())
                .await;
            let (kept, journal) = match (kept, journal) {
                (Err(error), _) | (_, Err(error)) if error.code() == ErrorCode::NameTooLong => {
                    continue;
                }
                (kept, journal) => (kept?, journal?),
            };
            if (kept.is_some() || journal.existing.is_some())
                && is_database(self.fs, &source).await?
            {
                match kept {
                    Some(kept) => self.plan_entry(kept, journal),
                    None => self.extras.push(journal),
                }
            }
        }
        self.plan_entry(source, name);
        Ok(())
    }
}
