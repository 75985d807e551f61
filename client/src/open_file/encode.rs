//! Turns a unit of dirty ranges into one packet.

use bytes::BytesMut;
use cairn_protocol::checksum::combine;

use super::overlay::Taken;
use crate::write::packet::Packet;
use crate::write::unit::UnitPiece;

/// A packet, and the ranges of the file that it holds.
pub(super) struct EncodedUnit {
    pub(super) unit: u64,
    pub(super) pieces: Vec<UnitPiece>,
    pub(super) packet: Packet,
}

/// Computes checksums, and joins the runs in one buffer.
pub(super) fn encode(taken: &Taken) -> EncodedUnit {
    let mut packet = Packet::default();
    let mut pieces = Vec::with_capacity(taken.runs.len());
    let mut joined = BytesMut::new();
    for run in &taken.runs {
        let bytes = match run.parts.as_slice() {
            [only] => only.clone(),
            parts => parts.concat().into(),
        };
        let part = Packet::new(bytes);
        pieces.push(UnitPiece {
            offset_in_file: run.offset_in_file,
            length: part.len(),
            crc: part.crc,
        });
        if pieces.len() == 1 {
            packet = part;
            continue;
        }
        if joined.is_empty() {
            joined.reserve(taken.length);
            joined.extend_from_slice(&packet.bytes);
        }
        joined.extend_from_slice(&part.bytes);
        packet.crc = combine(packet.crc, part.crc, part.len());
        packet.block_lengths.extend(part.block_lengths);
        packet.block_crcs.extend(part.block_crcs);
    }
    if !joined.is_empty() {
        packet.bytes = joined.freeze();
    }
    EncodedUnit {
        unit: taken.unit,
        pieces,
        packet,
    }
}
