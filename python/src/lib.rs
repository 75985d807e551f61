//! `cairnfs._native`: blocking calls into the client library, private to the package `cairnfs`.
//!
//! | module | job |
//! |---|---|
//! | `client` | a connection, and operations on paths |
//! | `settings` | finds the cluster, and reloads credentials |
//! | `reader`, `writer`, `batch` | file contents |
//! | `runtime` | waits without the GIL, and keeps a forked child off its parent's state |
//! | `buffer`, `error`, `info` | conversions to and from Python's types |

mod batch;
mod buffer;
mod client;
mod error;
mod info;
mod reader;
mod runtime;
mod settings;
mod writer;

use cairn_client::protocol::net::lookup_gate;
use pyo3::types::{PyModule, PyModuleMethods};
use pyo3::{Bound, PyResult, pyfunction, pymodule, wrap_pyfunction};

#[pyfunction]
fn pause_lookups() {
    lookup_gate::pause();
}

#[pyfunction]
fn resume_lookups() {
    lookup_gate::resume();
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    // The first checksum detects the CPU under a lock. Here the GIL keeps a fork away from that.
    std::hint::black_box(cairn_client::protocol::checksum::crc32c(&[0; 1024]));
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add(
        "OutcomeUnknown",
        module.py().get_type::<error::OutcomeUnknown>(),
    )?;
    module.add_function(wrap_pyfunction!(pause_lookups, module)?)?;
    module.add_function(wrap_pyfunction!(resume_lookups, module)?)?;
    module.add_class::<settings::Settings>()?;
    module.add_class::<client::Client>()?;
    module.add_class::<reader::Reader>()?;
    module.add_class::<writer::Writer>()
}
