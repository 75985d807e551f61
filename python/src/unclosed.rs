//! Closes the files that a program leaves open, as the kernel does with its descriptors.
//!
//! That happens when a writer is freed, or after the interpreter has ended. Both come after the
//! finalizers of its wrappers, which may still write. No exception can reach the program by then,
//! so a failure makes the exit status 1.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{mem, process};

use cairn_client::protocol::per_process::PerProcess;
use pyo3::PyResult;
use pyo3::exceptions::PyImportError;

use crate::runtime::block_on;
use crate::writer::OpenFile;

static HAS_FAILED: PerProcess<AtomicBool> = PerProcess::new(AtomicBool::default);

/// Locks the list of this process's files.
fn files() -> MutexGuard<'static, Vec<Weak<OpenFile>>> {
    static FILES: PerProcess<Mutex<Vec<Weak<OpenFile>>>> = PerProcess::new(Mutex::default);
    FILES.get().lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn track(file: &Arc<OpenFile>) {
    let mut files = files();
    if files.len() == files.capacity() {
        files.retain(|file| file.strong_count() > 0);
    }
    files.push(Arc::downgrade(file));
}

/// Blocks, and does not use the interpreter.
pub(crate) fn close(file: &OpenFile, names: &[OsString]) {
    // A daemon thread that the exit stopped in a call never returns the stream.
    if file.stream.try_lock().is_err() {
        return report(&file.path, "was still being written by a daemon thread");
    }
    if let Err(error) = block_on(file.close(names)).and_then(|done| done.map_err(io::Error::other))
    {
        HAS_FAILED.get().store(true, Ordering::SeqCst);
        let fate = format!("was left open, and storing it failed: {error}");
        report(&file.path, &fate);
    }
}

pub(crate) fn report(path: &OsStr, fate: &str) {
    // `eprintln!` would panic on a closed pipe.
    let _ = writeln!(io::stderr(), "cairnfs: {} {fate}", path.display());
}

#[expect(unsafe_code, reason = "PyO3 does not wrap `Py_AtExit`")]
pub(crate) fn register_exit_function() -> PyResult<()> {
    // SAFETY: `close_all` does not use the interpreter, and CPython never unloads a module.
    match unsafe { pyo3::ffi::Py_AtExit(Some(close_all)) } {
        0 => Ok(()),
        _ => Err(PyImportError::new_err("too many native exit functions")),
    }
}

extern "C" fn close_all() {
    let files = mem::take(&mut *files());
    for file in files.iter().filter_map(Weak::upgrade) {
        if let Some(names) = file.replace_autoclose(None) {
            close(&file, &names);
        }
    }
    if HAS_FAILED.get().load(Ordering::SeqCst) {
        process::exit(1);
    }
}
