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

/// Returns `gateway.connections_max`, lowered to an eighth of that limit: a gateway has up to four
/// ports, and each of its requests may open connections of its own.
pub fn gateway_connections_allowed(connections_max: u32) -> u32 {
    let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let allowed = u32::try_from(open_files_max / 8).map_or(connections_max, |it| it.max(1));
    if allowed < connections_max {
        tracing::info!(
            connections_max,
            allowed,
            open_files_max,
            "the limit on open files lowers `gateway.connections_max`"
        );
    }
    allowed.min(connections_max)
}
