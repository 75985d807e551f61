//! The fields and the file of a `multipart/form-data` body.
//!
//! `multer` buffers all the input that it can get, so it is given more only when it cannot go on.

use std::ops::RangeInclusive;
use std::pin::pin;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{FutureExt, TryStreamExt};
use multer::{Field, Multipart};
use s3s::{S3Error, S3Result, s3_error};

use crate::s3::metadata::Pairs;

/// Of all that comes before the file's content.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// From RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;

type Body = BoxStream<'static, S3Result<Bytes>>;

fn malformed(cause: impl std::fmt::Display) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the form is not valid: {cause}")
}

/// Hands the body to the parser, one piece at a time.
struct Feed {
    body: Body,
    /// Received and not yet handed over.
    surplus: Bytes,
    parser: mpsc::Sender<Result<Bytes, !>>,
    /// How many more bytes the parser may get.
    allowance: usize,
}

impl Feed {
    async fn run<T>(&mut self, step: impl Future<Output = multer::Result<T>>) -> S3Result<T> {
        let mut step = pin!(step);
        loop {
            if let Some(result) = step.as_mut().now_or_never() {
                return result.map_err(malformed);
            }
            if self.allowance == 0 {
                return Err(s3_error!(
                    MaxPostPreDataLengthExceededError,
                    "a form has at most {HEAD_BYTES_MAX} bytes before its file"
                ));
            }
            if self.surplus.is_empty() {
                self.surplus = self
                    .body
                    .try_next()
                    .await?
                    .ok_or_else(|| malformed("it ends early"))?;
            }
            let piece = self
                .surplus
                .split_to(self.surplus.len().min(self.allowance));
            self.allowance -= piece.len();
            self.parser.try_send(Ok(piece)).map_err(malformed)?;
        }
    }
}

pub(in crate::s3) struct FormFile {
    feed: Feed,
    form: Multipart<'static>,
    /// `None` after its end.
    content: Option<Field<'static>>,
    size: u64,
    pub(in crate::s3) name: String,
    /// Reading fails if the size is outside this range.
    pub(in crate::s3) sizes: RangeInclusive<u64>,
}

/// Returns the fields before the file, with names in lower case. Later ones are ignored, as on Amazon.
pub(in crate::s3) async fn open(content_type: &str, body: Body) -> S3Result<(Pairs, FormFile)> {
    let boundary = multer::parse_boundary(content_type).map_err(malformed)?;
    if boundary.len() > BOUNDARY_BYTES_MAX {
        return Err(malformed("its boundary is too long"));
    }
    let (parser, input) = mpsc::channel(1);
    let mut feed = Feed {
        body,
        surplus: Bytes::new(),
        parser,
        allowance: HEAD_BYTES_MAX,
    };
    let (mut form, mut pairs) = (Multipart::new(input, boundary), Pairs::new());
    while let Some(field) = feed.run(form.next_field()).await? {
        let name = field.name().unwrap_or_default().to_ascii_lowercase();
        if name == "file" {
            feed.allowance = usize::MAX;
            let name = field.file_name().unwrap_or_default().to_owned();
            let file = FormFile {
                feed,
                form,
                content: Some(field),
                size: 0,
                name,
                sizes: 0..=u64::MAX,
            };
            return Ok((pairs, file));
        }
        let value = String::from_utf8(feed.run(field.bytes()).await?.into());
        if pairs.insert(name, value.map_err(malformed)?).is_some() {
            return Err(malformed("a field is repeated"));
        }
    }
    Err(s3_error!(InvalidArgument, "the form needs the field file"))
}

impl FormFile {
    /// The next bytes, which may be none; `None` at the verified end.
    pub(in crate::s3) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        let Some(content) = &mut self.content else {
            return Ok(None);
        };
        let (min, max) = (*self.sizes.start(), *self.sizes.end());
        if let Some(piece) = self.feed.run(content.chunk()).await? {
            self.size += piece.len() as u64;
            if self.size > max {
                return Err(s3_error!(
                    EntityTooLarge,
                    "the policy allows at most {max} bytes"
                ));
            }
            return Ok(Some(piece));
        }
        // The file is complete only if a whole boundary follows, and not just the start of one.
        (self.content, self.feed.allowance) = (None, HEAD_BYTES_MAX);
        self.feed.run(self.form.next_field()).await?;
        if self.size < min {
            return Err(s3_error!(
                EntityTooSmall,
                "the policy requires at least {min} bytes"
            ));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::{FutureExt, StreamExt, stream};
    use proptest::prelude::proptest;
    use s3s::S3Result;

    use super::open;

    const TYPE: &str = "multipart/form-data; boundary=bc";

    async fn read(body: &str, step: usize) -> S3Result<(String, Vec<u8>)> {
        let pieces: Vec<_> = body
            .as_bytes()
            .chunks(step)
            .map(Bytes::copy_from_slice)
            .collect();
        let (pairs, mut file) = open(TYPE, stream::iter(pieces).map(Ok).boxed()).await?;
        let mut content = Vec::new();
        while let Some(piece) = file.next().await? {
            content.extend(piece);
        }
        Ok((pairs["key"].clone(), content))
    }

    #[tokio::test]
    async fn an_endless_preamble_is_refused() {
        let endless = stream::repeat(Bytes::from(vec![b'x'; 1000])).map(Ok);
        let refused = open(TYPE, endless.boxed()).await.err().unwrap();
        assert_eq!(refused.code().as_str(), "MaxPostPreDataLengthExceededError");
    }

    proptest! {
        #[test]
        fn a_file_arrives_whole_or_not_at_all(text in "(\r|\n|-|x|\r\n--b){0,12}", step in 1..40usize, cut in 1..40usize) {
            let part = |name| format!("--bc\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{text}\r\n");
            let body = format!("{}{}--bc--", part("Key"), part("file"));
            let outcome = |body: &str| read(body, step).now_or_never().unwrap().ok();
            assert_eq!(outcome(&body), Some((text.clone(), text.clone().into_bytes())));
            assert_eq!(outcome(&body[..body.len() - cut]), None);
        }
    }
}
