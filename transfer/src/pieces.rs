//! The contents of a file in pieces, with its holes: how `put`, `get` and `sync` read and write them.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use bytes::Bytes;
use cairn_client::{ReadStream, Writer};
use cairn_daemon::blocking;
use cairn_protocol::buffer;
use cairn_protocol::limits::BUFFER_BYTES;
use futures::stream::{self, BoxStream, StreamExt};
use rustix::fs::seek;
use rustix::io::Errno;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Files up to this size travel whole.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

/// Pieces of 1 MiB between the local disk and the cluster, for each large file.
pub const PIECES_BETWEEN: usize = 4;

/// Smaller holes between data are written as zeros: each would cost the namenodes an extent.
const HOLE_BYTES_MIN: u64 = 1 << 20;

/// Something of a large file on its way.
pub enum Piece {
    /// Data.
    Bytes(Bytes),
    /// So many zeros that take no space.
    Hole(u64),
}

impl Piece {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Hole(length) => *length,
        }
    }

    pub(crate) async fn write_to(self, writer: &mut Writer) -> cairn_client::Result<()> {
        match self {
            Self::Bytes(bytes) => writer.write_bytes(bytes).await,
            Self::Hole(length) => writer.skip(length).await,
        }
    }
}

/// The next piece of a file in the cluster.
pub(crate) async fn next_piece(stream: &mut ReadStream) -> cairn_client::Result<Option<Piece>> {
    match stream.skip_hole().await? {
        0 => Ok(stream.next().await?.map(Piece::Bytes)),
        length => Ok(Some(Piece::Hole(length))),
    }
}

/// What is read to its end.
pub(crate) enum Source {
    Stream(Box<dyn Read + Send>),
    /// Read from its current position. Its holes are kept.
    File(File),
}

impl Source {
    /// Reads ahead, on a thread that ends when the stream is dropped.
    pub(crate) fn pieces(self) -> BoxStream<'static, anyhow::Result<Piece>> {
        let (sender, receiver) = mpsc::channel(PIECES_BETWEEN);
        let mut thread = JoinSet::new();
        thread.spawn(blocking(move || self.read(&sender)));
        let pieces = stream::try_unfold((receiver, thread), async |(mut receiver, mut thread)| {
            let Some(piece) = receiver.recv().await else {
                thread.join_next().await.transpose()?.transpose()?;
                return Ok(None);
            };
            Ok(Some((piece, (receiver, thread))))
        });
        pieces.fuse().boxed()
    }

    /// Sends everything, or ends early when the receiver is dropped. Blocks.
    fn read(self, sender: &mpsc::Sender<Piece>) -> io::Result<()> {
        match self {
            Self::Stream(mut reader) => read_pieces(&mut reader, sender).map(drop),
            Self::File(file) => read_file(file, sender),
        }
    }
}

fn read_file(mut file: File, sender: &mpsc::Sender<Piece>) -> io::Result<()> {
    let metadata = file.metadata()?;
    // Of a file that has all its blocks nobody is asked about holes: there are file systems that see some in what was just written.
    if metadata.blocks() * 512 >= metadata.len() {
        return read_pieces(&mut file, sender).map(drop);
    }
    let mut offset = file.stream_position()?;
    loop {
        let data = next_data(&file, offset);
        // The end is the one that the file has by now.
        let hole = match &data {
            Some(data) => data.start - offset,
            None => file.metadata()?.len().saturating_sub(offset),
        };
        if hole > 0 && sender.blocking_send(Piece::Hole(hole)).is_err() {
            return Ok(());
        }
        let Some(data) = data else { return Ok(()) };
        file.seek(SeekFrom::Start(data.start))?;
        let mut run = file.by_ref().take(data.end - data.start);
        let read = read_pieces(&mut run, sender)?;
        offset = data.start + read;
        if offset < data.end || sender.is_closed() {
            return Ok(());
        }
    }
}

/// Where a file has data at or after `offset`, small holes included; `None` if there is only a hole. Where nobody knows of holes,
/// all is data.
fn next_data(file: &File, offset: u64) -> Option<Range<u64>> {
    let start = match seek(file, rustix::fs::SeekFrom::Data(offset)) {
        Ok(start) => start,
        Err(Errno::NXIO) => return None,
        Err(_) => return Some(offset..u64::MAX),
    };
    let mut end = start;
    loop {
        let Ok(hole) = seek(file, rustix::fs::SeekFrom::Hole(end)) else {
            return Some(start..u64::MAX);
        };
        end = hole;
        match seek(file, rustix::fs::SeekFrom::Data(end)) {
            Ok(next) if next - end < HOLE_BYTES_MIN => end = next,
            _ => return Some(start..end),
        }
    }
}

