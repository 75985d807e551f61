//! Lists the policies with their states.
//!
//! A user sees the policies of the directories that they can enter, because their files may expire.

use cairn_protocol::level;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::expiry::{
    DAY_MS, ExpiryPolicy, ExpiryStatus, ListExpiryReply, ListExpiryRequest,
};

use super::{find, load, may_run, paths, suspension};
use crate::namespace::scope::{self, Locator};
use crate::namespace::{OpError, permission, quota, require_level};
use crate::store::{self, Read};

/// Most pages of the table that one reply reads in search of a policy to show.
const PAGES_MAX: usize = 32;

pub(crate) fn list(
    read: &impl Read,
    request: &ListExpiryRequest,
    now_ms: u64,
) -> Result<ListExpiryReply, OpError> {
    require_level(&read.cluster_record()?, level::V0_4)?;
    if request.first == request.last {
        scope::require_inside(read, &request.caller, request.first.into())?;
    }
    let (mut reply, mut first) = (ListExpiryReply::default(), request.first);
    for _ in 0..PAGES_MAX {
        reply.next = 0;
        for row in store::expiry::page(read, first)? {
            if row.directory > request.last {
                reply.next = 0;
                break;
            }
            reply.next = row.directory + 1;
            reply
                .policies
                .extend(status(read, &request.caller, row, now_ms)?);
        }
        if reply.next == 0 || !reply.policies.is_empty() {
            break;
        }
        first = reply.next;
    }
    if reply.policies.is_empty()
        && request.first == request.last
        && let Some(row) = paths::predecessor(read, &request.path, request.first.into())?
    {
        // A directory that was moved away has taken its policy with it.
        if load(read, row.directory.into()).is_err() {
            reply
                .policies
                .extend(status(read, &request.caller, row, now_ms)?);
        }
    }
    Ok(reply)
}

/// `None` if the caller may not see the policy, or if it has no directory.
fn status(
    read: &impl Read,
    caller: &Caller,
    row: ExpiryPolicy,
    now_ms: u64,
) -> Result<Option<ExpiryStatus>, OpError> {
    let (mut policy, top) = match load(read, row.directory.into()) {
        Err(OpError::Failure(_)) => match paths::successor(read, &row)? {
            Some(top) if read.cluster_record()?.feature_level >= level::V0_5 => (row, top),
            _ => return Ok(None),
        },
        loaded => loaded?,
    };
    let mut status = ExpiryStatus {
        may_run: may_run(caller, &policy),
        ..ExpiryStatus::default()
    };
    let may_enter = permission::allows(caller, &top.inode, permission::EXECUTE);
    let is_visible = status.may_run
        || caller.uid == top.inode.uid
        || (may_enter && find(read, caller, &policy.path)? == Some(top.id));
    let is_in_scope = Locator::new(read, caller)?.position(top.id)?.is_inside();
    if !is_visible || !is_in_scope {
        return Ok(None);
    }
    status.suspension = suspension(read, &policy, &top)?;
    status.is_overdue =
        !policy.is_held && now_ms > policy.created_ms.max(policy.completed_ms) + 2 * DAY_MS;
    for path in paths::of(&policy) {
        if quota::is_path_of(read, top.id, path)? {
            status.direct_path = path.to_vec();
        }
    }
    status.location = top.id.0;
    if status.direct_path.is_empty() && top.id.0 == policy.directory {
        status.successor = paths::successor(read, &policy)?.map_or(0, |it| it.id.0);
    }
    policy.setter.groups.clear();
    policy.setter.scope = None;
    status.policy = policy;
    Ok(Some(status))
}
