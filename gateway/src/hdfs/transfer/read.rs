//! `READ_BLOCK` and `BLOCK_CHECKSUM`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_client::Reader;
use cairn_protocol::ids::InodeId;
use tokio::time::Instant;

use super::packet::encode_prefix;
use super::{Connection, Failure};
use crate::connection_user;
use crate::hadoop::checksum::{BYTES_PER_CRC, Sums};
use crate::hadoop::crc::CrcType;
use crate::hadoop::{Exception, Refusal, User};
use crate::hdfs::block_token::{self, Mode, OpenBlock};
use crate::hdfs::messages::common::{CHECKSUM_CRC32, CHECKSUM_CRC32C};
use crate::hdfs::messages::transfer::{
    BlockChecksum, BlockReply, Checksum, ChecksumReply, ReadBlock, ReadChecksum,
};
use crate::request::Rejection;
use crate::request::download::{ReadAhead, ReadError, read};

/// What is read before read-ahead starts, because Java asks for the rest of the block and hangs up
/// at the next seek.
const PIECE_BYTES: usize = 128 << 10;

/// The first piece after a seek. Java verifies a whole packet before it returns a byte of it.
const SEEK_PIECE_BYTES: usize = 16 << 10;

/// The most data in one packet.
const PACKET_BYTES: usize = 512 << 10;

/// How long an open file is reused, and so how late a change of its permissions or a revocation may apply.
const READER_KEPT: Duration = Duration::from_secs(5);

const READERS_MAX: usize = 1024;

/// `BlockChecksumTypeProto.COMPOSITE_CRC`.
const COMPOSITE_CRC: i32 = 2;

/// By the user's name, the user's token and the inode.
type OpenFiles = BTreeMap<(String, Vec<u8>, InodeId), (Instant, Reader)>;

/// Recently opened files by user, so that positional reads need no namenode.
#[derive(Default)]
pub(crate) struct Readers {
    files: Mutex<OpenFiles>,
}

impl Readers {
    fn lock(&self) -> MutexGuard<'_, OpenFiles> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A reader that knows the file at least as of `version`.
    async fn open(&self, user: &User, inode: InodeId, version: u64) -> Result<Reader, Refusal> {
        let key = (user.name.clone(), user.caller.token.clone(), inode);
        if let Some((opened, reader)) = self.lock().get(&key)
            && opened.elapsed() < READER_KEPT
            && reader.attributes().version >= version
        {
            return Ok(reader.clone());
        }
        let reader = user
            .fs
            .open(inode)
            .await
            .map_err(|error| user.fail(error))?;
        let mut readers = self.lock();
        if readers.len() >= READERS_MAX {
            readers.clear();
        }
        readers.insert(key, (Instant::now(), reader.clone()));
        Ok(reader)
    }
}

/// A range of a file in pieces. All but the last are multiples of 512 bytes.
struct Pieces<'a> {
    user: &'a User,
    reader: Reader,
    left: Range<u64>,
    /// The length of the next piece that is not read ahead. It doubles up to [`PIECE_BYTES`].
    piece_bytes: usize,
    ahead: Option<ReadAhead>,
}

impl Pieces<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, Refusal> {
        if self.left.is_empty() {
            return Ok(None);
        }
        let piece = self.read().await.map_err(|error| match error {
            ReadError::Cluster(error) => self.user.fail(error),
            ReadError::Shorter => {
                Refusal::new(Exception::Io, "the file has become shorter than the block")
            }
        })?;
        self.left.start += piece.len() as u64;
        Ok(Some(piece))
    }

    async fn read(&mut self) -> Result<Bytes, ReadError> {
        let (Range { start, end }, budget) = (self.left.clone(), self.user.budget());
        let fetch = |range| read(self.reader.clone(), range);
        if let Some(ahead) = &mut self.ahead
            && let Some(piece) = ahead.next(&self.left, fetch).await?
        {
            return Ok(piece);
        }
        // Clients leave streams open and unread, so only the read itself holds a share.
        let length = (end - start).min(self.piece_bytes as u64);
        let _share = budget.reserve(4 * length).await;
        // Large pieces end at whole MiBs, which would split the checksums of a block at an odd offset.
        self.ahead = (self.piece_bytes == PIECE_BYTES
            && start.is_multiple_of(BYTES_PER_CRC as u64))
        .then(|| ReadAhead::new(budget));
        self.piece_bytes = PIECE_BYTES.min(2 * self.piece_bytes);
        let piece = self.reader.read_at(start, length as usize).await?;
        // The copy frees a larger buffer.
        let whole = (piece.len() as u64 == length).then(|| Bytes::copy_from_slice(&piece));
        whole.ok_or(ReadError::Shorter)
    }
}

