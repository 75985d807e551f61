//! What a path remembers of its policy after the directory is gone (ADR 59).
//!
//! A marker keeps an outer rule from the directory that takes the path. From level 16 the policy
//! itself stays too, and is reported as suspended as soon as there is such a directory.

use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::expiry::{DAY_MS, ExpiryPolicy};

use crate::namespace::path::Node;
use crate::namespace::{inode, tail};
use crate::store::{self, Read, StoreError, Txn};

/// How long a policy waits for a new directory, counted from its last run.
const WAIT_MS_MAX: u64 = 90 * DAY_MS;

/// The paths of a policy's directory.
pub(super) fn of(policy: &ExpiryPolicy) -> impl Iterator<Item = &[u8]> {
    let real = Some(&policy.real_path).filter(|it| !it.is_empty() && **it != policy.path);
    [&policy.path].into_iter().chain(real).map(Vec::as_slice)
}

pub(super) fn mark(txn: &mut Txn, policy: &ExpiryPolicy) {
    let value = match txn.cluster().feature_level >= level::V0_5 {
        true => policy.directory.to_be_bytes().to_vec(),
        false => Vec::new(),
    };
    for path in of(policy) {
        txn.put(store::expiry::path_key(path), value.clone());
    }
}

/// Leaves the markers of later policies.
pub(super) fn unmark(txn: &mut Txn, policy: &ExpiryPolicy) -> Result<(), StoreError> {
    for path in of(policy) {
        if txn.cluster().feature_level < level::V0_5 || is_marked(txn, path, policy)? {
            txn.delete(store::expiry::path_key(path));
        }
    }
    Ok(())
}

fn is_marked(read: &impl Read, path: &[u8], policy: &ExpiryPolicy) -> Result<bool, StoreError> {
    let value = read.get(&store::expiry::path_key(path))?;
    Ok(value.is_some_and(|it| it.is_empty() || it[..] == policy.directory.to_be_bytes()))
}

/// The directory that has taken the path of a deleted one, unless it has had a policy of its own.
pub(super) fn successor(
    read: &impl Read,
    policy: &ExpiryPolicy,
) -> Result<Option<Node>, StoreError> {
    for path in of(policy) {
        if is_marked(read, path, policy)?
            && let Some((id, inode)) =
                tail::locate(read, &Caller::default(), &Location::path(path))?
            && inode::is_directory(&inode)
            && store::expiry::get(read, id)?.is_none()
        {
            return Ok(Some(Node { id, inode }));
        }
    }
    Ok(None)
}

/// The policy that was last set under `path`, if `directory` is its successor.
pub(super) fn predecessor(
    read: &impl Read,
    path: &[u8],
    directory: InodeId,
) -> Result<Option<ExpiryPolicy>, StoreError> {
    let marker = read.get(&store::expiry::path_key(path))?;
    if let Some(id) = marker.and_then(|it| it[..].try_into().ok())
        && let Some(policy) = store::expiry::get(read, InodeId(u64::from_be_bytes(id)))?
        && successor(read, &policy)?.is_some_and(|it| it.id == directory)
    {
        return Ok(Some(policy));
    }
    Ok(None)
}

/// Removes, from one page, the policies that have no directory and wait for none.
pub(super) fn prune(txn: &mut Txn, first: u64, now_ms: u64) -> Result<(), StoreError> {
    for policy in store::expiry::page(txn, first)? {
        if store::inode::get(txn, InodeId(policy.directory))?.is_some() {
            continue;
        }
        let is_recent = now_ms < policy.created_ms.max(policy.completed_ms) + WAIT_MS_MAX;
        let waits = txn.cluster().feature_level >= level::V0_5
            && ((is_recent && is_marked(txn, &policy.path, &policy)?)
                || successor(txn, &policy)?.is_some());
        if !waits {
            store::expiry::delete(txn, &policy);
        }
    }
    Ok(())
}
