//! The chunks that a rewrite reads. A coded one is read through its data fragments.

use std::ops::Range;

use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::common::ReplicaTarget;
use cairn_protocol::messages::datanode::{CopyPiece, CopySource};
use cairn_protocol::rpc::RpcError;
use cairn_protocol::token::GrantKind;

use super::pass::link_from;
use super::rewrite::copy_piece;
use super::slots::Link;
use crate::controllers::chunks::stripe::StripeView;
use crate::controllers::datanodes::placement::Refusal;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::term::Term;
use crate::redundancy::Standing;
use crate::store::records::ChunkRecord;
use crate::store::stripe::StripeRecords;

/// A chunk to be emptied.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub chunk: ChunkId,
    pub record: ChunkRecord,
    /// The most bytes that move.
    pub bytes: u64,
    /// The ranges that can be neither read nor decoded.
    pub missing: Vec<Range<u64>>,
    /// Where to read the chunk, or each of its data fragments. No list is empty.
    locations: Vec<Vec<ReplicaTarget>>,
}

impl Source {
    pub fn replicated(chunk: ChunkId, record: ChunkRecord, replicas: Vec<ReplicaTarget>) -> Self {
        Self {
            chunk,
            bytes: record.live_bytes,
            record,
            missing: Vec::new(),
            locations: vec![replicas],
        }
    }

    /// Each fragment is read from its holder, or else decoded by the holder of another.
    pub fn coded(registry: &Registry, records: &StripeRecords) -> Result<Self, Refusal> {
        let view = StripeView::new(registry, records);
        let locations = Vec::from_iter((0..records.stripe.code.data as usize).map(|index| {
            let replicas = view.replicas[index..]
                .iter()
                .chain(&view.replicas[..index])
                .flatten();
            Vec::from_iter(
                replicas
                    .clone()
                    .filter(|it| it.is(Standing::Good))
                    .chain(replicas.filter(|it| it.is_salvageable()))
                    .filter_map(|it| it.target(registry))
                    .take(2),
            )
        }));
        if locations.iter().any(Vec::is_empty) {
            return Err(Refusal::NoTarget);
        }
        Ok(Self {
            chunk: records.id(),
            bytes: records.parent.live_bytes,
            record: records.parent.clone(),
            missing: view
                .missing_ranges()
                .filter(|_| !view.may_be_decodable())
                .collect(),
            locations,
        })
    }

    /// The links over which it is read, each with its bytes.
    pub fn links(&self) -> impl Iterator<Item = (Link, u64)> {
        self.locations
            .iter()
            .map(|it| (link_from(&it[0]), self.bytes / self.locations.len() as u64))
    }

    pub fn first_replica(&self) -> &ReplicaTarget {
        &self.locations[0][0]
    }
}

/// The pieces and sources of an instruction, with fresh tokens.
pub(super) fn to_wire(
    term: &Term,
    sources: &[Source],
    pieces: &[CopyPiece],
) -> Result<(Vec<CopyPiece>, Vec<CopySource>), RpcError> {
    let (mut wire_pieces, mut wire_sources, mut first_indexes) =
        (Vec::new(), Vec::new(), Vec::new());
    for source in sources {
        first_indexes.push(wire_sources.len() as u32);
        for (index, replicas) in source.locations.iter().enumerate() {
            let (chunk, grant) = match source.record.stripe {
                Some(stripe) => (
                    stripe.fragment(index),
                    GrantKind::Decode {
                        offset: 0,
                        len: stripe.body_len(),
                    },
                ),
                None => (
                    source.chunk,
                    GrantKind::Read {
                        offset: 0,
                        len: source.record.length,
                    },
                ),
            };
            let token = term.mint(chunk, grant, term.options.copy_timeout)?;
            wire_sources.push(CopySource {
                chunk: chunk.0,
                sources: replicas.clone(),
                token,
            });
        }
    }
    for piece in pieces {
        let (first, range) = (
            first_indexes[piece.source_index as usize],
            piece.offset..piece.offset + piece.length,
        );
        match sources[piece.source_index as usize].record.stripe {
            Some(stripe) => wire_pieces.extend(
                stripe
                    .split(range)
                    .map(|(index, part)| copy_piece(first + index as u32, &part)),
            ),
            None => wire_pieces.push(copy_piece(first, &range)),
        }
    }
    Ok((wire_pieces, wire_sources))
}
