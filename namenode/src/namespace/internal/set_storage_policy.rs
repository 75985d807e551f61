//! Sets or removes the storage policy of a directory. No version or time changes.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::storage::{Layout, StoragePolicy};

use super::done;
use crate::namespace::command::{Outcome, SetStoragePolicy};
use crate::namespace::{OpError, delegation, inode, path, permission};
use crate::store::{self, Txn};

pub(super) fn apply(txn: &mut Txn, cmd: &SetStoragePolicy) -> Result<Outcome, OpError> {
    let location = Location::path(cmd.path.clone());
    set(txn, &cmd.caller, &location, cmd.policy)?;
    Ok(done(0, false))
}

pub(in crate::namespace) fn set(
    txn: &mut Txn,
    caller: &Caller,
    location: &Location,
    policy: Option<StoragePolicy>,
) -> Result<(), OpError> {
    policy.unwrap_or_default().layout.check()?;
    let mut node = path::resolve(txn, caller, location, true)?;
    if !inode::is_directory(&node.inode) {
        return Err(path::failure(ErrorCode::NotADirectory, location));
    }
    delegation::check(txn, caller, &node)?;
    if !permission::owns(caller, &node.inode) {
        return Err(path::failure(ErrorCode::NotPermitted, location));
    }
    let old = std::mem::replace(&mut node.inode.storage_policy, policy.map(Box::new));
    store::inode::put_unnoticed(txn, node.id, &node.inode);
    let storage = txn.cluster_mut().storage_mut();
    // MapReduce asks for replicas in the new directory of every job. That must start no walk.
    storage.policy_changes +=
        u64::from(node.inode.entry_count > 0 && old != node.inode.storage_policy);
    let [added, removed] = [policy, old.map(|it| *it)]
        .map(|policy| u64::from(policy.is_some_and(|it| it.layout != Layout::default())));
    storage.policy_count = (storage.policy_count + added).saturating_sub(removed);
    Ok(())
}
