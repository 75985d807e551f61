//! Checks that the cluster's CA can be read, and that each machine is stored under its key's id (I7).

use cairn_protocol::join_token::machine_id;

use super::Page;
use crate::store::security::{self, MACHINES};
use crate::store::{KeyKind, Read, StoreError};

/// True if the key is of these tables.
pub(super) fn check(
    read: &impl Read,
    key: &[u8],
    value: &[u8],
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] != KeyKind::Machine as u8 {
        return Ok(key[0] == KeyKind::Security as u8 && security::get(read)?.is_some());
    }
    let (id, machine) = MACHINES.decode_pair(key, value)?;
    if id != machine_id(&machine.public_key) {
        page.problem("I7", format!("machine {id:016x} has the key of another"));
    }
    Ok(true)
}
