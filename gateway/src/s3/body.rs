//! The decoded body of a request. Its bytes are verified only once its end has been read, so
//! nothing may be published before that.

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use s3s::{S3Result, s3_error};
use sha2::{Digest, Sha256};

use super::checksum::hex;
use super::drain::Incoming;
use super::error::custom;
use super::form::multipart::FormFile;
use super::framing::Framing;
use super::guard::text;
use super::signature::{PAYLOAD_HEADER, Signer, UNSIGNED_PAYLOAD};

enum Encoding {
    Unsigned,
    /// With the SHA-256 that the request claims.
    Hashed(Sha256, String),
    Chunked(Box<Framing>),
}

enum Source {
    Body(Incoming),
    Form(Box<FormFile>),
}

pub(super) struct Payload {
    source: Source,
    encoding: Encoding,
    /// Received and not yet decoded.
    input: Bytes,
    /// As announced, after decoding. For the file of a form, an upper bound.
    pub(super) length: Option<u64>,
}

impl Payload {
    pub(super) fn new(
        incoming: Incoming,
        headers: &HeaderMap,
        signer: Option<Signer>,
    ) -> S3Result<Self> {
        let chunked = |signer| Encoding::Chunked(Box::new(Framing::new(signer)));
        let encoding = match text(headers, PAYLOAD_HEADER) {
            "" | UNSIGNED_PAYLOAD => Encoding::Unsigned,
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => chunked(None),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
                if signer.is_some() =>
            {
                chunked(signer)
            }
            digest if digest.len() == 64 => {
                Encoding::Hashed(Sha256::new(), digest.to_ascii_lowercase())
            }
            _ => {
                return Err(s3_error!(
                    InvalidArgument,
                    "{PAYLOAD_HEADER} is not a SHA-256, {UNSIGNED_PAYLOAD} or a known STREAMING mode"
                ));
            }
        };
        let length = match encoding {
            Encoding::Chunked(_) => "x-amz-decoded-content-length",
            _ => "content-length",
        };
        Ok(Self {
            source: Source::Body(incoming),
            encoding,
            input: Bytes::new(),
            length: text(headers, length).parse().ok(),
        })
    }

    pub(super) fn of_form(file: FormFile, form_length: Option<u64>) -> Self {
        Self {
            length: form_length.map(|length| length.min(*file.sizes.end())),
            source: Source::Form(Box::new(file)),
            encoding: Encoding::Unsigned,
            input: Bytes::new(),
        }
    }

    pub(super) fn may_be_shorter(&self) -> bool {
        matches!(self.source, Source::Form(_))
    }

    /// Whether the request came without a body. Ask before the first read.
    pub(super) fn is_absent(&self) -> bool {
        matches!(&self.source, Source::Body(incoming) if incoming.has_ended())
    }

    /// The next bytes, which may be none; `None` at the verified end.
    pub(super) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        if self.input.is_empty() {
            let received = match &mut self.source {
                Source::Body(incoming) => incoming.next().await?,
                Source::Form(file) => file.next().await?,
            };
            match received {
                Some(bytes) => self.input = bytes,
                None => return self.finish().map(|()| None),
            }
        }
        match &mut self.encoding {
            Encoding::Unsigned => {}
            Encoding::Hashed(hasher, _) => hasher.update(&self.input),
            Encoding::Chunked(framing) => return framing.decode(&mut self.input).map(Some),
        }
        Ok(Some(std::mem::take(&mut self.input)))
    }

    fn finish(&mut self) -> S3Result<()> {
        match &mut self.encoding {
            Encoding::Hashed(hasher, claimed) if hex(&hasher.clone().finalize()) != *claimed => {
                let message = format!("{PAYLOAD_HEADER} is not the SHA-256 of the data");
                Err(custom(
                    "XAmzContentSHA256Mismatch",
                    StatusCode::BAD_REQUEST,
                    message,
                ))
            }
            Encoding::Chunked(framing) => framing.finish(),
            _ => Ok(()),
        }
    }

    /// Complete after the end.
    pub(super) fn trailers(&self) -> Option<&HeaderMap> {
        match &self.encoding {
            Encoding::Chunked(framing) => Some(&framing.trailers),
            _ => None,
        }
    }
}
