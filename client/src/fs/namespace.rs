//! Changes of the namespace. Each happens exactly once, also across a change of leader; none is cancel-safe: if the future
//! is dropped, the change may happen or not.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::{
    ClaimInode, CloneRange, Concat, Create, IfExists, Link, Operation, OperationKind, OutcomeKind,
    Precondition, RemoveTree, RemoveXattr, Rename, RenameMode, Rmdir, SetXattr, Symlink,
    Transaction, Unlink, XattrMode,
};

use super::FileSystem;
use crate::attribute_change::AttributeChange;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

impl FileSystem {
    /// Makes a directory. `mode` has the umask already applied.
    pub async fn mkdir(&self, place: impl Into<Place>, mode: u32) -> Result<Attributes> {
        self.context.make_directory(place.into(), mode, false).await
    }

    /// Makes a directory and what is missing above it; one that exists is fine.
    pub async fn mkdir_all(&self, place: impl Into<Place>, mode: u32) -> Result<Attributes> {
        self.context.make_directory(place.into(), mode, true).await
    }

    /// Makes an empty file, or opens one, as `if_exists` says; true if it was made.
    pub async fn create(
        &self,
        place: impl Into<Place>,
        mode: u32,
        if_exists: IfExists,
    ) -> Result<(Attributes, bool)> {
        let (location, subject) = place.into().resolve()?;
        let create = Create {
            location,
            kind: InodeKind::File as i32,
            mode,
            if_exists: if_exists as i32,
            ..Create::default()
        };
        let outcome = self
            .context
            .change(&subject, OperationKind::Create(create))
            .await?;
        Ok((outcome.attributes, outcome.created))
    }

    /// Makes an empty file without a name, with the policy of `directory`. This client's session holds it, until [`FileSystem::link`] gives
    /// it a name, or [`FileSystem::release`] or the end of the session lets it go.
    pub async fn create_unnamed(
        &self,
        directory: impl Into<Place>,
        mode: u32,
    ) -> Result<Attributes> {
        let (location, subject) = directory.into().resolve()?;
        let create = Create {
            location,
            kind: InodeKind::File as i32,
            mode,
            orphan: true,
            ..Create::default()
        };
        Ok(self
            .context
            .change(&subject, OperationKind::Create(create))
            .await?
            .attributes)
    }