/// Reads to the end, in whole buffers; returns the length. Ends early when nobody takes the pieces.
fn read_pieces(reader: &mut dyn Read, sender: &mpsc::Sender<Piece>) -> io::Result<u64> {
    let mut length = 0;
    loop {
        let mut piece = buffer::pool().take(BUFFER_BYTES);
        let mut filled = 0;
        while filled < BUFFER_BYTES {
            match reader.read(&mut piece[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        piece.truncate(filled);
        length += filled as u64;
        // Whoever types would have to end it twice if it were asked for more.
        let is_end = filled < BUFFER_BYTES;
        let is_unwanted = filled > 0 && sender.blocking_send(Piece::Bytes(piece.freeze())).is_err();
        if is_end || is_unwanted {
            return Ok(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{self, Cursor};
    use std::os::unix::fs::{FileExt, MetadataExt};

    use rustix::fs::seek;
    use tokio::sync::mpsc;

    use super::{Piece, Source};

    /// A piece: its length, and its bytes unless it is a hole.
    type Read = (usize, Option<Vec<u8>>);

    /// Everything that a source gives.
    fn read(source: Source) -> Vec<Read> {
        let (sender, mut receiver) = mpsc::channel(64);
        source.read(&sender).unwrap();
        drop(sender);
        let mut pieces = Vec::new();
        while let Some(piece) = receiver.blocking_recv() {
            pieces.push(match piece {
                Piece::Bytes(bytes) => (bytes.len(), Some(bytes.to_vec())),
                Piece::Hole(length) => (length as usize, None),
            });
        }
        pieces
    }

    #[test]
    fn pieces_are_whole_buffers() {
        let content: Vec<u8> = (0..2_500_000_u32).map(|n| n as u8).collect();
        let pieces = read(Source::Stream(Box::new(Cursor::new(content.clone()))));
        let lengths: Vec<usize> = pieces.iter().map(|(length, _)| *length).collect();
        assert_eq!(lengths, [1 << 20, 1 << 20, 402_848]);
        let bytes: Vec<_> = pieces.into_iter().filter_map(|(_, bytes)| bytes).collect();
        assert_eq!(bytes.concat(), content);
    }

    /// A terminal, on which somebody ends the input once.
    struct Typed {
        line: &'static [u8],
        has_ended: bool,
    }

    impl io::Read for Typed {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            assert!(!self.has_ended, "it waits for more to be typed");
            let count = self.line.read(buffer)?;
            self.has_ended = count == 0;
            Ok(count)
        }
    }

    #[test]
    fn who_types_ends_it_once() {
        let typed = Typed {
            line: b"hello\n",
            has_ended: false,
        };
        let pieces = read(Source::Stream(Box::new(typed)));
        assert_eq!(pieces, [(6, Some(b"hello\n".to_vec()))]);
    }

    #[test]
    fn holes_count_as_zeros_and_are_told_where_the_file_system_knows_them() {
        const MIB: u64 = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sparse");
        let file = File::create(&path).unwrap();
        // Two small holes, a large one between data, and one at the end.
        for at in [MIB / 2, MIB, 9 * MIB] {
            file.write_all_at(&[7; 100_000], at).unwrap();
        }
        file.set_len(12 * MIB + 5).unwrap();
        let pieces = read(Source::File(File::open(&path).unwrap()));
        let content = std::fs::read(&path).unwrap();
        let (mut rebuilt, mut held) = (Vec::new(), 0);
        for (length, bytes) in pieces {
            held += bytes.as_ref().map_or(0, Vec::len);
            rebuilt.extend(bytes.unwrap_or_else(|| vec![0; length]));
        }
        assert!(rebuilt == content);
        let is_known = seek(&file, rustix::fs::SeekFrom::Hole(0)) == Ok(0)
            && file.metadata().unwrap().blocks() * 512 < 3 * MIB;
        assert!(!is_known || held < 3 * MIB as usize, "{held} bytes held");
    }
}
