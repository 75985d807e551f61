//! A large object before it is published: an unnamed file of this session, which is written or
//! cloned into. One that is abandoned goes with the session at the latest.

use std::ops::Range;
use std::sync::Arc;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Location};
use cairn_protocol::messages::object::{ObjectLocation, Publication, PutObject, StageObject};
use cairn_protocol::messages::operation::{CloneRange, OperationKind, OutcomeKind};

use super::FileSystem;
use super::objects::{FILE_MODE, subject};
use crate::error::{Error, Result};
use crate::write::unnamed::UnnamedFile;
use crate::write::writer::Writer;

/// Ranges that are cloned in one transaction.
const CLONES_MAX: usize = 256;

/// An object that has no name yet. Dropping it discards the content.
#[derive(Debug)]
pub struct StagedObject {
    fs: FileSystem,
    object: ObjectLocation,
    attributes: Attributes,
    file: Arc<UnnamedFile>,
}

impl FileSystem {
    /// Starts an empty object. Fails early if the caller could not publish it at this key now.
    pub async fn stage_object(&self, object: &ObjectLocation) -> Result<StagedObject> {
        let stage = OperationKind::StageObject(StageObject {
            object: object.clone(),
            mode: FILE_MODE,
        });
        let outcome = self.context.change(&subject(object), stage).await?;
        Ok(StagedObject {
            fs: self.clone(),
            object: object.clone(),
            file: Arc::new(UnnamedFile::new(
                &self.context,
                outcome.attributes.inode.into(),
            )),
            attributes: outcome.attributes,
        })
    }
}

impl StagedObject {
    fn inode(&self) -> InodeId {
        InodeId(self.attributes.inode)
    }

    /// A writer for about `size` bytes. Call [`Writer::sync`] before publishing.
    pub fn writer(&self, size: u64) -> Writer {
        let (context, file) = (self.fs.context.clone(), self.attributes.clone());
        Writer::append(context, subject(&self.object), file)
            .with_size_hint(size)
            .of_unnamed(self.file.clone())
    }

    /// Makes the concatenation of these ranges the content, without moving data, and syncs it.
    /// Returns its size, which is smaller than their sum if a source has become shorter.
    pub async fn clone_from_ranges(&self, sources: &[(InodeId, Range<u64>)]) -> Result<u64> {
        let mut end = 0;
        let clones: Vec<CloneRange> = sources
            .iter()
            .map(|(source, range)| {
                let (length, target_offset) = (range.end - range.start, end);
                end += length;
                CloneRange {
                    source: Location::inode(*source),
                    source_offset: range.start,
                    length,
                    target: Location::inode(self.inode()),
                    target_offset,
                }
            })
            .collect();
        let mut cloned = 0;
        for batch in clones.chunks(CLONES_MAX) {
            cloned += self.clone_batch(batch).await?;
        }
        self.fs.sync(self.inode()).await?;
        Ok(cloned)
    }

    async fn clone_batch(&self, batch: &[CloneRange]) -> Result<u64> {
        let operations = batch.iter().cloned().map(OperationKind::CloneRange);
        let length = |outcome: &OutcomeKind| match outcome {
            OutcomeKind::Inode(outcome) => outcome.length_done,
            _ => 0,
        };
        match self.fs.transaction(Vec::new(), operations.collect()).await {
            Ok(outcomes) => return Ok(outcomes.iter().map(length).sum()),
            // The ranges have more extents than one log entry may touch.
            Err(error) if matches!(error.code(), ErrorCode::NotSupported | ErrorCode::TooLarge) => {
            }
            Err(error) => return Err(error),
        }
        let mut cloned = 0;
        for it in batch {
            let (source, target) = (InodeId(it.source.inode), self.inode());
            cloned += self
                .fs
                .clone_range(
                    source,
                    it.source_offset,
                    it.length,
                    target,
                    it.target_offset,
                )
                .await?;
        }
        Ok(cloned)
    }

    /// Publishes the object, in one transaction after `first`. After a failed condition it can be
    /// called again. Not cancel-safe: the object may be published or not.
    pub async fn publish(
        &self,
        publication: &Publication,
        first: Option<OperationKind>,
    ) -> Result<Attributes> {
        self.publish_after(publication, first.as_slice()).await
    }

    /// [`StagedObject::publish`] after several operations.
    pub async fn publish_after(
        &self,
        publication: &Publication,
        first: &[OperationKind],
    ) -> Result<Attributes> {
        let put = OperationKind::PutObject(Box::new(PutObject {
            object: self.object.clone(),
            publication: publication.clone(),
            staged: self.attributes.inode,
            ..PutObject::default()
        }));
        let operations = first.iter().cloned().chain([put]).collect();
        let outcomes = self.fs.transaction(Vec::new(), operations).await;
        let subject = subject(&self.object);
        let outcomes = outcomes.map_err(|error| error.about(subject.clone()));
        match self.file.explain(&subject, outcomes).await?.pop() {
            Some(OutcomeKind::Inode(outcome)) => {
                self.file.keep();
                Ok(outcome.attributes)
            }
            _ => Err(Error::unexpected(&subject)),
        }
    }
}
