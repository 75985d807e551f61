//! Locks or unlocks a range of a file for one owner, in one step; a lock that forbids it is an answer, not a failure.

use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::lock::{LockMode, LockOutcome, SetLock};
use cairn_protocol::messages::operation::{OutcomeKind, OutcomeValue};
use cairn_protocol::snapshot::is_read_only;

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::snapshot::guard;
use crate::namespace::{delegation, locks};
use crate::store::{self, SnapshotReader, Txn};

/// Unlocking needs no permission, and finds nothing to do where the file is gone: its locks went with it.
pub(super) fn apply(txn: &mut Txn, cmd: &SetLock, ctx: &Context) -> Result<OutcomeValue, OpError> {
    let wish = locks::wish(ctx.session, cmd)?;
    if wish.range.mode != LockMode::Unlocked {
        let record = store::inode::by_number(&SnapshotReader::new(txn), wish.inode)?;
        if let Some(file) = &record {
            delegation::check_covered(txn, &ctx.caller, file)?;
        }
        locks::check_may_lock(&ctx.caller, &wish, record.as_ref())?;
        // Nothing writes to a snapshot, so a read lock there conflicts with nothing and is not stored.
        if is_read_only(wish.inode.0) {
            return match wish.range.mode {
                LockMode::Write => Err(guard::read_only(&Location::inode(wish.inode))),
                _ => Ok(OutcomeKind::Lock(LockOutcome::default()).into()),
            };
        }
    }
    Ok(OutcomeKind::Lock(locks::set(txn, &wish)?).into())
}
