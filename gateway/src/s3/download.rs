//! The body of a GET. It is read in large pieces while memory is spare, and otherwise in small ones.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use cairn_client::Reader;
use futures::{StreamExt, stream};
use s3s::S3Result;
use s3s::dto::StreamingBlob;

use super::budget::{Budget, FREE_BYTES, Share};
use super::call::Call;
use super::error::{changed, translate_racing};

const LARGE_BYTES: u64 = 1 << 20;
const SMALL_BYTES: u64 = FREE_BYTES;
const PIECES_AHEAD: usize = 2;

/// The small pieces that are being read, and those in the connection's buffer.
const RESERVED_BYTES: u64 = 4 * SMALL_BYTES;

/// Reads the first piece at once, so that an unreadable object gets an error and not a cut body.
pub(super) async fn download(
    call: &Call,
    reader: &Reader,
    range: Range<u64>,
) -> S3Result<StreamingBlob> {
    let length = range.end - range.start;
    let share = call.budget.reserve(length.min(RESERVED_BYTES)).await?;
    let source = reader.clone();
    let reads = plan(call.budget.clone(), range)
        .map(move |(range, share)| read(source.clone(), range, share));
    let mut pieces = stream::iter(reads).buffered(PIECES_AHEAD).boxed();
    let first = pieces.next().await.transpose()?.unwrap_or_default();
    let hold = || {
        call.claims
            .hold(call.shared.tasks(), &call.fs, &reader.attributes())
    };
    // A claim is a mutation, which an anonymous reader cannot make.
    let claim = ((first.len() as u64) < length && call.public.is_none()).then(hold);
    let shared = Arc::clone(&call.shared);
    let all = stream::iter([Ok(first)])
        .chain(pieces)
        .inspect(move |piece| {
            let _held = (&claim, &share);
            match piece {
                Ok(piece) => {
                    shared.metrics().s3.sent.inc_by(piece.len() as u64);
                }
                Err(error) => tracing::warn!(error = error.message(), "S3 download aborted"),
            }
        });
    // `s3s` wants a stream that is `Sync`.
    let mut all = Mutex::new(all.boxed());
    Ok(StreamingBlob::wrap(stream::poll_fn(move |context| {
        let all = all.get_mut().unwrap_or_else(PoisonError::into_inner);
        all.poll_next_unpin(context)
    })))
}

/// Chooses the size of each piece when it is needed. A large one comes with its own share.
fn plan(budget: Budget, mut left: Range<u64>) -> impl Iterator<Item = (Range<u64>, Option<Share>)> {
    std::iter::from_fn(move || {
        let start = left.start;
        let wanted = (left.end - start).min(LARGE_BYTES - start % LARGE_BYTES);
        let share = (wanted > SMALL_BYTES)
            .then(|| budget.spare(LARGE_BYTES))
            .flatten();
        left.start += match share {
            Some(_) => wanted,
            None => wanted.min(SMALL_BYTES),
        };
        (wanted > 0).then_some((start..left.start, share))
    })
}

async fn read(reader: Reader, range: Range<u64>, share: Option<Share>) -> S3Result<Bytes> {
    let piece = reader.stream(range.start).up_to(range.end).next().await;
    let piece = piece.map_err(translate_racing)?.unwrap_or_default();
    if piece.len() as u64 != range.end - range.start {
        return Err(changed());
    }
    Ok(match share {
        Some(share) => share.attach(piece),
        // The piece may be a slice of a much larger buffer.
        None => Bytes::copy_from_slice(&piece),
    })
}
