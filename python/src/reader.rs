//! Reads at offsets. A scattered read fetches only its own bytes; consecutive ones read ahead.

use std::ffi::OsString;

use cairn_client::{Bytes, ReadStream, Result};
use pyo3::buffer::PyBuffer;
use pyo3::types::PyBytes;
use pyo3::{Bound, PyResult, Python, pyclass, pymethods};
use tokio::sync::Mutex;

use crate::buffer;
use crate::error::call;
use crate::runtime::ProcessBound;

/// What one request to a datanode returns at most.
const PIECE_BYTES: usize = 1 << 20;

#[pyclass(frozen, module = "cairnfs._native")]
pub(crate) struct Reader {
    path: OsString,
    #[pyo3(get)]
    inode: u64,
    #[pyo3(get)]
    size: u64,
    state: ProcessBound<Mutex<State>>,
}

impl Reader {
    pub(crate) fn new(path: OsString, file: cairn_client::Reader) -> Self {
        Self {
            path,
            inode: file.inode().0,
            size: file.attributes().size,
            state: ProcessBound::new(Mutex::new(State { file, cursor: None })),
        }
    }

    fn fill(&self, py: Python<'_>, offset: u64, target: &mut [u8]) -> PyResult<usize> {
        let state = self.state.get()?;
        call(py, &self.path, async {
            state.lock().await.read(offset, target).await
        })
    }
}

#[pymethods]
impl Reader {
    fn read_into(&self, py: Python<'_>, offset: u64, mut target: PyBuffer<u8>) -> PyResult<usize> {
        self.fill(py, offset, buffer::writable(&mut target)?)
    }

    fn read<'py>(
        &self,
        py: Python<'py>,
        offset: u64,
        length: usize,
    ) -> PyResult<Bound<'py, PyBytes>> {
        let mut count = 0;
        let bytes = PyBytes::new_with(py, length, |target| {
            count = self.fill(py, offset, target)?;
            Ok(())
        })?;
        Ok(if count == length {
            bytes
        } else {
            PyBytes::new(py, &bytes[..count])
        })
    }

    fn read_line(&self, py: Python<'_>, offset: u64, length_max: usize) -> PyResult<Vec<u8>> {
        let state = self.state.get()?;
        call(py, &self.path, async {
            state.lock().await.read_line(offset, length_max).await
        })
    }
}

struct State {
    file: cairn_client::Reader,
    /// Where the last read ended. It fetches nothing before a read continues there.
    cursor: Option<Cursor>,
}

impl State {
    async fn read(&mut self, offset: u64, target: &mut [u8]) -> Result<usize> {
        if let Some(cursor) = &mut self.cursor
            && cursor.skip_to(offset)
        {
            return cursor.read(target).await;
        }
        self.cursor = Some(Cursor::new(
            self.file.stream(offset.saturating_add(target.len() as u64)),
        ));
        read_range(&self.file, offset, target).await
    }

    async fn read_line(&mut self, offset: u64, length_max: usize) -> Result<Vec<u8>> {
        self.cursor.take_if(|cursor| !cursor.skip_to(offset));
        let cursor = self
            .cursor
            .get_or_insert_with(|| Cursor::new(self.file.stream(offset)));
        let mut line = Vec::new();
        while line.len() < length_max && !line.ends_with(b"\n") && cursor.refill().await? {
            let available = cursor.piece.len().min(length_max - line.len());
            let newline = cursor.piece[..available]
                .iter()
                .position(|&byte| byte == b'\n');
            line.extend_from_slice(
                &cursor
                    .piece
                    .split_to(newline.map_or(available, |at| at + 1)),
            );
        }
        Ok(line)
    }
}

/// Fetches nothing beyond the range, and the pieces of a large one concurrently.
pub(crate) async fn read_range(
    file: &cairn_client::Reader,
    offset: u64,
    target: &mut [u8],
) -> Result<usize> {
    match target.len() {
        0 => Ok(0),
        1..=PIECE_BYTES => file.read_at_into(offset, target).await,
        length => {
            Cursor::new(
                file.stream(offset)
                    .up_to(offset.saturating_add(length as u64)),
            )
            .read(target)
            .await
        }
    }
}

struct Cursor {
    /// The unread bytes just before the stream's offset.
    piece: Bytes,
    stream: ReadStream,
}

impl Cursor {
    fn new(stream: ReadStream) -> Self {
        Self {
            piece: Bytes::new(),
            stream,
        }
    }

    /// Returns false unless `offset` is in the current piece, or at its end.
    fn skip_to(&mut self, offset: u64) -> bool {
        let left = self.stream.offset().checked_sub(offset);
        let Some(skipped) = left.and_then(|left| self.piece.len().checked_sub(left as usize))
        else {
            return false;
        };
        drop(self.piece.split_to(skipped));
        true
    }

    /// Returns false at the end of the file.
    async fn refill(&mut self) -> Result<bool> {
        if self.piece.is_empty() {
            self.piece = self.stream.next().await?.unwrap_or_default();
        }
        Ok(!self.piece.is_empty())
    }

    async fn read(&mut self, target: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while filled < target.len() && self.refill().await? {
            let count = self.piece.len().min(target.len() - filled);
            target[filled..][..count].copy_from_slice(&self.piece.split_to(count));
            filled += count;
            if count == PIECE_BYTES && filled < target.len() {
                // Lets Python see signals even if the next piece is always ready.
                tokio::task::yield_now().await;
            }
        }
        Ok(filled)
    }
}
