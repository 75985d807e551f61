//! Copies a file atomically, without moving data.
//!
//! The copy is an unnamed inode of this session until it is complete, and is then linked. No
//! partial copy ever has a name, and one that is abandoned goes with the session at the latest.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::{Create, IfExists, OperationKind};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;
use crate::write::unnamed::UnnamedFile;
use crate::write::writer::parent;

/// The mask of [`FileSystem::access`].
const READ: u32 = 4;

/// How a copy is made. It belongs to the caller, and has no times or extended attributes of its
/// source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyOptions {
    /// Permission bits; `None` takes those of the source, without set-id and sticky bits.
    pub mode: Option<u32>,
    /// Replicas; 0 inherits from the directory.
    pub replication: u32,
    /// Replace an existing file in one step, instead of failing with `AlreadyExists`.
    pub replace: bool,
}

/// A complete copy that has no name yet. Dropping it discards the copy.
#[derive(Debug)]
pub struct StagedCopy {
    fs: FileSystem,
    attributes: Attributes,
    unnamed: UnnamedFile,
    target: Place,
    if_exists: IfExists,
}

impl FileSystem {
    /// Copies a regular file. The two share their data until one of them changes. Readers of
    /// `target` see the whole copy or none of it. A source that is written meanwhile may be copied
    /// with part of those writes. Not cancel-safe: the copy may have its name or not.
    pub async fn copy_file(
        &self,
        source: impl Into<Place>,
        target: impl Into<Place>,
        options: CopyOptions,
    ) -> Result<Attributes> {
        let source = source.into();
        let attributes = self.stat(&source).await?;
        // Access by inode, as below, does not check the mode for the file's owner.
        self.access(&source, READ).await?;
        let staged = self.stage_copy(&attributes, target, options).await;
        let staged = staged.map_err(|error| match error.subject() {
            Subject::Inode(inode) if inode.0 == attributes.inode => error.about(source.subject()),
            _ => error,
        })?;
        staged.link().await
    }

    /// The first step of [`FileSystem::copy_file`], for callers that change the copy's attributes
    /// before it appears. Errors name the source by its inode, or the target.
    pub async fn stage_copy(
        &self,
        source: &Attributes,
        target: impl Into<Place>,
        options: CopyOptions,
    ) -> Result<StagedCopy> {
        let (from, target) = (Subject::Inode(InodeId(source.inode)), target.into());
        if source.kind != InodeKind::File as i32 {
            return Err(Error::invalid(&from, "not a regular file"));
        }
        let (_, subject) = target.resolve()?;
        let create = OperationKind::Create(Create {
            location: parent(&target, &subject)?.resolve()?.0,
            kind: InodeKind::File as i32,
            mode: options.mode.unwrap_or(source.mode & 0o777),
            replication: options.replication,
            orphan: true,
            ..Create::default()
        });
        let created = self.context.change(&subject, create).await;
        let created = created.map_err(|error| match error {
            // The message names the directory, which the caller did not ask about.
            Error::Refused { failure, .. } if failure.code != ErrorCode::InvalidArgument => {
                Error::refused(&subject, failure.code)
            }
            other => other,
        })?;
        let mut copy = StagedCopy {
            fs: self.clone(),
            unnamed: UnnamedFile::new(&self.context, created.attributes.inode.into()),
            attributes: created.attributes,
            target,
            if_exists: if options.replace {
                IfExists::Replace
            } else {
                IfExists::Fail
            },
        };
        let size = self.share_content(source, copy.inode()).await;
        let size = size.map_err(|error| error.about(from));
        copy.attributes.size = copy.unnamed.explain(&subject, size).await?;
        Ok(copy)
    }

    /// Gives an empty file the content of `source`, and returns its size.
    async fn share_content(&self, source: &Attributes, copy: InodeId) -> Result<u64> {
        let from = InodeId(source.inode);
        let mut shared = 0;
        while shared < source.size {
            let left = source.size - shared;
            match self.clone_range(from, shared, left, copy, shared).await? {
                0 => break,
                length => shared += length,
            }
        }
        if shared == source.size {
            return Ok(shared);
        }
        // The source ends in a hole, or has become shorter.
        let size = self.stat(from).await?.size.clamp(shared, source.size);
        Ok(self.truncate(copy, size).await?.size)
    }
}

impl StagedCopy {
    /// The copy, for calls such as [`FileSystem::set_attributes`].
    pub fn inode(&self) -> InodeId {
        InodeId(self.attributes.inode)
    }

    /// The attributes with which the copy was created, and its size.
    pub fn attributes(&self) -> &Attributes {
        &self.attributes
    }

    /// Records that the caller has linked the copy itself.
    pub(super) fn mark_linked(&self) {
        self.unnamed.keep();
    }

    /// Gives the copy its name. Not cancel-safe: it may have its name or not.
    pub async fn link(self) -> Result<Attributes> {
        let linked = self
            .fs
            .link_with(self.inode(), &self.target, self.if_exists)
            .await;
        if linked.is_ok() {
            self.unnamed.keep();
        }
        self.unnamed.explain(&self.target.subject(), linked).await
    }
}