    /// Makes a named pipe, socket or device node.
    pub async fn make_node(
        &self,
        place: impl Into<Place>,
        kind: InodeKind,
        mode: u32,
        rdev: u64,
    ) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let create = Create {
            location,
            kind: kind as i32,
            mode,
            rdev,
            ..Create::default()
        };
        Ok(self
            .context
            .change(&subject, OperationKind::Create(create))
            .await?
            .attributes)
    }

    /// Makes a symbolic link at `place` that says `target`.
    pub async fn symlink(
        &self,
        target: impl Into<Vec<u8>>,
        place: impl Into<Place>,
    ) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let target = target.into();
        if target.is_empty() || target.len() > 4095 || target.contains(&0) {
            let message = "the target of a symbolic link must have 1 to 4095 bytes and no NUL";
            return Err(Error::invalid(&subject, message));
        }
        let symlink = Symlink { location, target };
        Ok(self
            .context
            .change(&subject, OperationKind::Symlink(symlink))
            .await?
            .attributes)
    }

    /// Gives the inode at `source` another name.
    pub async fn link(
        &self,
        source: impl Into<Place>,
        place: impl Into<Place>,
    ) -> Result<Attributes> {
        self.link_with(source, place, IfExists::Fail).await
    }

    /// Like [`FileSystem::link`]; with [`IfExists::Replace`] an existing name then means the new inode, in one step.
    pub async fn link_with(
        &self,
        source: impl Into<Place>,
        place: impl Into<Place>,
        if_exists: IfExists,
    ) -> Result<Attributes> {
        let (source, _) = source.into().resolve()?;
        let (location, subject) = place.into().resolve()?;
        let link = Link {
            source,
            location,
            if_exists: if_exists as i32,
        };
        Ok(self
            .context
            .change(&subject, OperationKind::Link(link))
            .await?
            .attributes)
    }

    /// Moves a name, as `rename(2)` and `renameat2(2)` do: `target` is the new name itself, never a directory to move into.
    ///
    /// ```no_run
    /// use cairn_client::RenameMode;
    ///
    /// # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
    /// fs.rename("/report.new", "/report", RenameMode::Replace).await?;
    /// // Only if there is none yet.
    /// fs.rename("/draft", "/report-2", RenameMode::NoReplace).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn rename(
        &self,
        source: impl Into<Place>,
        target: impl Into<Place>,
        mode: RenameMode,
    ) -> Result<Attributes> {
        let (source, subject) = source.into().resolve()?;
        let (target, _) = target.into().resolve()?;
        let rename = Rename {
            source,
            target,
            mode: mode as i32,
        };
        Ok(self
            .context
            .change(&subject, OperationKind::Rename(rename))
            .await?
            .attributes)
    }

    /// Removes a name of anything but a directory.
    pub async fn unlink(&self, place: impl Into<Place>) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let unlink = OperationKind::Unlink(Unlink { location });
        Ok(self.context.change(&subject, unlink).await?.attributes)
    }

    /// Removes an empty directory.
    pub async fn rmdir(&self, place: impl Into<Place>) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let rmdir = OperationKind::Rmdir(Rmdir { location });
        Ok(self.context.change(&subject, rmdir).await?.attributes)
    }

    /// Removes a name and all below it, in one step.
    pub async fn remove_tree(&self, place: impl Into<Place>) -> Result<Attributes> {
        let (location, subject) = place.into().resolve()?;
        let remove = OperationKind::RemoveTree(RemoveTree { location });
        Ok(self.context.change(&subject, remove).await?.attributes)
    }

    /// Changes mode, owner, times or replication.
    pub async fn set_attributes(
        &self,
        place: impl Into<Place>,
        change: AttributeChange,
    ) -> Result<Attributes> {
        self.context.set_attributes(place, change).await
    }

    /// Cuts or extends a file.
    pub async fn truncate(&self, place: impl Into<Place>, size: u64) -> Result<Attributes> {
        self.context.truncate(place, size).await
    }

    /// Makes a range of a file read as zeros; with `extend` the file may grow to its end.
    pub async fn punch_hole(
        &self,
        place: impl Into<Place>,
        offset: u64,
        length: u64,
        extend: bool,
    ) -> Result<Attributes> {
        self.context.punch_hole(place, offset, length, extend).await
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(
        &self,
        place: impl Into<Place>,
        name: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        mode: XattrMode,
        follow: bool,
    ) -> Result<()> {
        let (location, subject) = place.into().resolve()?;
        let set = SetXattr {
            location,
            follow,
            name: name.into(),
            value: value.into(),
            mode: mode as i32,
        };
        self.context
            .change(&subject, OperationKind::SetXattr(set))
            .await
            .map(|_| ())
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(
        &self,
        place: impl Into<Place>,
        name: impl Into<Vec<u8>>,
        follow: bool,
    ) -> Result<()> {
        let (location, subject) = place.into().resolve()?;
        let remove = RemoveXattr {
            location,
            follow,
            name: name.into(),
        };
        self.context
            .change(&subject, OperationKind::RemoveXattr(remove))
            .await
            .map(|_| ())
    }

    /// Moves the content of `sources`, in order, to the end of `target`, and removes the sources. No data moves.
    ///
    /// ```no_run
    /// # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
    /// let parts = ["/upload/part-2", "/upload/part-3"];
    /// fs.concat("/upload/part-1", parts.map(Into::into)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn concat(
        &self,
        target: impl Into<Place>,
        sources: impl IntoIterator<Item = Place>,
    ) -> Result<Attributes> {
        let (target, subject) = target.into().resolve()?;
        let mut locations = Vec::new();
        for source in sources {
            locations.push(source.resolve()?.0);
        }
        let concat = OperationKind::Concat(Concat {
            target,
            sources: locations,
        });
        Ok(self.context.change(&subject, concat).await?.attributes)
    }

    /// Shares a range of one file with another; no data moves. Returns how many bytes were shared: fewer than `length` at
    /// the source's end.
    ///
    /// ```no_run
    /// use cairn_client::IfExists;
    ///
    /// # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
    /// // A copy of a whole file that takes no space until one of the two is changed.
    /// fs.create("/copy", 0o644, IfExists::Fail).await?;
    /// let size = fs.stat("/disk.img").await?.size;
    /// assert_eq!(fs.clone_range("/disk.img", 0, size, "/copy", 0).await?, size);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn clone_range(
        &self,
        source: impl Into<Place>,
        source_offset: u64,
        length: u64,
        target: impl Into<Place>,
        target_offset: u64,
    ) -> Result<u64> {
        let (source, _) = source.into().resolve()?;
        let (target, subject) = target.into().resolve()?;
        let mut shared = 0;
        loop {
            let clone = CloneRange {
                source: source.clone(),
                source_offset: source_offset.saturating_add(shared),
                length: length - shared,
                target: target.clone(),
                target_offset: target_offset.saturating_add(shared),
            };
            let outcome = self
                .context
                .change(&subject, OperationKind::CloneRange(clone))
                .await?;
            shared = shared.saturating_add(outcome.length_done).min(length);
            if outcome.done || outcome.length_done == 0 || shared == length {
                return Ok(shared);
            }
        }
    }

    /// Keeps an unlinked inode while this session has it open.
    pub async fn claim(&self, inode: InodeId) -> Result<()> {
        let claim = OperationKind::ClaimInode(ClaimInode { inode: inode.0 });
        self.core()
            .sessions
            .mutate_as(&Subject::Inode(inode), claim, self.caller())
            .await
            .map(|_| ())
    }

    /// Gives a claim up: the last one lets an unlinked inode go.
    pub async fn release(&self, inode: InodeId) -> Result<()> {
        self.context.release(inode).await
    }

    /// Several operations in one step: all of them happen, or none. Locations inside are sent as they are; see
    /// [`crate::normalise`].
    ///
    /// ```no_run
    /// use cairn_client::protocol::messages::common::Location;
    /// use cairn_client::protocol::messages::operation::{OperationKind, Precondition, Rename, Unlink};
    ///
    /// # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
    /// // The new list takes effect together with the end of the old lock file, and only if nobody has changed the list meanwhile.
    /// let version = fs.stat("/list").await?.version;
    /// let unchanged = Precondition {
    ///     location: Location::path("/list"),
    ///     version: Some(version),
    ///     ..Precondition::default()
    /// };
    /// let rename = Rename {
    ///     source: Location::path("/list.new"),
    ///     target: Location::path("/list"),
    ///     ..Rename::default()
    /// };
    /// let unlink = Unlink { location: Location::path("/list.lock") };
    /// let operations = vec![OperationKind::Rename(rename), OperationKind::Unlink(unlink)];
    /// fs.transaction(vec![unchanged], operations).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn transaction(
        &self,
        preconditions: Vec<Precondition>,
        operations: Vec<OperationKind>,
    ) -> Result<Vec<OutcomeKind>> {
        let subject = Subject::Cluster;
        let operations = operations.into_iter().map(Operation::from).collect();
        let transaction = OperationKind::Transaction(Transaction {
            preconditions,
            operations,
        });
        match self.context.mutate(&subject, transaction).await? {
            OutcomeKind::Transaction(outcome) => {
                let kinds = outcome.outcomes.into_iter().map(|outcome| outcome.kind);
                kinds
                    .collect::<Option<_>>()
                    .ok_or_else(|| Error::unexpected(&subject))
            }
            _ => Err(Error::unexpected(&subject)),
        }
    }
}
