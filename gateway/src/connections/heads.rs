//! Heads of requests that are too large, too late or not HTTP: each is refused in a sentence.
//!
//! What hyper cannot parse it answers itself, without a body, and there is no hook for that. So what it writes while no request is
//! being answered is held back ([`Answers`]), and the connection ends with our answer instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// URL and header lines of a request together.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Header lines of a request.
const HEADERS_MAX: usize = 100;

/// Refuses requests whose head was read, and is too large.
pub(crate) async fn bounded_head(request: Request, next: Next) -> Response {
    let lines = request.headers().iter();
    let bytes: usize = lines
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    let target = request.uri().path_and_query();
    let target = target.map_or(0, |target| target.as_str().len());
    if request.headers().len() > HEADERS_MAX || bytes + target > HEAD_BYTES_MAX {
        return too_large().into_response();
    }
    next.run(request).await
}

fn too_large() -> (StatusCode, String) {
    let text = format!(
        "the request headers are too large: send at most {HEADERS_MAX} header lines, and {HEAD_BYTES_MAX} bytes with the URL\n"
    );
    (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, text)
}

/// What to say when a connection ends with `error` between two answers, and `unread` has come of the next request.
pub(super) fn last_words(
    error: &hyper::Error,
    unread: &[u8],
    idle: Duration,
) -> Option<(StatusCode, String)> {
    if error.is_parse_too_large() {
        Some(too_large())
    } else if error.is_parse() {
        Some((
            StatusCode::BAD_REQUEST,
            format!("this port speaks HTTP/1.1: {error}\n"),
        ))
    } else if error.is_timeout() && !unread.trim_ascii().is_empty() {
        // Who has begun no request would take this for the answer to the next one.
        let text = format!(
            "the request headers were not complete within {idle:?} (gateway.idle_timeout)\n"
        );
        Some((StatusCode::REQUEST_TIMEOUT, text))
    } else {
        None
    }
}

/// Whether all requests of a connection have been answered to the last byte. Used by the connection's task alone.
#[derive(Clone, Default)]
pub(super) struct Answers(Arc<Counts>);

#[derive(Default)]
struct Counts {
    /// Answers that hyper has not taken to their end.
    open: AtomicUsize,
    /// Bytes of an answer may be to come, or in hyper's buffer.
    unsent: AtomicBool,
}

/// Lives as long as an answer and its body.
pub(super) struct OpenAnswer(Arc<Counts>);

impl Answers {
    pub(super) fn begin(&self) -> OpenAnswer {
        self.0.open.fetch_add(1, Relaxed);
        self.0.unsent.store(true, Relaxed);
        OpenAnswer(Arc::clone(&self.0))
    }

    /// Hyper has written all that it had.
    pub(super) fn flushed(&self) {
        self.0.unsent.store(self.0.open.load(Relaxed) > 0, Relaxed);
    }

    pub(super) fn are_sent(&self) -> bool {
        !self.0.unsent.load(Relaxed)
    }

    /// True of a refusal that hyper has made up; never of a file that looks like one.
    pub(super) fn is_wordless_refusal(&self, bytes: &[u8]) -> bool {
        self.are_sent() && bytes.starts_with(b"HTTP/1.")
    }
}

impl Drop for OpenAnswer {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Relaxed);
    }
}
