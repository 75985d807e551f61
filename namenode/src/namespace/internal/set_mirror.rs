//! Replaces the mirror record of a directory if it has the expected revision. `dfs mirror` decides
//! which states follow each other.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::mirror::{
    MIRROR_TEXT_BYTES_MAX, MIRRORS_MAX, Mirror, MirrorState, SetMirror,
};

use super::done;
use crate::namespace::command::Outcome;
use crate::namespace::snapshot::catalog::require_snapshottable;
use crate::namespace::usage::Ancestors;
use crate::namespace::{Context, OpError, path, retry, tree};
use crate::store::{self, Txn};

const CLUSTER_ID_BYTES: usize = 16;

pub(super) fn apply(txn: &mut Txn, cmd: &SetMirror, ctx: &Context) -> Result<Outcome, OpError> {
    let (mirror, directory) = (&cmd.mirror, InodeId(cmd.mirror.directory));
    let old = store::mirror::get(txn, directory)?;
    let new = (!cmd.removes).then_some(mirror);
    if old.as_ref() == new {
        return Ok(done(0, false));
    }
    if old.as_ref().map_or(0, |it| it.revision).checked_add(1) != Some(mirror.revision) {
        let message = "another `dfs mirror` command has changed the mirror meanwhile";
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    if mirror.path.len().max(mirror.peer.len()) > MIRROR_TEXT_BYTES_MAX {
        let message = format!("the paths of a mirror have at most {MIRROR_TEXT_BYTES_MAX} bytes");
        return Err(OpError::new(ErrorCode::NameTooLong, message));
    }
    if MirrorState::try_from(mirror.state).is_err() || mirror.peer_cluster.len() > CLUSTER_ID_BYTES
    {
        let message = "a mirror with an unknown state or cluster id";
        return Err(OpError::new(ErrorCode::Malformed, message));
    }
    if old.is_none() {
        check_new(txn, mirror)?;
    }
    store::mirror::set(txn, directory, new)?;
    // A replaced writer may still be running, and would find no fence after a promotion.
    let writer = SessionId(old.map_or(0, |it| it.writer));
    if new.is_none_or(|it| it.writer != writer.0) && store::SESSIONS.get(txn, writer)?.is_some() {
        retry::end(txn, ctx, writer)?;
    }
    Ok(done(0, false))
}

fn check_new(txn: &Txn, mirror: &Mirror) -> Result<(), OpError> {
    let (directory, location) = (InodeId(mirror.directory), Location::path(&*mirror.path));
    require_snapshottable(txn, directory, &location)?;
    let record = store::inode::get(txn, directory)?;
    if mirror.state().is_copy() && !record.is_some_and(|it| tree::is_empty(&it)) {
        return Err(path::failure(ErrorCode::NotEmpty, &location));
    }
    let others = store::mirror::all(txn)?;
    if others.len() >= MIRRORS_MAX {
        let message = format!("a cluster has at most {MIRRORS_MAX} mirrored directories");
        return Err(OpError::new(ErrorCode::TooLarge, message));
    }
    let mut ancestors = Ancestors::default();
    for other in others {
        let both = [directory, InodeId(other.directory)];
        for [inner, outer] in [both, [both[1], both[0]]] {
            if ancestors.of(txn, inner)?.iter().any(|(id, _)| *id == outer) {
                let other = path::show_bytes(&other.path);
                let message = format!("mirrors cannot be nested, and {other} belongs to one");
                return Err(OpError::new(ErrorCode::InvalidArgument, message));
            }
        }
    }
    Ok(())
}
