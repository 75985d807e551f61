//! The guard that WebHDFS, the API and S3 share: a header that changes the meaning of a request is
//! honoured or refused, and never ignored.

use axum::http::{HeaderMap, Method};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};

/// Headers that no operation honours in a request that changes something, and what to use instead.
const REFUSED_IN_WRITES: [(&str, &str); 9] = [
    ("range", PARTIAL),
    ("x-update-range", PARTIAL),
    ("upload-offset", PARTIAL),
    ("content-digest", "send Content-MD5"),
    ("repr-digest", "send Content-MD5"),
    ("digest", "send Content-MD5"),
    ("idempotency-key", "If-Match makes a retry safe"),
    ("if", "send If-Match"),
    ("x-http-method-override", "send the method itself"),
];

const PARTIAL: &str = "resume an upload with APPEND, or with a multipart upload in S3";

/// What an operation honours.
#[derive(Clone, Copy, Default)]
pub(crate) struct Honoured {
    /// `If-Match` and `If-None-Match`.
    pub(crate) entity_tags: bool,
    /// `If-Unmodified-Since`.
    pub(crate) dates: bool,
    /// `Content-Encoding`, which S3 stores with the object.
    pub(crate) content_encoding: bool,
}

/// Returns why the request must be refused.
pub(crate) fn check(
    method: &Method,
    headers: &HeaderMap,
    honoured: Honoured,
) -> Result<(), String> {
    let has = |name: &str| headers.contains_key(name);
    let refuse = |name: &str, advice: &str| {
        Err(format!(
            "the header {name} is not supported in this request: {advice}"
        ))
    };
    let unconditional = "this operation has no conditions";
    if has("if-match") && !honoured.entity_tags {
        return refuse("if-match", unconditional);
    } else if has("if-unmodified-since") && !has("if-match") && !honoured.dates {
        return refuse("if-unmodified-since", "send If-Match");
    } else if method.is_safe() {
        return Ok(());
    }
    let has_other = |name: &str, harmless: &str| {
        let is_harmless = |it: &[u8]| it.is_empty() || it.eq_ignore_ascii_case(harmless.as_bytes());
        headers
            .get_all(name)
            .iter()
            .any(|it| !is_harmless(it.as_bytes()))
    };
    if has("if-none-match") && !honoured.entity_tags {
        refuse("if-none-match", unconditional)
    } else if has("content-range") && !(method == Method::PUT && is_whole_range(headers)) {
        refuse("content-range", PARTIAL)
    } else if has_other("content-encoding", "identity") && !honoured.content_encoding {
        refuse(
            "content-encoding",
            "without it, the body is stored as it is",
        )
    } else if has_other("transfer-encoding", "chunked") {
        refuse("transfer-encoding", "only chunked is decoded")
    } else {
        let found = REFUSED_IN_WRITES.iter().find(|(name, _)| has(name));
        found.map_or(Ok(()), |(name, advice)| refuse(name, advice))
    }
}

/// `curl -C - -T FILE` sends all of the file as a range.
fn is_whole_range(headers: &HeaderMap) -> bool {
    let length = headers
        .get("content-length")
        .and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    let whole = length.and_then(|it| Some(format!("bytes 0-{}/{it}", it.checked_sub(1)?)));
    whole.is_some_and(|whole| {
        headers
            .get_all("content-range")
            .iter()
            .all(|it| *it == whole)
    })
}

/// Verifies a body against its `Content-MD5`.
pub(crate) struct BodyDigest {
    expected: [u8; 16],
    received: Md5,
}

impl BodyDigest {
    /// `None` if the header is absent.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Self>, String> {
        let Some(value) = headers.get("content-md5") else {
            return Ok(None);
        };
        let decoded = STANDARD
            .decode(value)
            .ok()
            .and_then(|it| it.try_into().ok());
        let expected = decoded.ok_or("Content-MD5 must be the 16 bytes of the digest in Base64")?;
        let received = Md5::new();
        Ok(Some(Self { expected, received }))
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.received.update(bytes);
    }

    pub(crate) fn verify(self) -> Result<(), String> {
        let received: [u8; 16] = self.received.finalize().into();
        match received == self.expected {
            true => Ok(()),
            false => Err(format!(
                "the body does not match its Content-MD5: it has {}",
                STANDARD.encode(received)
            )),
        }
    }
}
