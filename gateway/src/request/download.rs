//! Reads a download ahead in large pieces while memory is spare, and otherwise in small ones.
//!
//! The window is the client's. Pieces beyond the minimum expire, so a stalled client keeps only that.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{Error, ReadAheadLimits, Reader, Timeouts};
use futures::future::{TryFutureExt, try_join_all};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::budget::{Budget, FREE_BYTES};

const LARGE_BYTES: u64 = 1 << 20;
const SMALL_BYTES: u64 = FREE_BYTES;

/// The bounds of a window, in pieces.
const WINDOW_MIN: u64 = 2;
const WINDOW_MAX: u64 = 128;

/// How long a piece beyond [`WINDOW_MIN`] is kept while the client takes nothing.
const UNUSED_MAX: Duration = Duration::from_secs(1);

/// The small pieces that are being read, and those in the connection's buffer.
pub(crate) const RESERVED_BYTES: u64 = 4 * SMALL_BYTES;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error("the file became shorter")]
    Shorter,
}

/// The caller holds [`RESERVED_BYTES`] while it uses the stream.
pub(crate) fn pieces(
    budget: Budget,
    reader: Reader,
    range: Range<u64>,
) -> BoxStream<'static, Result<Bytes, ReadError>> {
    let state = (ReadAhead::new(budget), reader, range);
    let steps = stream::try_unfold(state, |(mut ahead, reader, mut left)| async move {
        let fetch = |range| read(reader.clone(), range);
        let mut pieces = Vec::from_iter(ahead.next(&left, fetch).await?);
        if pieces.is_empty() {
            let small = split(left.clone(), SMALL_BYTES).take(WINDOW_MIN as usize);
            for piece in try_join_all(small.map(fetch)).await? {
                // The piece may be a slice of a much larger buffer.
                pieces.push(Bytes::copy_from_slice(&piece));
            }
        }
        let length: usize = pieces.iter().map(Bytes::len).sum();
        left.start += length as u64;
        let step = (stream::iter(pieces).map(Ok), (ahead, reader, left));
        Ok::<_, ReadError>((length > 0).then_some(step))
    });
    steps.try_flatten().boxed()
}

/// Cuts a range at the multiples of `size`.
fn split(mut left: Range<u64>, size: u64) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let start = left.start;
        left.start = left.end.min(start - start % size + size);
        (start < left.end).then_some(start..left.start)
    })
}

/// Reads all of a range that crosses no multiple of 1 MiB.
pub(crate) async fn read(reader: Reader, range: Range<u64>) -> Result<Bytes, ReadError> {
    let piece = reader.stream(range.start).up_to(range.end).next().await?;
    let whole = piece.filter(|it| it.len() as u64 == range.end - range.start);
    whole.ok_or(ReadError::Shorter)
}

/// The large pieces of one download that are requested and not yet taken.
pub(crate) struct ReadAhead {
    budget: Budget,
    window: cairn_client::ReadAhead<Result<Bytes, ReadError>>,
}

impl ReadAhead {
    pub(crate) fn new(budget: Budget) -> Self {
        let limits = ReadAheadLimits {
            kept: WINDOW_MIN,
            most: WINDOW_MAX,
            idle: UNUSED_MAX,
            timeout: Timeouts::default().read,
        };
        let window = cairn_client::ReadAhead::new(limits, true);
        Self { budget, window }
    }

    /// The first piece of `left`, which must begin where the last piece ended. After `None`, the
    /// caller reads a small piece itself. No call may follow an error.
    pub(crate) async fn next<F>(
        &mut self,
        left: &Range<u64>,
        fetch: impl Fn(Range<u64>) -> F,
    ) -> Result<Option<Bytes>, ReadError>
    where
        F: Future<Output = Result<Bytes, ReadError>> + Send + 'static,
    {
        let budget = &self.budget;
        let next = self.window.next(left.clone(), |range, position| {
            let is_extra = position >= WINDOW_MIN;
            if left.end - left.start <= SMALL_BYTES || (is_extra && !budget.allows_growth()) {
                return None;
            }
            let share = budget.spare(LARGE_BYTES)?;
            Some(fetch(range).map_ok(|piece| share.attach(piece)))
        });
        next.await.transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::{Budget, LARGE_BYTES as MIB, ReadAhead, UNUSED_MAX};

    const NEAR: Duration = Duration::from_millis(5);

    struct Download(ReadAhead, Range<u64>);

    impl Download {
        fn new(budget: &Budget) -> Self {
            Self(ReadAhead::new(budget.clone()), 100..1 << 40)
        }

        /// Checks the order of `count` pieces, and returns how many were not read ahead.
        async fn take(&mut self, count: usize, latency: Duration) -> usize {
            let (Self(ahead, left), mut misses) = (self, 0);
            let fetch = move |range: Range<u64>| async move {
                sleep(latency).await;
                Ok(format!("{range:?}").into())
            };
            for _ in 0..count {
                let expected = left.start..(left.start + 1).next_multiple_of(MIB);
                if let Some(piece) = ahead.next(left, fetch).await.unwrap() {
                    assert_eq!(piece, format!("{expected:?}"));
                    left.start = expected.end;
                } else {
                    (left.start, misses) = (left.start + 512, misses + 1);
                }
            }
            misses
        }
    }

    fn spare_pieces(budget: &Budget) -> usize {
        Vec::from_iter(std::iter::from_fn(|| budget.spare(MIB))).len()
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_grows_and_a_stalled_download_returns_it() {
        let budget = Budget::new(192 * MIB);
        let (all, mut download) = (spare_pieces(&budget), Download::new(&budget));
        assert_eq!(download.take(400, NEAR).await, 0);
        assert_eq!(all - spare_pieces(&budget), 48);
        sleep(2 * UNUSED_MAX).await;
        assert_eq!(spare_pieces(&budget), all);
        assert_eq!(download.take(400, NEAR).await, 0);
        drop(download);
        sleep(NEAR).await;
        assert_eq!(spare_pieces(&budget), all);
    }

    #[tokio::test(start_paused = true)]
    async fn growth_leaves_spare_memory_for_the_same_user_and_for_others() {
        let budget = Budget::new(64 * MIB);
        let mut download = Download::new(&budget);
        download.take(400, NEAR).await;
        assert_eq!(spare_pieces(&budget), 8);
        assert_eq!(spare_pieces(&budget.for_user(1)), 12);
    }
}
