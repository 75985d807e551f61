//! Writes that take effect whole or not at all, and only if a condition holds (ADR 59).

use std::sync::Arc;

use bytes::Bytes;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{
    Concat, Create, InodeOutcome, OperationKind, Precondition,
};
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use super::internal::Internal;
use crate::error::{Error, Result};
use crate::path::Place;
use crate::write::unnamed::UnnamedFile;
use crate::write::writer::Writer;

/// One commit attaches 4,096 extents. Failed pipelines add extents, so half of them are a reserve.
const STAGED_CHUNKS_MAX: u64 = 2048;

/// A large append that is not part of its file yet. Dropping it discards the bytes.
pub struct StagedAppend {
    fs: FileSystem,
    target: Place,
    writer: Writer,
    file: Arc<UnnamedFile>,
}

impl Internal<'_> {
    /// The same file system, whose writes of whole files and records fail with `PreconditionFailed`
    /// unless these conditions hold in the commit.
    pub fn with_preconditions(self, preconditions: Vec<Precondition>) -> FileSystem {
        let mut fs = self.0.clone();
        fs.context.mutation_options().preconditions = preconditions;
        fs
    }

    /// A place as a precondition names it.
    pub fn locate(self, place: &Place) -> Result<Location> {
        Ok(place.resolve()?.0)
    }

    /// [`FileSystem::record_append`], which also returns the file as the append left it.
    pub async fn append_record(self, place: Place, record: Bytes) -> Result<InodeOutcome> {
        let (fs, subject) = (self.0, place.subject());
        let outcome = fs.append_record(place, record).await?;
        if fs.settings().sync_on_close {
            let synced = fs
                .context
                .sync_inode(&subject, outcome.attributes.inode.into());
            synced.await.map_err(|error| Error::OutcomeUnknown {
                subject: subject.clone(),
                failure: Failure::new(error.code(), error.to_string()),
            })?;
        }
        Ok(outcome)
    }

    /// Most bytes of a [`StagedAppend`].
    pub fn staged_append_bytes_max(self) -> u64 {
        let chunk_size = self.0.settings().chunk_size;
        chunk_size.saturating_mul(STAGED_CHUNKS_MAX)
    }

    /// Starts an append of about `size` bytes to `file`, which is now at `target`.
    pub async fn stage_append(
        self,
        target: Place,
        file: &Attributes,
        size: u64,
    ) -> Result<StagedAppend> {
        let (fs, subject) = (self.0, target.subject());
        let create = OperationKind::Create(Create {
            location: Location::inode(file.inode.into()),
            kind: InodeKind::File as i32,
            orphan: true,
            ..Create::default()
        });
        let attributes = fs.context.change(&subject, create).await?.attributes;
        // The conditions and the leases concern the target, and not the staged bytes.
        let mut context = fs.context.clone();
        *context.mutation_options() = Default::default();
        let file = Arc::new(UnnamedFile::new(&context, attributes.inode.into()));
        let writer = Writer::append(context, subject, attributes);
        let writer = writer.with_size_hint(size).of_unnamed(file.clone());
        Ok(StagedAppend {
            fs: fs.clone(),
            file,
            target,
            writer,
        })
    }
}

impl StagedAppend {
    /// Takes the bytes.
    pub fn writer(&mut self) -> &mut Writer {
        &mut self.writer
    }

    /// Syncs the bytes, and attaches them in one commit to the file that is then at the target.
    /// Not cancel-safe: they may be attached or not.
    pub async fn commit(self) -> Result<Attributes> {
        let (target, subject) = self.target.resolve()?;
        let lost = || {
            let failure = Failure::new(ErrorCode::Unavailable, "the staged bytes were lost");
            Error::refused(&subject, failure)
        };
        let length = self.writer.written();
        let staged = self.writer.close().await;
        if !staged.as_ref().is_ok_and(|it| it.size == length) {
            let cause = staged.err().filter(|it| it.code() != ErrorCode::NotFound);
            return Err(cause.unwrap_or_else(lost));
        }
        let sources = vec![Location::inode(self.file.inode())];
        let concat = OperationKind::Concat(Concat { target, sources });
        let attached = self.fs.context.change(&subject, concat).await;
        match self.file.explain(&subject, attached).await {
            // The session that held the staged file has expired.
            Err(error) if error.code() == ErrorCode::InvalidArgument => Err(lost()),
            outcome => Ok(outcome?.attributes),
        }
    }
}
