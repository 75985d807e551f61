//! The body of a request on its way to `s3s`: bounded in time, with bounded chunks, and verified if
//! `s3s` is its only reader.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::http::HeaderMap;
use bytes::Bytes;
use futures::{StreamExt, stream};
use s3s::{S3Result, s3_error};
use tokio::time::timeout;

use super::checksum::Verifier;
use super::framing::Framing;
use super::front::Exchange;
use super::guard::{Query, text};

/// How a body is signed, by its `x-amz-content-sha256`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Plain,
    SignedChunks,
    UnsignedChunks,
}

impl Encoding {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        match text(headers, "x-amz-content-sha256") {
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Self::UnsignedChunks,
            other if other.starts_with("STREAMING-") => Self::SignedChunks,
            _ => Self::Plain,
        }
    }
}

struct Source {
    body: BodyDataStream,
    patience: Duration,
    framing: Option<Framing>,
    verifier: Option<Verifier>,
    ready: VecDeque<Bytes>,
}

impl Source {
    async fn next(&mut self) -> S3Result<Option<Bytes>> {
        while self.ready.is_empty() {
            let next = timeout(self.patience, self.body.next()).await;
            let next = next.map_err(|_| s3_error!(RequestTimeout, "the body stalled"))?;
            let broken = |error| s3_error!(IncompleteBody, "the body broke off: {error}");
            let Some(bytes) = next.transpose().map_err(broken)? else {
                self.framing.as_ref().map(Framing::finish).transpose()?;
                self.verifier.take().map(|it| it.finish(None)).transpose()?;
                return Ok(None);
            };
            if let Some(verifier) = &mut self.verifier {
                verifier.update(&bytes);
            }
            match &mut self.framing {
                Some(framing) => self.ready.extend(framing.push(bytes)?),
                None => return Ok(Some(bytes)),
            }
        }
        Ok(self.ready.pop_front())
    }
}

/// `s3s` hides the cause of a body's failure, so it is noted in `exchange`.
pub(super) fn guarded(
    body: Body,
    (headers, query): (&HeaderMap, &Query),
    patience: Duration,
    exchange: Exchange,
) -> S3Result<s3s::Body> {
    if body.is_end_stream() {
        return Ok(s3s::Body::empty());
    }
    let encoding = Encoding::of(headers);
    let is_xml = query.get("delete").or(query.get("tagging")).is_some();
    let source = Source {
        body: body.into_data_stream(),
        patience,
        framing: (encoding != Encoding::Plain)
            .then(|| Framing::new(encoding == Encoding::SignedChunks)),
        verifier: is_xml.then(|| Verifier::new(headers, None)).transpose()?,
        ready: VecDeque::new(),
    };
    let pieces = stream::try_unfold((source, exchange), |(mut source, exchange)| async move {
        match source.next().await {
            Ok(piece) => Ok(piece.map(|piece| (piece, (source, exchange)))),
            Err(error) => {
                exchange.with(|facts| facts.body_error = Some(error));
                Err(io::Error::from(io::ErrorKind::InvalidData))
            }
        }
    });
    let body = Body::from_stream(pieces.fuse());
    Ok(s3s::Body::http_body_unsync(body))
}
