//! The packets of a block.
//!
//! ```text
//! length: u32         4 + the bytes of the checksums and the data
//! header length: u16
//! PacketHeader
//! checksums           a big-endian u32 for each `bytes_per_checksum` of the data
//! data
//! ```

use std::io;

use bytes::{Buf, Bytes};
use cairn_protocol::checksum::crc32c;
use prost::Message;

use crate::hadoop::checksum::BYTES_PER_CRC;
use crate::hadoop::crc::CrcType;
use crate::hdfs::connection::malformed;
use crate::hdfs::messages::common::{CHECKSUM_CRC32, CHECKSUM_CRC32C, CHECKSUM_NONE};
use crate::hdfs::messages::transfer::{Checksum, PacketHeader};

pub(super) struct Packet {
    pub(super) header: PacketHeader,
    checksums: Bytes,
    pub(super) data: Bytes,
}

pub(super) fn framing(bytes: &[u8]) -> io::Result<Option<usize>> {
    let Some(&[a, b, c, d, e, f]) = bytes.first_chunk() else {
        return Ok(None);
    };
    match u32::from_be_bytes([a, b, c, d]) as usize {
        0..4 => Err(malformed("a packet is shorter than its length field")),
        length => Ok(Some(length + 2 + usize::from(u16::from_be_bytes([e, f])))),
    }
}

impl Packet {
    /// `frame` is as long as [`framing`] says.
    pub(super) fn decode(mut frame: Bytes) -> io::Result<Self> {
        frame.advance(4);
        let header_bytes = frame.get_u16().into();
        let header = PacketHeader::decode(frame.split_to(header_bytes)).map_err(malformed)?;
        let data_bytes = usize::try_from(header.length)
            .ok()
            .filter(|length| *length <= frame.len());
        let data_bytes =
            data_bytes.ok_or_else(|| malformed("a packet is shorter than its data"))?;
        let checksums = frame.split_to(frame.len() - data_bytes);
        Ok(Self {
            header,
            checksums,
            data: frame,
        })
    }

    /// Whether the data has the checksums that it came with.
    pub(super) fn is_intact(&self, checksum: &Checksum) -> bool {
        let Some(crc) = crc_type(checksum) else {
            return checksum.kind == CHECKSUM_NONE;
        };
        let pieces = self
            .data
            .chunks(checksum.bytes_per_checksum.max(1) as usize);
        pieces.len() * 4 == self.checksums.len()
            && pieces
                .zip(self.checksums.chunks(4))
                .all(|(piece, expected)| crc.of(piece).to_be_bytes() == expected)
    }
}

pub(super) fn crc_type(checksum: &Checksum) -> Option<CrcType> {
    match checksum.kind {
        CHECKSUM_CRC32 => Some(CrcType::Crc32),
        CHECKSUM_CRC32C => Some(CrcType::Crc32c),
        _ => None,
    }
}

/// Appends all that precedes `data` in its packet. A packet without data is the last.
pub(super) fn encode_prefix(out: &mut Vec<u8>, sequence: i64, offset_in_block: u64, data: &[u8]) {
    let header = PacketHeader {
        offset_in_block: offset_in_block.cast_signed(),
        sequence,
        is_last: data.is_empty(),
        length: data.len() as i32,
        sync: None,
    };
    let pieces = data.chunks(BYTES_PER_CRC);
    out.extend(((4 + pieces.len() * 4 + data.len()) as u32).to_be_bytes());
    out.extend((header.encoded_len() as u16).to_be_bytes());
    out.extend(header.encode_to_vec());
    out.extend(pieces.flat_map(|piece| crc32c(piece).to_be_bytes()));
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, proptest};

    use super::{CHECKSUM_CRC32C, Checksum, Packet, encode_prefix, framing};

    const CRC32C: Checksum = Checksum {
        kind: CHECKSUM_CRC32C,
        bytes_per_checksum: 512,
    };

    proptest! {
        #[test]
        fn a_packet_is_read_as_written_and_damage_never_changes_its_data(data in vec(any::<u8>(), 0..2000), place in any::<usize>(), flip in 1..=255_u8) {
            let mut bytes = Vec::new();
            encode_prefix(&mut bytes, 7, 1024, &data);
            bytes.extend(&data);
            assert_eq!(framing(&bytes).unwrap(), Some(bytes.len()));
            let packet = Packet::decode(bytes.clone().into()).unwrap();
            assert!(packet.is_intact(&CRC32C));
            assert_eq!((packet.header.sequence, packet.header.offset_in_block, &packet.data[..]), (7, 1024, &data[..]));

            let place = place % bytes.len();
            bytes[place] ^= flip;
            if let Ok(Some(length)) = framing(&bytes)
                && let Some(frame) = bytes.get(..length)
                && let Ok(packet) = Packet::decode(frame.to_vec().into())
                && packet.is_intact(&CRC32C)
            {
                assert_eq!(packet.data, data);
            }
        }
    }
}
