//! Rewrites the live bytes of chunks together, so that their unused bytes are reclaimed (ADR 57).
//!
//! ```text
//! plan     chooses the chunks and their targets
//! order    the chunks that an operator has asked for
//! ```

pub(super) mod order;
mod plan;

use std::collections::BTreeSet;

use cairn_daemon::blocking;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::datanode::CopyPiece;

pub(super) use self::plan::Compactor;
use super::rewrite::{PIECES_MAX, Rewrite, copy_piece, live_pieces};
use super::source::Source;
use super::{JobError, Jobs};
use crate::controllers::chunks::tracker::Amount;
use crate::namespace::command::{CommandKind, SettleReplication};
use crate::namespace::is_generous;
use crate::store::{CHUNKS, Read, StoreError};

/// A compaction that has its slots.
pub(super) struct Compaction {
    pub rewrite: Rewrite,
    /// Space is short, or an operator waits.
    pub is_urgent: bool,
}

/// What one job moves.
#[derive(Default)]
struct Selection {
    pieces: Vec<CopyPiece>,
    emptied_count: u64,
    /// The sources that have no uses, or a use of their lost end.
    immovable: BTreeSet<ChunkId>,
    /// The sources whose remaining files want fewer replicas. They move in a later job.
    generous: Vec<ChunkId>,
}

/// Blocks.
fn select(reader: &impl Read, sources: &[Source]) -> Result<Selection, StoreError> {
    let mut selection = Selection::default();
    for (index, source) in (0..).zip(sources) {
        let limit = PIECES_MAX - selection.pieces.len();
        if limit == 0 {
            break;
        }
        if is_generous(reader, source.chunk, &source.record)? {
            selection.generous.push(source.chunk);
            continue;
        }
        let pieces = live_pieces(reader, source.chunk, limit)?;
        if pieces
            .last()
            .is_none_or(|last| last.end > source.record.held_length())
        {
            selection.immovable.insert(source.chunk);
        } else if pieces.iter().map(|it| it.end - it.start).sum::<u64>() <= source.record.live_bytes
        {
            selection.emptied_count += u64::from(pieces.len() < limit);
            selection
                .pieces
                .extend(pieces.iter().map(|it| copy_piece(index, it)));
        }
    }
    Ok(selection)
}

pub(super) async fn perform(jobs: &Jobs, rewrite: &Rewrite) -> Result<Amount, JobError> {
    let (store, sources) = (jobs.chunks.term.store(), rewrite.sources.clone());
    let selection = blocking(move || select(&store.snapshot(), &sources)).await?;
    for source in rewrite
        .sources
        .iter()
        .filter(|it| selection.immovable.contains(&it.chunk))
    {
        jobs.chunks.with(|inventory, _| {
            inventory.garbage.set(source.chunk, 0);
            inventory
                .tracker
                .update(source.chunk, |it| it.is_sparse = false);
        });
        // It is ranked again when it loses more live bytes, which it may just have done.
        let record = CHUNKS.get(&jobs.chunks.term.store().snapshot(), source.chunk)?;
        if record.is_some_and(|it| it.live_bytes != source.record.live_bytes) {
            jobs.chunks
                .with(|inventory, _| inventory.agenda.touch(source.chunk));
        }
    }
    for chunk in &selection.generous {
        let settle = SettleReplication { chunk: chunk.0 };
        jobs.commit(CommandKind::SettleReplication(settle)).await?;
    }
    if selection.pieces.is_empty() {
        return Ok(Amount::default());
    }
    let bytes = rewrite.perform(jobs, &selection.pieces).await?;
    Ok(Amount {
        chunks: selection.emptied_count,
        bytes,
    })
}
