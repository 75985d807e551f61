//! Keeps connections from taking the file descriptors that a node needs for its storage.

use rustix::process::{Resource, getrlimit};

/// Returns the setting `connections_max`, lowered to half of the process's limit on open files.
pub fn connections_allowed(connections_max: u32) -> usize {
    let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let allowed = u64::from(connections_max).min(open_files_max / 2);
    if allowed < u64::from(connections_max) {
        tracing::info!(
            connections_max,
            allowed,
            open_files_max,
            "the limit on open files lowers `connections_max`"
        );
    }
    allowed as usize
}
