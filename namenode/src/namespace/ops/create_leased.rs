//! Creates an empty, named file and grants its write lease.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::lease::CreateLeased;
use cairn_protocol::messages::operation::{IfExists, OutcomeKind, OutcomeValue};

use super::create;
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::path::Node;
use crate::namespace::{inode, lease};
use crate::store::{self, StoreError, Txn};

/// Replacing a file ends its lease, like any loss of the last name.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &CreateLeased,
    ctx: &Context,
) -> Result<OutcomeValue, OpError> {
    let file = &cmd.create;
    let is_new = matches!(
        IfExists::try_from(file.if_exists),
        Ok(IfExists::Fail | IfExists::Replace)
    );
    if !is_new || file.kind != InodeKind::File as i32 || file.orphan || !file.extents.is_empty() {
        let message = "a leased file is created as a new, empty, named regular file";
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let missing = || StoreError::Inconsistent("a file that was just created is missing".to_owned());
    let Some(OutcomeKind::Inode(created)) = create::apply(txn, file, ctx)?.kind else {
        return Err(missing().into());
    };
    if !created.created {
        // The location was an inode without a name.
        return Err(ErrorCode::AlreadyExists.into());
    }
    let id = created.attributes.inode.into();
    let inode = store::inode::get(txn, id)?.ok_or_else(missing)?;
    let mut node = Node { id, inode };
    node.inode.block_size = cmd.block_size;
    lease::grant(txn, ctx, &mut node, cmd.holder)?;
    Ok(inode::answer(&node))
}
