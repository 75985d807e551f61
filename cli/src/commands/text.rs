//! `dfs text`: what `cat` does, for people: compressed files are unpacked.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::Args;
use flate2::write::MultiGzDecoder;

use super::cat::write;
use crate::operands::expand;
use crate::output::escape;
use crate::session::Session;

/// Write files to standard output, decompressing gzip files and leaving others unchanged.
#[derive(Debug, Args)]
pub(crate) struct Text {
    /// Files to print.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

/// How files begin that are no text, and what is to be done with them.
const FOREIGN: [(&[u8], &str); 4] = [
    (
        b"BZh91AY&SY",
        "it is compressed with bzip2: `dfs cat FILE | bunzip2` unpacks it",
    ),
    (
        b"\x28\xB5\x2F\xFD",
        "it is compressed with Zstandard: `dfs cat FILE | unzstd` unpacks it",
    ),
    (
        b"SEQ\x06",
        "it is a SequenceFile of Hadoop, which is not supported: `dfs cat` writes it as it is",
    ),
    (
        b"Obj\x01",
        "it is an Avro file, which is not supported: `dfs cat` writes it as it is",
    ),
];

/// Compressed bytes.
const UNPACKED_AT_ONCE: usize = 16 << 10;

const GZIP: &[u8] = b"\x1F\x8B";

/// Standard output, behind what unpacks.
enum Way {
    Plain,
    Unpacked(Box<MultiGzDecoder<Vec<u8>>>),
}

impl Way {
    /// By the first bytes of a file.
    fn of(start: &[u8]) -> Result<Self, &'static str> {
        if let Some((_, why)) = FOREIGN.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(why);
        }
        Ok(match start.starts_with(GZIP) {
            true => Self::Unpacked(Box::new(MultiGzDecoder::new(Vec::new()))),
            false => Self::Plain,
        })
    }
}

impl Text {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        for path in expand(session, &self.paths).await {
            copy(session, &path).await?;
        }
        Ok(())
    }
}

/// Writes one file. What cannot be read is reported; a standard output that takes no more ends the command.
async fn copy(session: &mut Session, path: &[u8]) -> io::Result<()> {
    let opened = session.fs.open(path).await;
    let Some(reader) = session.check(opened) else {
        return Ok(());
    };
    let mut stream = reader.stream(0);
    let mut way = None;
    while let Some(piece) = session.check(stream.next().await) {
        let Some(piece) = piece else {
            if let Some(Way::Unpacked(mut unpacked)) = way {
                let whole = unpacked.try_finish();
                write(session, unpacked.get_ref())?;
                session.check(whole.map_err(|error| about(path, &error)));
            }
            return Ok(());
        };
        let way = match &mut way {
            Some(way) => way,
            None => match Way::of(&piece) {
                Ok(found) => way.insert(found),
                Err(why) => {
                    session.report(about(path, &why));
                    return Ok(());
                }
            },
        };
        let Way::Unpacked(unpacked) = way else {
            write(session, &piece)?;
            continue;
        };
        // Each byte may be a thousand.
        for piece in piece.chunks(UNPACKED_AT_ONCE) {
            let taken = unpacked.write_all(piece);
            write(session, unpacked.get_ref())?;
            unpacked.get_mut().clear();
            let taken = taken.map_err(|error| about(path, &error));
            if session.check(taken).is_none() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn about(path: &[u8], why: &dyn std::fmt::Display) -> String {
    format!("{}: {why}", escape(path))
}
