//! Bounds the chunks of an `aws-chunked` body, because `s3s` keeps each whole chunk in memory.
//!
//! ```text
//! SIZE[;chunk-signature=HEX]\r\n DATA\r\n ... 0[;chunk-signature=HEX]\r\n TRAILERS
//! ```
//!
//! Some SDKs send a whole unsigned upload as one chunk, so unsigned chunks are cut into the pieces in
//! which they arrive. A signed chunk cannot be cut, and is refused if it is too large.

use bytes::Bytes;
use s3s::{S3Error, S3Result, s3_error};

const SIGNED_CHUNK_BYTES_MAX: u64 = 16 << 20;
const LINE_BYTES_MAX: usize = 256;
const CRLF: &[u8] = b"\r\n";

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
    is_signed: bool,
    state: State,
    line: Vec<u8>,
}

fn malformed() -> S3Error {
    s3_error!(IncompleteBody, "the body is not valid aws-chunked data")
}

impl Framing {
    pub(super) fn new(is_signed: bool) -> Self {
        Self {
            is_signed,
            state: State::Size,
            line: Vec::new(),
        }
    }

    /// Takes the next bytes of the body, and returns those to pass on.
    pub(super) fn push(&mut self, mut input: Bytes) -> S3Result<Vec<Bytes>> {
        let whole = input.clone();
        let mut cut = Vec::new();
        while !input.is_empty() {
            match self.state {
                State::Trailers => cut.push(std::mem::take(&mut input)),
                State::Data(left) => {
                    let data = input.split_to(left.min(input.len() as u64) as usize);
                    self.state = match left - data.len() as u64 {
                        0 => State::End,
                        left => State::Data(left),
                    };
                    cut.extend([format!("{:x}\r\n", data.len()).into(), data, CRLF.into()]);
                }
                State::Size | State::End => {
                    let newline = input.iter().position(|&byte| byte == b'\n');
                    let piece = input.split_to(newline.map_or(input.len(), |at| at + 1));
                    if self.line.len() + piece.len() > LINE_BYTES_MAX {
                        return Err(malformed());
                    }
                    self.line.extend_from_slice(&piece);
                    if newline.is_some() {
                        self.state = self.after_line()?;
                        self.line.clear();
                    }
                    if matches!(self.state, State::Trailers) {
                        cut.push("0\r\n".into());
                    }
                }
            }
        }
        Ok(if self.is_signed { vec![whole] } else { cut })
    }

    fn after_line(&self) -> S3Result<State> {
        let line = self.line.strip_suffix(CRLF).ok_or_else(malformed)?;
        if matches!(self.state, State::End) {
            return line.is_empty().then_some(State::Size).ok_or_else(malformed);
        }
        let digits = line.split(|&byte| byte == b';').next().unwrap_or_default();
        let digits = str::from_utf8(digits).map_err(|_| malformed())?;
        // `s3s` reads at most eight digits of a size.
        if digits.starts_with('+') || (self.is_signed && digits.len() > 8) {
            return Err(malformed());
        }
        match u64::from_str_radix(digits, 16).map_err(|_| malformed())? {
            0 => Ok(State::Trailers),
            size if self.is_signed && size > SIGNED_CHUNK_BYTES_MAX => Err(s3_error!(
                EntityTooLarge,
                "a signed chunk has at most {SIGNED_CHUNK_BYTES_MAX} bytes"
            )),
            size => Ok(State::Data(size)),
        }
    }

    /// Fails if the body ended before its last chunk, which `s3s` takes for a regular end.
    pub(super) fn finish(&self) -> S3Result<()> {
        match self.state {
            State::Trailers => Ok(()),
            _ => Err(malformed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, prop, proptest};
    use proptest::test_runner::{Config, RngSeed};

    use super::Framing;

    fn run(is_signed: bool, body: &[u8], step: usize) -> Option<Vec<u8>> {
        let mut framing = Framing::new(is_signed);
        let mut output = Vec::new();
        for piece in body.chunks(step) {
            output.extend(framing.push(Bytes::copy_from_slice(piece)).ok()?.concat());
        }
        framing.finish().ok().map(|()| output)
    }

    fn frame<'a>(chunks: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
        let framed =
            chunks.map(|it| [format!("{:x}\r\n", it.len()).as_bytes(), it, b"\r\n"].concat());
        [
            framed.collect::<Vec<_>>().concat(),
            b"0\r\na:b\r\n\r\n".to_vec(),
        ]
        .concat()
    }

    #[test]
    fn broken_and_oversized_chunks_are_refused() {
        for body in [
            "",
            "1\r\na\r\n",
            "1\r\nab\r\n0\r\n",
            "x\r\n",
            "+0\r\n",
            "0\n",
            "000000000\r\n",
        ] {
            assert_eq!(run(true, body.as_bytes(), 3), None, "{body:?}");
        }
        assert!(Framing::new(true).push("1000001\r\n".into()).is_err());
        assert!(Framing::new(false).push("140000000\r\n".into()).is_ok());
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(35), ..Config::default() })]

        #[test]
        fn the_content_and_the_trailers_stay(
            content in prop::collection::vec(any::<u8>(), 0..200), chunk in 1..80usize, step in 1..90usize,
        ) {
            let body = frame(content.chunks(chunk));
            assert_eq!(run(true, &body, step).as_ref(), Some(&body));
            let cut = run(false, &body, step).unwrap();
            assert_eq!(run(false, &cut, 1), Some(frame(content.chunks(1))));
        }

        #[test]
        fn a_body_without_its_last_chunk_is_refused(body in "[1-9a-f;\r\n]{0,40}", step in 1..9usize) {
            assert_eq!(run(false, body.as_bytes(), step), None);
        }
    }
}
