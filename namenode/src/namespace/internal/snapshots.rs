//! The leader's commands for snapshots, other than pruning.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::snapshot::{DIRECTORY_SLOT, in_slot};

use super::done;
use crate::namespace::command::{Outcome, RequestFlush, TakeScheduledSnapshot};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::path::{self, Node};
use crate::namespace::snapshot::catalog::{Catalog, note_entry};
use crate::store::{self, Txn, What};

pub(super) fn take_scheduled(
    txn: &mut Txn,
    cmd: &TakeScheduledSnapshot,
    ctx: &Context,
) -> Result<Outcome, OpError> {
    let id = InodeId(cmd.directory);
    let location = Location::inode(id);
    let found = store::inode::get(txn, id)?;
    let inode = found.ok_or_else(|| path::failure(ErrorCode::NotFound, &location))?;
    let mut catalog = Catalog::open(txn, &Node { id, inode }, &location, ctx.stamp)?;
    catalog.take_scheduled(txn, cmd)?;
    catalog.store(txn)?;
    Ok(done(0, false))
}

/// Changes nothing: it only puts the request into the change feed.
pub(super) fn request_flush(txn: &mut Txn, cmd: RequestFlush) -> Outcome {
    note_entry(
        txn,
        0,
        b"",
        in_slot(cmd.directory, DIRECTORY_SLOT),
        What::Content,
    );
    done(0, false)
}
