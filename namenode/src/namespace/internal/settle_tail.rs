//! Removes appends from a file's tail, because the leader has had them synced.

use cairn_protocol::ids::InodeId;

use super::done;
use crate::namespace::command::{Outcome, SettleTail};
use crate::namespace::error::OpError;
use crate::store::tail::{self, COMMITS, Tail};
use crate::store::{self, Pair, Txn};

/// The rows that one command deletes.
const STEP_MAX: usize = 1024;

/// The outcome has `more` if synced appends are left.
pub(super) fn apply(txn: &mut Txn, cmd: SettleTail) -> Result<Outcome, OpError> {
    let id = InodeId(cmd.inode);
    let file = store::inode::get(txn, id)?;
    let old = file.as_ref().and_then(|it| it.tail).unwrap_or_default();
    let rows = tail::commits(txn, id, old.version, STEP_MAX + 1)?;
    let synced = rows.partition_point(|(version, _)| *version < cmd.version);
    let (settled, kept) = rows.split_at(synced.min(STEP_MAX));
    for (version, _) in settled {
        COMMITS.delete(txn, Pair(id, *version));
    }
    let has_more = synced > STEP_MAX;
    if let Some(mut file) = file.filter(|_| synced > 0) {
        file.tail = kept.first().map(|&(version, _)| Tail { version, ..old });
        if let Some(tail) = file.tail.as_mut().filter(|_| !has_more) {
            // These arrived during the sync. After a truncation the first is not the lowest.
            let later = tail::commits(txn, id, tail.version, usize::MAX)?;
            let lowest = later.iter().map(|(_, it)| it.start).min();
            tail.start = tail.start.max(lowest.unwrap_or(0));
        }
        store::inode::put_unnoticed(txn, id, &file);
    }
    Ok(done(0, has_more))
}
