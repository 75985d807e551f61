//! Writes a file. After a call that fails or is interrupted, every later call fails, so a file with
//! missing bytes is never published. Dropping the writer discards a new file.

use std::ffi::OsString;
use std::mem;
use std::sync::Arc;

use cairn_client::{Error, ErrorCode, Failure, FileSystem, Result, Subject};
use pyo3::buffer::PyBuffer;
use pyo3::{PyResult, Python, pyclass, pymethods};
use tokio::sync::Mutex;

use crate::buffer;
use crate::error::call;
use crate::runtime::ProcessBound;

#[pyclass(frozen, module = "cairnfs._native")]
pub(crate) struct Writer {
    path: OsString,
    /// The size of the file when it was opened.
    #[pyo3(get)]
    start: u64,
    /// A call takes the file out, and puts it back only if it succeeds.
    file: ProcessBound<Mutex<Result<cairn_client::Writer>>>,
    /// Keeps the session open.
    _fs: ProcessBound<Arc<FileSystem>>,
}

impl Writer {
    pub(crate) fn new(
        path: OsString,
        file: cairn_client::Writer,
        fs: Arc<FileSystem>,
        start: u64,
    ) -> Self {
        Self {
            path,
            start,
            file: ProcessBound::new(Mutex::new(Ok(file))),
            _fs: ProcessBound::new(fs),
        }
    }

    fn step<F>(
        &self,
        py: Python<'_>,
        step: impl FnOnce(cairn_client::Writer) -> F + Send,
    ) -> PyResult<()>
    where
        F: Future<Output = Result<cairn_client::Writer>> + Send,
    {
        let slot = self.file.get()?;
        call(py, &self.path, async {
            let mut slot = slot.lock().await;
            *slot = match take(&mut slot) {
                Ok(file) => step(file).await,
                failed => failed,
            };
            slot.as_ref().map(drop).map_err(Error::clone)
        })
    }
}

#[pymethods]
impl Writer {
    fn write(&self, py: Python<'_>, source: PyBuffer<u8>) -> PyResult<()> {
        let bytes = buffer::readable(&source)?;
        self.step(py, |mut file| async move {
            file.write(bytes).await.map(|()| file)
        })
    }

    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        self.step(
            py,
            |mut file| async move { file.flush().await.map(|()| file) },
        )
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let slot = self.file.get()?;
        call(py, &self.path, async {
            take(&mut *slot.lock().await)?.close().await.map(drop)
        })
    }
}

fn take(slot: &mut Result<cairn_client::Writer>) -> Result<cairn_client::Writer> {
    let failure = Failure::new(
        ErrorCode::ConnectionLost,
        "an earlier write was interrupted",
    );
    mem::replace(
        slot,
        Err(Error::Refused {
            subject: Subject::Cluster,
            failure,
        }),
    )
}
