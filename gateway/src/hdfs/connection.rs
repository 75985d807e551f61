//! Reads frames and writes replies. A peer can make the gateway hold only bounded memory.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cairn_protocol::fair::{FairPool, Permit};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connection_user;

/// The largest frame: HDFS's largest packet, with its checksums and header.
pub(super) const FRAME_BYTES_MAX: usize = 17 << 20;

/// Frames up to this size need no share of the gateway's budget. A usual packet has 64 KiB.
const SMALL_FRAME_BYTES: usize = 128 << 10;

/// How long a peer may take to read a reply, as in HDFS.
const SEND_TIMEOUT: Duration = Duration::from_secs(480);

/// How long a peer may take to send the rest of a large frame, while others wait for its memory.
const LARGE_FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a refused peer may take to close its side.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the length of the frame that the bytes begin with, as soon as they show it.
pub(super) type Framing = fn(&[u8]) -> io::Result<Option<usize>>;

/// One frame, with its share of the memory budget.
pub(super) struct Frame {
    pub(super) bytes: Bytes,
    _permit: Option<Permit>,
}

/// A stream of bytes.
pub(super) trait Source {
    /// Appends up to `limit` bytes to a buffer that has room for them. Returns their number, which
    /// is 0 at the end of the stream. Cancel-safe.
    async fn append_to(&mut self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize>;
}

impl<R: AsyncRead + Unpin> Source for R {
    async fn append_to(&mut self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize> {
        self.read_buf(&mut buffer.limit(limit)).await
    }
}

/// The receiving half of a connection.
pub(super) struct Input<R> {
    stream: R,
    buffer: BytesMut,
    /// One permit for each byte of large frames, shared by all connections.
    budget: FairPool,
    /// For the large frame that is being received, with its deadline.
    permit: Option<(Permit, Instant)>,
}

impl<R: Source> Input<R> {
    pub(super) fn new(stream: R, budget: FairPool) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
            budget,
            permit: None,
        }
    }

    pub(super) fn with_budget(self, budget: FairPool) -> Self {
        Self { budget, ..self }
    }

    /// Like [`Source::append_to`], for the bytes after the last frame.
    pub(super) async fn append_unframed(
        &mut self,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> io::Result<usize> {
        if self.buffer.is_empty() {
            return self.stream.append_to(buffer, limit).await;
        }
        let count = self.buffer.len().min(limit);
        buffer.extend_from_slice(&self.buffer.split_to(count));
        Ok(count)
    }

    /// Discards input until the peer closes, for a moment at most. Closing with unread input resets
    /// the connection, which can discard a refusal that is on its way.
    pub(super) async fn linger(mut self) {
        let mut buffer = BytesMut::with_capacity(4096);
        let discarding = async {
            while let Ok(1..) = self.stream.append_to(&mut buffer, 4096).await {
                buffer.clear();
            }
        };
        let _ = timeout(LINGER_TIMEOUT, discarding).await;
    }

    /// The next frame; `None` if the peer closed the connection between frames. Cancel-safe.
    pub(super) async fn next(&mut self, framing: Framing) -> io::Result<Option<Frame>> {
        loop {
            let length = framing(&self.buffer)?;
            if let Some(length) = length {
                if length > FRAME_BYTES_MAX {
                    return Err(malformed(format!(
                        "a frame of {length} bytes, at most {FRAME_BYTES_MAX} are allowed"
                    )));
                }
                if length <= self.buffer.len() {
                    return Ok(Some(self.take(length)));
                }
                if length > SMALL_FRAME_BYTES && self.permit.is_none() {
                    let permit = self.budget.acquire(connection_user::uid(), length as u64);
                    self.permit = Some((permit.await, Instant::now() + LARGE_FRAME_TIMEOUT));
                }
            }
            // The spare room takes the header of the next frame, which saves a system call.
            let wanted = length.unwrap_or(0).saturating_sub(self.buffer.len()) + 4096;
            self.buffer.reserve(wanted);
            let read = self.stream.append_to(&mut self.buffer, wanted);
            let count = match &self.permit {
                Some((_, deadline)) => timeout_at(*deadline, read).await??,
                None => read.await?,
            };
            match count {
                0 if self.buffer.is_empty() => return Ok(None),
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                _ => {}
            }
        }
    }

    fn take(&mut self, length: usize) -> Frame {
        let bytes = self.buffer.split_to(length).freeze();
        let permit = self.permit.take().map(|(permit, _)| permit);
        if permit.is_some() {
            // The large allocation must go with the frame and its permit.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Frame {
            bytes,
            _permit: permit,
        }
    }
}

/// Writes all of `bytes`, unless the peer stops reading.
pub(super) async fn send(
    output: &mut (impl AsyncWrite + Unpin),
    mut bytes: impl Buf,
) -> io::Result<()> {
    timeout(SEND_TIMEOUT, output.write_all_buf(&mut bytes)).await?
}

/// The length of a message that is preceded by its length as a varint, with that prefix.
pub(super) fn delimited(bytes: &[u8]) -> io::Result<Option<usize>> {
    let mut length = 0;
    for (index, byte) in bytes.iter().enumerate() {
        if index == 4 {
            return Err(malformed("a message of more than 256 MiB"));
        }
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some(index + 1 + length));
        }
    }
    Ok(None)
}

