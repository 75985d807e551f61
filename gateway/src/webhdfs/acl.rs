//! Access control lists.

use serde_json::json;

use super::call::{empty, json_answer};
use super::{Answer, Call};
use crate::hadoop::AclChange;

pub(super) async fn status(call: &Call) -> Answer {
    let (status, entries) = call.user.acl_status(&call.path).await?;
    Ok(json_answer(json!({ "AclStatus": {
        "entries": entries,
        "group": status.group,
        "owner": status.owner,
        "permission": format!("{:o}", status.permission),
        "stickyBit": status.permission & 0o1000 != 0,
    }})))
}

/// A change with the entries of the parameter `aclspec`.
pub(super) async fn change_entries(call: &Call, of: fn(&str) -> AclChange<'_>) -> Answer {
    let spec = String::from_utf8_lossy(call.params.required("aclspec")?);
    change(call, of(&spec)).await
}

pub(super) async fn change(call: &Call, change: AclChange<'_>) -> Answer {
    call.user.change_acl(&call.path, change).await?;
    Ok(empty())
}
