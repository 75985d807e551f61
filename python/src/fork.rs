//! Keeps a forked child from inheriting a held lock of libc or of a dependency.

use std::hint::black_box;
use std::path::Path;

use cairn_client::Attributes;
use cairn_client::protocol::checksum::crc32c;
use cairn_client::protocol::net::lookup_gate;
use pyo3::types::PyAnyMethods;
use pyo3::{IntoPyObject, PyResult, Python, pyfunction};

use crate::info::Info;
use crate::settings::Settings;

/// Initializes the lazy statics that calls can reach. Call it during the import.
///
/// A thread initializes each of them under a lock and without the GIL, so another thread can fork
/// meanwhile. That holds for every `intern!` and `PyOnceLock`, also inside a derived conversion.
/// To list them, run `objdump -tC` on a debug build and look in `.data` and `.bss`.
pub(crate) fn initialize_statics(py: Python<'_>) -> PyResult<()> {
    // The features of the CPU.
    black_box(crc32c(&[0; 1024]));
    // The keys of the dictionary.
    Info::new(Vec::new(), &Attributes::default()).into_pyobject(py)?;
    // The class `pathlib.Path`.
    Path::new("/").into_pyobject(py)?;
    // The parts of the error for an argument of the wrong type.
    drop(py.get_type::<Settings>().call1((0, 0, 0, 0, 0, 0)));
    Ok(())
}

#[pyfunction]
pub(crate) fn pause_lookups() {
    lookup_gate::pause();
}

#[pyfunction]
pub(crate) fn resume_lookups() {
    lookup_gate::resume();
}
