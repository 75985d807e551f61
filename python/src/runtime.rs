//! Runs futures for Python's threads. Each process has its own runtime, because a forked child has
//! none of its parent's threads. The runtime's threads never touch Python objects.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use std::{io, mem, process};

use cairn_client::protocol::per_process::PerProcess;
use pyo3::exceptions::PyOSError;
use pyo3::{PyErr, PyResult, Python};
use tokio::runtime::{Builder, Runtime};

/// How often a waiting call lets Python handle signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

/// They only serve sockets: callers verify and copy their own bytes.
const WORKER_THREADS: usize = 2;

fn runtime() -> io::Result<&'static Runtime> {
    static RUNTIME: PerProcess<OnceLock<Runtime>> = PerProcess::new(OnceLock::new);
    let slot = RUNTIME.get();
    if let Some(runtime) = slot.get() {
        return Ok(runtime);
    }
    let runtime = Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .thread_name("cairnfs")
        .enable_all()
        .build()?;
    Ok(slot.get_or_init(|| runtime))
}

/// A value that only the process that created it may use or drop. A child leaks it: its destructor
/// might wait for a lock forever, or discard the parent's file.
pub(crate) struct ProcessBound<T> {
    owner: u32,
    /// Present until drop.
    value: Option<T>,
}

impl<T> ProcessBound<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            owner: process::id(),
            value: Some(value),
        }
    }

    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value
            .as_ref()
            .filter(|_| self.owner == process::id())
            .ok_or_else(inherited)
    }

    fn get_mut(&mut self) -> PyResult<&mut T> {
        self.value
            .as_mut()
            .filter(|_| self.owner == process::id())
            .ok_or_else(inherited)
    }
}

impl<T> Drop for ProcessBound<T> {
    fn drop(&mut self) {
        if self.owner == process::id() {
            // The client's destructors start tasks.
            let _context = runtime().map(Runtime::enter);
            self.value = None;
        } else {
            mem::forget(self.value.take());
        }
    }
}

fn inherited() -> PyErr {
    PyOSError::new_err((
        libc::EBADF,
        "opened before a fork: only the parent process can use it",
    ))
}

/// Blocks without the GIL. If a signal handler raises an exception, the future is dropped.
pub(crate) fn wait<T: Send>(py: Python<'_>, future: impl Future<Output = T> + Send) -> PyResult<T> {
    let runtime = runtime()?;
    // A signal handler may fork.
    let mut future = ProcessBound::new(Box::pin(future));
    loop {
        let future = future.get_mut()?.as_mut();
        if let Some(output) = py.detach(|| poll_briefly(runtime, future)) {
            return Ok(output);
        }
        py.check_signals()?;
    }
}

/// Blocks without using the interpreter, so no signal handler runs meanwhile.
pub(crate) fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    let runtime = runtime()?;
    let mut future = Box::pin(future);
    loop {
        if let Some(output) = poll_briefly(runtime, future.as_mut()) {
            return Ok(output);
        }
    }
}

/// `Runtime::block_on` would park on a thread-local mutex, which a child inherits.
fn poll_briefly<F: Future>(runtime: &Runtime, mut future: Pin<&mut F>) -> Option<F::Output> {
    let _context = runtime.enter();
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    let deadline = Instant::now() + SIGNAL_INTERVAL;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        thread::park_timeout(deadline.checked_duration_since(Instant::now())?);
    }
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
