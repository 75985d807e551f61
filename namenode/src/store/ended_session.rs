//! Table `ended session`: what the replay of a mount's journal needs of a session after its end.

use cairn_protocol::ids::SessionId;
use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind, KeyReader};
use super::read::{Read, scan_prefix};
use super::records::SessionRecord;
use super::txn::Txn;

/// `0x44, session: u64`
fn encode(session: SessionId) -> Vec<u8> {
    Key::new(KeyKind::EndedSession).u64(session.0).finish()
}

/// `0x45, time of the end in ms: u64, session: u64`
fn encode_by_age(ended_ms: u64, session: SessionId) -> Vec<u8> {
    Key::new(KeyKind::EndedSessionByAge)
        .u64(ended_ms)
        .u64(session.0)
        .finish()
}

/// Reads one.
pub fn get(reader: &impl Read, session: SessionId) -> Result<Option<SessionRecord>, StoreError> {
    key::get_record(reader, &encode(session), || {
        format!("ended session {session}")
    })
}

/// Adds one.
pub fn insert(txn: &mut Txn<'_>, ended_ms: u64, session: SessionId, record: &SessionRecord) {
    txn.put(encode_by_age(ended_ms, session), Vec::new());
    update(txn, session, record);
}

/// Replaces one that exists.
pub fn update(txn: &mut Txn<'_>, session: SessionId, record: &SessionRecord) {
    txn.put(encode(session), record.encode_to_vec());
}

/// Removes up to `limit` of those that ended before this time.
pub fn prune(txn: &mut Txn<'_>, before_ms: u64, limit: usize) -> Result<(), StoreError> {
    let table = || Key::new(KeyKind::EndedSessionByAge);
    let mut expired = Vec::new();
    scan_prefix(&*txn, table().finish(), table(), &mut |key, _| {
        let mut reader = KeyReader::new(KeyKind::EndedSessionByAge, key)?;
        let (ended_ms, session) = (reader.u64()?, SessionId(reader.u64()?));
        if ended_ms < before_ms {
            expired.push((ended_ms, session));
        }
        Ok(ended_ms < before_ms && expired.len() < limit)
    })?;
    for (ended_ms, session) in expired {
        txn.delete(encode_by_age(ended_ms, session));
        txn.delete(encode(session));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{SessionId, encode, encode_by_age};

    #[test]
    fn the_keys_are_as_documented() {
        assert_eq!(encode(SessionId(2)), [0x44, 0, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(
            encode_by_age(1, SessionId(2)),
            [0x45, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]
        );
    }
}
