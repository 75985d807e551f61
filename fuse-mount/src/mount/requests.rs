//! Asks running mounts for their arguments, or to flush. These functions block.

use std::path::Path;

use anyhow::Context;

use super::acquire::lock_start;
use super::connection::Connection;
use super::control::{self, STEP_TIMEOUT};
use super::mountinfo::{all_mounts, mounted_at};
use crate::config::{HolderAddress, TakeoverConfig};
use crate::link::{Kind, Link, REPLY_TIMEOUT};

/// Returns the [arguments](TakeoverConfig::arguments) of the process that a takeover or a recovery
/// would replace, or `None` if there is none. They are empty if they cannot be read.
pub fn previous_arguments(mountpoint: &Path, takeover: &TakeoverConfig) -> Option<Vec<u8>> {
    let _starting = lock_start(takeover).ok()?;
    let mounted = mounted_at(mountpoint).filter(|it| it.is_cairn())?;
    if let Some(link) = control::connect(&mounted, takeover.control.as_deref()).ok()? {
        let reply = link
            .send(Kind::ARGUMENTS, &[], &[])
            .and_then(|()| link.receive(REPLY_TIMEOUT));
        let answer = reply.ok().filter(|it| it.kind == Kind::DONE);
        return Some(answer.map(|it| it.body).unwrap_or_default());
    }
    let Some(HolderAddress::Socket(path)) = &takeover.holder else {
        return None;
    };
    let held = Link::connect_path(path)
        .ok()??
        .call(Kind::FETCH, &[])
        .ok()?;
    let identity = Connection::receive(held.descriptors).ok()?.0.identity;
    (identity.device == mounted.device).then_some(identity.arguments)
}

/// Has this user's mounts with this token commit everything, and stop acknowledging early.
///
/// # Errors
/// One of them cannot flush.
pub fn flush_mounts_of_token(token: &[u8]) -> anyhow::Result<()> {
    // Its id would not do: tokens of other clusters have the same.
    let token = cairn_protocol::checksum::crc32c(token);
    for mounted in all_mounts() {
        let mountpoint = &mounted.point;
        let Some(link) = control::connect(&mounted, None)? else {
            continue;
        };
        link.send(Kind::FLUSH, &token.to_le_bytes(), &[])?;
        let flushed = link
            .receive(STEP_TIMEOUT + REPLY_TIMEOUT)
            .and_then(|reply| match reply.kind {
                Kind::DONE if reply.body.is_empty() => Ok(()),
                _ => Err(std::io::Error::other(String::from_utf8_lossy(&reply.body))),
            });
        flushed.with_context(|| format!("flush the mount at {}", mountpoint.display()))?;
    }
    Ok(())
}
