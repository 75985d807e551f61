//! Removes an entry from the name table. Files keep its id, which no other name ever gets.

use cairn_protocol::ErrorCode;
use cairn_protocol::names::{UNREGISTERED_ID, is_table_id};

use super::done;
use crate::namespace::command::{Outcome, RetireName};
use crate::namespace::error::OpError;
use crate::store::{Txn, id_of_name, name};

pub(super) fn apply(txn: &mut Txn, cmd: &RetireName) -> Result<Outcome, OpError> {
    if !is_table_id(cmd.id) || cmd.id - UNREGISTERED_ID > txn.cluster().name_count {
        let message = format!("the name table has never assigned id {}", cmd.id);
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    if let Some(entry) = name::get(txn, cmd.id)? {
        name::delete(txn, entry.id);
        id_of_name::delete(txn, &entry);
    }
    Ok(done(0, false))
}