impl Connection {
    pub(super) async fn read_block(&mut self, request: ReadBlock) -> Result<(), Failure> {
        let OpenBlock {
            user, block, grant, ..
        } = block_token::open(&self.shared, &request.header.base, Mode::Read).await?;
        connection_user::claim(user.caller.uid).map_err(|it| Refusal::from(Rejection::from(it)))?;
        if request.offset > block.length {
            return Err(Refusal::new(
                Exception::Io,
                format!(
                    "offset {} is beyond the block's {} bytes",
                    request.offset, block.length
                ),
            )
            .into());
        }
        // As in HDFS, the range is widened to whole checksums.
        let mut offset = request.offset - request.offset % BYTES_PER_CRC as u64;
        let end = request
            .offset
            .saturating_add(request.length)
            .min(block.length);
        let end = end.next_multiple_of(BYTES_PER_CRC as u64).min(block.length);
        let reader = self
            .shared
            .readers()
            .open(&user, block.inode, grant.version)
            .await?;
        let mut pieces = Pieces {
            user: &user,
            reader,
            left: block.offset + offset..block.offset + end,
            piece_bytes: match offset > 0
                && end == block.length
                && end - offset > PIECE_BYTES as u64
            {
                true => SEEK_PIECE_BYTES,
                false => PIECE_BYTES,
            },
            ahead: None,
        };
        let mut next = pieces.next().await?;
        let checksum = Checksum {
            kind: CHECKSUM_CRC32C,
            bytes_per_checksum: BYTES_PER_CRC as u32,
        };
        let mut prefix = self.encode_reply(BlockReply {
            read: Some(ReadChecksum { checksum, offset }),
            ..BlockReply::default()
        });
        let mut sequence = 0;
        while let Some(piece) = next {
            for data in piece.chunks(PACKET_BYTES) {
                encode_prefix(&mut prefix, sequence, offset, data);
                (sequence, offset) = (sequence + 1, offset + data.len() as u64);
                // A short read takes one write, with its reply and its last packet.
                let mut last = Vec::new();
                if offset == end {
                    encode_prefix(&mut last, sequence, offset, &[]);
                }
                self.output
                    .send(prefix.as_slice().chain(data).chain(last.as_slice()))
                    .await?;
                prefix.clear();
            }
            self.shared.metrics().hdfs.sent.inc_by(piece.len() as u64);
            next = pieces.next().await?;
        }
        if sequence == 0 {
            encode_prefix(&mut prefix, sequence, offset, &[]);
            self.output.send(prefix.as_slice()).await?;
        }
        Ok(())
    }

    pub(super) async fn block_checksum(&mut self, request: BlockChecksum) -> Result<(), Failure> {
        let OpenBlock {
            user, block, grant, ..
        } = block_token::open(&self.shared, &request.header, Mode::Read).await?;
        connection_user::claim(user.caller.uid).map_err(|it| Refusal::from(Rejection::from(it)))?;
        let is_composite = request
            .options
            .as_ref()
            .is_some_and(|options| options.kind == Some(COMPOSITE_CRC));
        let reader = self
            .shared
            .readers()
            .open(&user, block.inode, grant.version)
            .await?;
        let mut pieces = Pieces {
            user: &user,
            reader,
            left: block.offset..block.end(),
            piece_bytes: PIECE_BYTES,
            ahead: None,
        };
        let format = user.crc_format(block.inode).await?;
        let (mut crc, mut sums) = (format.kind.digest(), Sums::new(u64::MAX, format));
        while let Some(piece) = pieces.next().await? {
            if is_composite {
                crc.update(&piece)
            } else {
                sums.add(&piece)
            }
        }
        let checksum = ChecksumReply {
            bytes_per_crc: format.bytes_per_crc as u32,
            crcs_per_block: block.length.div_ceil(format.bytes_per_crc as u64),
            checksum: if is_composite {
                (crc.finalize() as u32).to_be_bytes().to_vec()
            } else {
                sums.finish_block()
            },
            crc_type: Some(match format.kind {
                CrcType::Crc32 => CHECKSUM_CRC32,
                CrcType::Crc32c => CHECKSUM_CRC32C,
            }),
            options: request.options,
        };
        Ok(self
            .reply(BlockReply {
                checksum: Some(checksum),
                ..BlockReply::default()
            })
            .await?)
    }
}