/// The same for a length that is a big-endian `u32`.
pub(super) fn length_prefixed(bytes: &[u8]) -> Option<usize> {
    Some(4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize)
}

/// Decodes a message that is preceded by its length, and advances past it.
pub(super) fn decode<M: prost::Message + Default>(bytes: &mut Bytes) -> io::Result<M> {
    M::decode_length_delimited(bytes).map_err(malformed)
}

pub(super) fn malformed(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

#[cfg(test)]
mod tests {
    use cairn_protocol::fair::FairPool;
    use proptest::prelude::{any, proptest};

    use super::{FRAME_BYTES_MAX, Input, delimited};

    #[tokio::test]
    async fn an_oversized_frame_is_refused_before_it_is_read() {
        let mut input = Input::new(
            &[0xff, 0xff, 0xff, 0x7f][..],
            FairPool::new(FRAME_BYTES_MAX as u64),
        );
        let error = input.next(delimited).await.err().unwrap();
        assert!(error.to_string().contains("at most"), "{error}");
        assert!(input.buffer.capacity() < 1 << 16);
    }

    #[tokio::test]
    async fn a_large_frame_holds_its_share_of_the_budget() {
        let mut bytes = Vec::new();
        prost::encode_length_delimiter(1 << 20, &mut bytes).unwrap();
        bytes.resize(bytes.len() + (1 << 20) + 1, 0);
        let budget = FairPool::new(2 << 20);
        let mut input = Input::new(bytes.as_slice(), budget.clone());
        let frame = input.next(delimited).await.unwrap().unwrap();
        assert_eq!(budget.available(), (2 << 20) - frame.bytes.len() as u64);
        drop(frame);
        assert_eq!(budget.available(), 2 << 20);
        assert_eq!(input.next(delimited).await.unwrap().unwrap().bytes.len(), 1);
        assert!(input.next(delimited).await.unwrap().is_none());
    }

    proptest! {
        #[test]
        fn a_length_is_read_as_prost_writes_it(length in 0..1_usize << 28, rest in any::<Vec<u8>>()) {
            let mut bytes = Vec::new();
            prost::encode_length_delimiter(length, &mut bytes).unwrap();
            let prefix = bytes.len();
            assert_eq!(delimited(&bytes[..prefix - 1]).unwrap(), None);
            bytes.extend(rest);
            assert_eq!(delimited(&bytes).unwrap(), Some(prefix + length));
        }
    }
}
