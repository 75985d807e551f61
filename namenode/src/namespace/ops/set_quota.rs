//! Sets or removes the limits of a directory.

use cairn_protocol::messages::operation::OutcomeValue;
use cairn_protocol::messages::quota::{Quota, SetQuota};
use cairn_protocol::{ErrorCode, level};

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{delegation, inode, path, quota};
use crate::store::quota::QuotaRecord;
use crate::store::{self, Txn};

/// Hadoop's clients take limits for signed numbers, and the largest for "unchanged".
const LIMIT_MAX: u64 = i64::MAX as u64 - 1;

pub(super) fn apply(txn: &mut Txn, cmd: &SetQuota, ctx: &Context) -> Result<OutcomeValue, OpError> {
    if ctx.caller.uid != 0 {
        return Err(OpError::new(
            ErrorCode::NotPermitted,
            "only the superuser may change a quota",
        ));
    }
    if !txn.cluster().usage_ready {
        let message = "the cluster is still counting its files after the upgrade: try again later";
        return Err(OpError::new(ErrorCode::WouldBlock, message));
    }
    let mut node = path::resolve(txn, &ctx.caller, &cmd.location, true)?;
    if !inode::is_directory(&node.inode) {
        return Err(path::failure(ErrorCode::NotADirectory, &cmd.location));
    }
    delegation::check(txn, &ctx.caller, &node)?;
    let old = quota::of(txn, node.id, &node.inode)?;
    let quota = Quota {
        names: cmd.names.map_or(old.names, |it| it.limit),
        space: cmd.space.map_or(old.space, |it| it.limit),
        each_child_names: cmd
            .each_child_names
            .map_or(old.each_child_names, |it| it.limit),
        each_child_space: cmd
            .each_child_space
            .map_or(old.each_child_space, |it| it.limit),
    };
    let is_invalid = |it: Quota| it.names == Some(0) || it.names.max(it.space) > Some(LIMIT_MAX);
    if is_invalid(quota) || is_invalid(quota.of_each_child()) {
        let message = format!(
            "a quota is at most {LIMIT_MAX}, and at least 1 for names: the directory itself counts"
        );
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let path = Some(&cmd.location.path).filter(|path| path.starts_with(b"/"));
    let record = QuotaRecord {
        quota,
        path: path.cloned().unwrap_or_default(),
    };
    node.inode.has_quota = quota != Quota::default();
    if txn.cluster().feature_level >= level::RESTORES {
        node.inode.quota = node.inode.has_quota.then(|| Box::new(quota));
    }
    store::quota::set(txn, node.id, node.inode.has_quota.then_some(&record))?;
    inode::touch(&mut node.inode, ctx.stamp);
    store::inode::put(txn, node.id, &node.inode);
    Ok(inode::answer(&node))
}
