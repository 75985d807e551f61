//! Gives ids to user and group names, in sequence. An entry never changes.

use cairn_protocol::limits::TABLE_NAMES_MAX;
use cairn_protocol::messages::names::{NameEntry, NameKind};
use cairn_protocol::names::{UNREGISTERED_ID, check_name};
use cairn_protocol::rules;
use cairn_protocol::{ErrorCode, level};

use super::done;
use crate::namespace::command::{Outcome, RegisterNames};
use crate::namespace::error::OpError;
use crate::store::records::ClusterRecord;
use crate::store::{self, Txn, id_of_name};

pub(super) fn apply(txn: &mut Txn, cmd: &RegisterNames) -> Result<Outcome, OpError> {
    for user in &cmd.users {
        register(txn, NameKind::User, user, cmd.is_provisional)?;
    }
    for group in &cmd.groups {
        // The private group of a user needs no entry.
        if cmd.separates_groups || id_of_name::get(txn, NameKind::User, group)?.is_none() {
            register(txn, NameKind::Group, group, cmd.is_provisional)?;
        }
    }
    Ok(done(0, false))
}

fn register(
    txn: &mut Txn,
    kind: NameKind,
    name: &str,
    is_provisional: bool,
) -> Result<(), OpError> {
    check_name(name)?;
    if id_of_name::get(txn, kind, name)?.is_some() {
        return Ok(());
    }
    if txn.cluster().name_count >= TABLE_NAMES_MAX {
        let message = format!("the name table is full: it holds {TABLE_NAMES_MAX} names");
        return Err(OpError::new(ErrorCode::QuotaExceeded, message));
    }
    txn.cluster_mut().name_count += 1;
    let entry = NameEntry {
        id: UNREGISTERED_ID + txn.cluster().name_count,
        kind: kind as i32,
        name: name.to_owned(),
    };
    if is_provisional {
        store::name::put_provisional(txn, &entry);
    } else {
        store::name::put(txn, &entry);
    }
    id_of_name::put(txn, &entry);
    Ok(())
}

/// Refuses a reserved id that has no name as an owner or group. Otherwise all unregistered users,
/// or the next name that is registered, would own the inode.
pub(in crate::namespace) fn check_assigned(
    cluster: &ClusterRecord,
    ids: impl IntoIterator<Item = u32>,
) -> Result<(), OpError> {
    if cluster.feature_level < level::HDFS {
        return Ok(());
    }
    for id in ids {
        if id == UNREGISTERED_ID {
            let message = "a user whose name is not in the name table cannot own files";
            return Err(OpError::new(ErrorCode::PermissionDenied, message));
        }
        if !rules::is_assigned(id, cluster.name_count) {
            let message = format!("id {id} is reserved for the name table, and has no name");
            return Err(OpError::new(ErrorCode::InvalidArgument, message));
        }
    }
    Ok(())
}
