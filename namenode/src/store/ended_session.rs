//! Table `ended session`: what the replay of a mount's journal needs of a session after its end.

use cairn_protocol::ids::SessionId;

use super::error::StoreError;
use super::key::KeyKind;
use super::read::{Read, scan_kind};
use super::records::SessionRecord;
use super::table::{Index, Table};
use super::txn::Txn;

const ENDED: Table<SessionId, SessionRecord> = Table::new(KeyKind::EndedSession, "ended session");
/// The same sessions by the time of their end, in ms.
const BY_AGE: Index<u64, SessionId> = Index::new(KeyKind::EndedSessionByAge);

/// Reads one.
pub fn get(reader: &impl Read, session: SessionId) -> Result<Option<SessionRecord>, StoreError> {
    ENDED.get(reader, session)
}

/// Adds one.
pub fn insert(txn: &mut Txn<'_>, ended_ms: u64, session: SessionId, record: &SessionRecord) {
    BY_AGE.put(txn, ended_ms, session);
    update(txn, session, record);
}

/// Replaces one that exists.
pub fn update(txn: &mut Txn<'_>, session: SessionId, record: &SessionRecord) {
    ENDED.put(txn, session, record);
}

/// Removes up to `limit` of those that ended before this time.
pub fn prune(txn: &mut Txn<'_>, before_ms: u64, limit: usize) -> Result<(), StoreError> {
    let mut expired = Vec::new();
    scan_kind(&*txn, KeyKind::EndedSessionByAge, &mut |key, _| {
        let (ended_ms, session) = BY_AGE.decode(key)?;
        if ended_ms < before_ms {
            expired.push((ended_ms, session));
        }
        Ok(ended_ms < before_ms && expired.len() < limit)
    })?;
    for (ended_ms, session) in expired {
        BY_AGE.delete(txn, ended_ms, session);
        ENDED.delete(txn, session);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{BY_AGE, ENDED, SessionId};

    #[test]
    fn the_keys_are_as_documented() {
        assert_eq!(ENDED.encode(SessionId(2)), [0x44, 0, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(
            BY_AGE.encode(1, SessionId(2)),
            [0x45, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]
        );
    }
}
