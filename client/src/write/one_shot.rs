//! Writes that bring all their bytes at once: small new files, record appends and positional
//! writes. Each takes appends to a shared chunk and one log entry.

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::{CommitExtent, Create, InodeOutcome, OperationKind};
use cairn_protocol::{ErrorCode, Failure};

use super::commit::{Batch, CommitError, RECORD_BYTES_MAX};
use super::context::WriteContext;
use super::options::WriteOptions;
use super::packet::{PACKET_BYTES, Packet};
use super::writer::{parent, parent_mode};
use crate::cancel::unless_given_up;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

impl WriteContext {
    /// A file of at most 1 MiB: one append, one entry of the log. With `orphan` it has no name, and
    /// belongs to our session.
    pub(crate) async fn write_small(
        &self,
        place: &Place,
        content: &Bytes,
        options: &WriteOptions,
        orphan: bool,
    ) -> Result<Attributes> {
        let (mut location, subject) = place.resolve()?;
        options.check(&subject)?;
        let parent = parent(place, &subject)?;
        if orphan {
            if options.parents {
                self.make_directory(parent.clone(), parent_mode(options.mode), true)
                    .await?;
            }
            (location, _) = parent.resolve()?;
        }
        let create = |extents| {
            OperationKind::Create(Create {
                location: location.clone(),
                kind: InodeKind::File as i32,
                mode: options.mode,
                rdev: 0,
                if_exists: options.if_exists as i32,
                replication: options.replication,
                extents,
                orphan,
                parents: options.parents && !orphan,
                mtime_ns: options.mtime_ns,
                atime_ns: options.atime_ns,
                size: 0,
            })
        };
        let replication = match options.replication {
            0 if content.is_empty() => 0,
            // If the directory is missing, the operation itself creates it or fails.
            0 => self.wanted_replication(&parent).await.unwrap_or(0),
            asked => asked,
        };
        let bytes = (0, content, true);
        let outcome = self
            .append_and_commit(&subject, replication, bytes, create)
            .await?;
        if options.replication == 0 {
            let replication = outcome.attributes.replication;
            self.learn_replication(&parent, replication);
        }
        if !content.is_empty() && outcome.synced_since != Some(0) {
            let inode = outcome.attributes.inode.into();
            let synced = self.sync_new_file(&subject, inode, options).await;
            if synced.is_err() && orphan {
                // The caller never learns the inode, so it could not release it.
                let _ = self.release(inode).await;
            }
            synced?;
        }
        Ok(outcome.attributes)
    }

    /// Completes the sync of a new file whose bytes were sent with one.
    pub(super) async fn sync_new_file(
        &self,
        subject: &Subject,
        inode: InodeId,
        options: &WriteOptions,
    ) -> Result<()> {
        if options.sync || self.settings().sync_on_close {
            self.sync_inode(subject, inode).await?;
        }
        Ok(())
    }

    /// Reserves memory, appends all bytes to shared chunks, and applies the operation that commits
    /// them. With `sync` the replicas fsync them first.
    pub(crate) async fn append_and_commit(
        &self,
        subject: &Subject,
        replication: u32,
        (offset_in_file, bytes, sync): (u64, &Bytes, bool),
        operation: impl Fn(Vec<CommitExtent>) -> OperationKind,
    ) -> Result<InodeOutcome> {
        let limit = RECORD_BYTES_MAX.min(self.core().config.in_flight_bytes_max);
        if bytes.len() > limit {
            let message = format!("{} bytes at once, at most {limit}", bytes.len());
            return Err(Error::refused(
                subject,
                Failure::new(ErrorCode::TooLarge, message),
            ));
        }
        if offset_in_file
            .checked_add(bytes.len() as u64)
            .is_none_or(|end| end > i64::MAX as u64)
        {
            return Err(Error::refused(subject, ErrorCode::FileTooLarge));
        }
        // All at once: two callers that each hold half of what both need would wait forever.
        let reserving = self.reserve_memory(self.other_uid(), replication, bytes.len());
        let permit = unless_given_up(reserving).await;
        let _permit = permit.map_err(|_| Error::given_up(subject))?;
        let packets: Vec<Packet> = (0..bytes.len())
            .step_by(PACKET_BYTES)
            .map(|start| bytes.slice(start..bytes.len().min(start + PACKET_BYTES)))
            .map(Packet::new)
            .collect();
        let batch = Batch {
            subject,
            packets,
            replication,
            sync,
            concurrent: false,
        };
        let commit = |mut extents: Vec<CommitExtent>| {
            let mut offset = offset_in_file;
            for (extent, packet) in extents.iter_mut().zip(&batch.packets) {
                extent.offset_in_file = offset;
                offset += packet.len();
            }
            // The bytes are not kept, so an unknown outcome is simply the caller's error.
            let changed = self.change(subject, operation(extents));
            async move { changed.await.map_err(CommitError::from) }
        };
        let committed = batch.append_and_commit(self.shared_chunks(), commit).await;
        committed.map_err(|failed| failed.error)
    }
}
