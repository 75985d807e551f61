//! Decodes an `aws-chunked` body and verifies its signatures, without keeping a chunk in memory.
//!
//! ```text
//! SIZE[;chunk-signature=HEX]\r\n DATA\r\n ... 0[;chunk-signature=HEX]\r\n TRAILERS
//! ```

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use s3s::{S3Error, S3Result, s3_error};
use sha2::{Digest, Sha256};

use super::signature::Signer;

/// Of the line that starts a chunk, and of all trailers together.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// In the line that starts a chunk.
    Size,
    /// So many bytes of a chunk are left.
    Data(u64),
    /// In the line break after a chunk.
    End,
    Trailers,
}

pub(super) struct Framing {
    /// `None` if the chunks are unsigned.
    signer: Option<Signer>,
    state: State,
    text: Vec<u8>,
    /// The hash and the claimed signature of the current chunk.
    hasher: Sha256,
    claimed: String,
    pub(super) trailers: HeaderMap,
}

fn malformed() -> S3Error {
    s3_error!(IncompleteBody, "the body is not valid aws-chunked data")
}

impl Framing {
    pub(super) fn new(signer: Option<Signer>) -> Self {
        Self {
            signer,
            state: State::Size,
            text: Vec::new(),
            hasher: Sha256::new(),
            claimed: String::new(),
            trailers: HeaderMap::new(),
        }
    }

    /// Consumes the start of `input`, and returns the content in it, if any.
    pub(super) fn decode(&mut self, input: &mut Bytes) -> S3Result<Bytes> {
        if let State::Data(left) = self.state {
            let data = input.split_to(left.min(input.len() as u64) as usize);
            if self.signer.is_some() {
                self.hasher.update(&data);
            }
            self.state = match left - data.len() as u64 {
                0 => State::End,
                left => State::Data(left),
            };
            return Ok(data);
        }
        let newline = input.iter().position(|&byte| byte == b'\n');
        let piece = input.split_to(newline.map_or(input.len(), |at| at + 1));
        if self.text.len() + piece.len() > TEXT_BYTES_MAX {
            return Err(malformed());
        }
        self.text.extend_from_slice(&piece);
        if newline.is_some() && self.state != State::Trailers {
            self.state = self.after_line()?;
            self.text.clear();
            if let (Some(signer), State::Size | State::Trailers) = (&mut self.signer, self.state) {
                signer.check_chunk(&self.hasher.finalize_reset(), &self.claimed)?;
            }
        }
        Ok(Bytes::new())
    }

    fn after_line(&mut self) -> S3Result<State> {
        let line = str::from_utf8(&self.text).map_err(|_| malformed())?;
        let line = line.strip_suffix("\r\n").ok_or_else(malformed)?;
        if self.state == State::End {
            return line.is_empty().then_some(State::Size).ok_or_else(malformed);
        }
        let (digits, extension) = line.split_once(';').unwrap_or((line, ""));
        let claimed = extension.strip_prefix("chunk-signature=");
        claimed.unwrap_or_default().clone_into(&mut self.claimed);
        match u64::from_str_radix(digits, 16)
            .ok()
            .filter(|_| !digits.starts_with('+'))
        {
            None => Err(malformed()),
            Some(0) => Ok(State::Trailers),
            Some(size) => Ok(State::Data(size)),
        }
    }

    /// Call this at the end of the body. Reads and verifies the trailers.
    pub(super) fn finish(&mut self) -> S3Result<()> {
        if self.state != State::Trailers {
            return Err(malformed());
        }
        let text = str::from_utf8(&self.text).map_err(|_| malformed())?;
        let (mut canonical, mut claimed) = (Vec::new(), "");
        for line in text.lines().filter(|line| !line.is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(malformed)?;
            let name = HeaderName::try_from(name).map_err(|_| malformed())?;
            let value = value.trim();
            if name == "x-amz-trailer-signature" {
                claimed = value;
                continue;
            }
            canonical.push(format!("{name}:{value}\n"));
            let value = HeaderValue::try_from(value).map_err(|_| malformed())?;
            self.trailers.append(name, value);
        }
        canonical.sort();
        match &mut self.signer {
            Some(signer) if !canonical.is_empty() => {
                signer.check_trailers(&canonical.concat(), claimed)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, prop, proptest};

    use super::Framing;

    /// The content, and the number of trailers.
    fn decode(body: &[u8], step: usize) -> Option<(Vec<u8>, usize)> {
        let (mut framing, mut content) = (Framing::new(None), Vec::new());
        for mut piece in body.chunks(step).map(Bytes::copy_from_slice) {
            while !piece.is_empty() {
                content.extend(framing.decode(&mut piece).ok()?);
            }
        }
        framing.finish().ok()?;
        Some((content, framing.trailers.len()))
    }

    #[test]
    fn broken_chunks_are_refused() {
        let endless = format!("0\r\n{}", "a:b\r\n".repeat(1000));
        for body in [
            "",
            "1\r\na\r\n",
            "1\r\nab\r\n0\r\n",
            "x\r\n",
            "+0\r\n",
            "0\n",
            "0\r\na\r\n",
            &endless,
        ] {
            assert_eq!(decode(body.as_bytes(), 3), None, "{body:?}");
        }
    }

    proptest! {
        #[test]
        fn the_content_and_the_trailers_come_back(
            content in prop::collection::vec(any::<u8>(), 0..200), chunk in 1..80usize, step in 1..90usize,
        ) {
            let frame = |it: &[u8]| [format!("{:x}\r\n", it.len()).as_bytes(), it, b"\r\n"].concat();
            let body: Vec<u8> = content.chunks(chunk).flat_map(frame).chain(*b"0\r\na:b\n\r\n\r\n").collect();
            assert_eq!(decode(&body, step), Some((content, 1)));
        }

        #[test]
        fn a_body_without_its_last_chunk_is_refused(body in "[1-9a-f;\r\n]{0,40}", step in 1..9usize) {
            assert_eq!(decode(body.as_bytes(), step), None);
        }
    }
}
