//! A packet together with the ranges of the file that its bytes belong to.

use cairn_protocol::messages::operation::CommitExtent;

use super::packet::Packet;
use crate::memory::Reservation;

/// Most extents in one commit.
pub(crate) const COMMIT_EXTENTS: usize = 1024;

/// A packet and where in the file its bytes go.
pub(crate) struct Unit {
    pub(super) pieces: Vec<UnitPiece>,
    pub(super) packet: Packet,
    /// Reported to the stream's follower when the unit is committed.
    pub(super) number: u64,
    /// Holds its share of the memory for bytes in flight until it is committed, unless its sender
    /// does.
    _permit: Option<Reservation>,
    /// It is to be on the disks of all replicas before it is committed, and what came before it in
    /// its chunk, unless that fails.
    pub(super) sync: bool,
}

/// Consecutive bytes of the file in a packet: they follow those of the piece before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnitPiece {
    pub(crate) offset_in_file: u64,
    pub(crate) length: u64,
    pub(crate) crc: u32,
}

impl Unit {
    pub(crate) fn new(offset_in_file: u64, packet: Packet, permit: Reservation) -> Self {
        let piece = UnitPiece {
            offset_in_file,
            length: packet.len(),
            crc: packet.crc,
        };
        Self {
            pieces: vec![piece],
            packet,
            number: 0,
            _permit: Some(permit),
            sync: false,
        }
    }

    /// A packet whose bytes go to several places, at most [`COMMIT_EXTENTS`]. The sender counts its
    /// memory.
    pub(crate) fn scattered(number: u64, pieces: Vec<UnitPiece>, packet: Packet) -> Self {
        debug_assert!(pieces.len() <= COMMIT_EXTENTS);
        Self {
            pieces,
            packet,
            number,
            _permit: None,
            sync: false,
        }
    }

    /// The same, fsynced by all replicas before it is committed.
    pub(crate) fn synced(self, sync: bool) -> Self {
        Self { sync, ..self }
    }
}

/// The extents of pieces that lie one after the other in a chunk.
pub(crate) fn extents_of(
    pieces: &[UnitPiece],
    chunk: u64,
    epoch: u64,
    offset_in_chunk: u64,
) -> impl Iterator<Item = CommitExtent> {
    let mut at = offset_in_chunk;
    pieces.iter().map(move |piece| {
        let offset_in_chunk = at;
        at += piece.length;
        CommitExtent {
            offset_in_file: piece.offset_in_file,
            chunk,
            epoch,
            offset_in_chunk,
            length: piece.length,
            crc32c: piece.crc,
            synced: false,
        }
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkEpoch {
    pub(super) chunk: u64,
    pub(super) epoch: u64,
}
