//! A file from some offset on, read ahead: several ranges are on their way while the first is used.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::ahead::{ReadAhead, ReadAheadLimits, counted};
use super::reader::Reader;
use super::replica::READ_BYTES;
use crate::cancel::unless_given_up;
use crate::context::Core;
use crate::error::{Error, Result};

/// The most blocks that a stream has without the client's budget.
const KEPT_MAX: u64 = 8;
/// Further blocks expire when the caller has paused for this long.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// The bytes of a file in order. Memory is bounded by the read-ahead of [`crate::ClusterConfig`].
///
/// ```no_run
/// # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
/// let mut bytes = 0;
/// let mut stream = fs.open("/large").await?.stream(0);
/// while let Some(piece) = stream.next().await? {
///     bytes += piece.len();
/// }
/// println!("{bytes} bytes");
/// # Ok(())
/// # }
/// ```
pub struct ReadStream {
    reader: Reader,
    core: Arc<Core>,
    ahead: ReadAhead<Result<Bytes>>,
    kept: u64,
    /// Where the caller is.
    offset: u64,
    /// First byte that is not wanted.
    end: u64,
}

impl ReadStream {
    pub(crate) fn new(reader: Reader, core: Arc<Core>, offset: u64) -> Self {
        let most = core.config.read_ahead_bytes as u64 / READ_BYTES;
        // Many streams together must not dwarf a small budget.
        let share = core.config.read_ahead_bytes_max as u64 / READ_BYTES / 8;
        let kept = share.clamp(1, KEPT_MAX).min(most);
        let limits = ReadAheadLimits {
            kept,
            most,
            idle: IDLE_MAX,
            timeout: core.config.timeouts.read,
        };
        Self {
            reader,
            core,
            ahead: ReadAhead::new(limits, true),
            kept,
            offset,
            end: u64::MAX,
        }
    }

    /// The same, ending before the byte at `end` if the file is longer: nothing beyond is read ahead.
    #[must_use]
    pub fn up_to(mut self, end: u64) -> Self {
        self.ahead.clear();
        self.end = end;
        self
    }

    /// Where in the file the next piece begins.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Steps over a hole, as far as it is whole MiBs or goes to the end of the file, and tells how many bytes that were: 0 where there
    /// is data. [`ReadStream::next`] would give them as zeros. Cancel-safe.
    pub async fn skip_hole(&mut self) -> Result<u64> {
        let begin = self.offset;
        if begin >= self.reader.attributes().size {
            return Ok(0);
        }
        let end = match self.reader.next_data(begin).await? {
            // Where a request begins, so that what was asked for beyond the hole still follows.
            Some(data) => data - data % READ_BYTES,
            None => self.reader.attributes().size,
        };
        self.offset = end.min(self.end).max(begin);
        Ok(self.offset - begin)
    }

    /// The next bytes, at most 1 MiB; `None` at the end of the file, which is asked for again with each call. After an error
    /// the same bytes are tried again. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let start = self.offset;
        if start >= self.end {
            return Ok(None);
        }
        let is_requested = self.ahead.block(start).is_some();
        let size = match is_requested {
            true => self.reader.attributes().size,
            false => self.reader.size_at(start).await?,
        };
        let left = start..size.min(self.end).max(start);
        // At multiples of 1 MiB requests coincide with packets and with the datanodes' own buffers.
        let length = (left.end - start).min(READ_BYTES - start % READ_BYTES);
        let mut result = None;
        if is_requested || start + length < left.end {
            let (reader, core, kept) = (&self.reader, &self.core, self.kept);
            let next = self.ahead.next(left, |range, position| {
                let permit = match position < kept {
                    true => None,
                    false => Some(core.memory.try_read_ahead(true)?),
                };
                let read = read_all(reader.clone(), range.start, range.end - range.start);
                Some(async move { Ok(counted(read.await?, permit)) })
            });
            let began = Instant::now();
            let next = unless_given_up(next).await;
            // An error that is reported at once may date from an outage that has ended.
            let is_current = began.elapsed() >= core.config.timeouts.read;
            let next = next.map_err(|_| Error::given_up(reader.subject()))?;
            result = next.filter(|it| it.is_ok() || is_current);
        }
        let result = match result {
            Some(result) => result,
            None => read_all(self.reader.clone(), start, length).await,
        };
        let count = result.as_ref().map_or(0, |bytes| bytes.len() as u64);
        if count == 0 || !(start + count).is_multiple_of(READ_BYTES) {
            // The file has ended or has a gap here, so the other blocks may not follow.
            self.ahead.clear();
        }
        self.offset += count;
        result.map(|bytes| Some(bytes).filter(|it| !it.is_empty()))
    }
}

/// All of a range, or less only where the file has become shorter or has a gap.
async fn read_all(reader: Reader, start: u64, length: u64) -> Result<Bytes> {
    let first = reader.read_piece(start, length, true).await?;
    if first.len() as u64 == length || first.is_empty() {
        return Ok(first);
    }
    let mut all = Vec::with_capacity(length as usize);
    all.extend_from_slice(&first);
    while (all.len() as u64) < length {
        let left = length - all.len() as u64;
        let piece = match reader
            .read_piece(start + all.len() as u64, left, true)
            .await
        {
            // The next read begins at the gap, and reports it.
            Err(Error::DataLost { .. }) => break,
            piece => piece?,
        };
        if piece.is_empty() {
            all.truncate(reader.attributes().size.saturating_sub(start) as usize);
            break;
        }
        all.extend_from_slice(&piece);
    }
    Ok(all.into())
}
