//! Lets a killed mount process exit, so that its supervisor starts the next one.
//!
//! A thread that invalidates pages waits in the kernel for their reads and writes, even after
//! `kill -9`. With a holder, those requests stay queued. A child process fails them.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::parent_id;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::holder::fail_queued_requests;

/// The first argument of the child.
pub(super) const WATCH: &str = "--watch-mount";
/// A process that takes longer to exit is stuck.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// Starts the child. It acts once its standard input is closed, so keep the result.
pub(super) fn start(device: &OwnedFd) -> io::Result<Child> {
    Command::new("/proc/self/exe")
        .arg(WATCH)
        .arg(std::process::id().to_string())
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(device.try_clone()?)
        .stderr(Stdio::null())
        .spawn()
}

/// The child's work. Its standard output is the device.
pub(super) fn watch(parent: u32) {
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let killed_at = Instant::now();
    // The parent changes when its last thread has exited.
    let is_stuck = || parent_id() == parent;
    while is_stuck() {
        if killed_at.elapsed() > EXIT_TIMEOUT {
            let _ = fail_queued_requests(io::stdout().as_fd(), is_stuck);
        }
        sleep(POLL_PAUSE);
    }
}
