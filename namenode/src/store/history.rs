//! Tables `history`, `kept` and `xattr_born`: the old records that snapshots still see (ADR 25).
//!
//! ```text
//! history     0xa5, original key, 0x00, until: u64  ->  born, number, the old value
//! kept        0xa6, number: u64                     ->  the key in history
//! xattr_born  0xa7, inode: u64, name: bytes         ->  born: u64
//! ```
//! Names hold no NUL, so `history` sorts by the original key. A live record carries `born` as a last protobuf field, number 47,
//! which its own type does not know: an operation that rewrites the record drops it, and the pass appends it again. The value of an
//! extended attribute is not protobuf, so its `born` is in a row of its own.

use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind};
use super::read::{Read, scan_prefix};
use super::records::ExtentRecord;
use super::txn::Txn;
use super::{extent, inode};

/// The tables that snapshots see as they were.
pub const VERSIONED: [KeyKind; 6] = [
    KeyKind::Inode,
    KeyKind::Dirent,
    KeyKind::Extent,
    KeyKind::Xattr,
    KeyKind::MapOwner,
    KeyKind::Link,
];

#[derive(Clone, Copy, PartialEq, Message)]
struct Born {
    #[prost(uint64, tag = "47")]
    born: u64,
}

#[derive(Clone, PartialEq, Message)]
struct HistoryRecord {
    #[prost(uint64, tag = "1")]
    born: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
}

/// An old record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptRecord {
    /// Its key in the table `kept`, and the owner of its chunk uses.
    pub number: u64,
    /// Its original key.
    pub key: Vec<u8>,
    /// Its value, without `born`.
    pub value: Vec<u8>,
    /// The newest snapshot when it was written.
    pub born: u64,
    /// The newest snapshot when it was replaced or deleted.
    pub until: u64,
}

impl KeptRecord {
    /// Whether it came from this table.
    pub fn is(&self, kind: KeyKind) -> bool {
        self.key.first() == Some(&(kind as u8))
    }

    /// Whether the snapshot with this id sees it.
    pub fn is_seen_by(&self, snapshot: u64) -> bool {
        self.born < snapshot && snapshot <= self.until
    }

    /// The extents in it.
    pub fn extents(&self) -> Result<Vec<ExtentRecord>, StoreError> {
        Ok(if self.is(KeyKind::Inode) {
            inode::decode_value(inode::decode(&self.key)?, &self.value)?.inline_extents
        } else if self.is(KeyKind::Extent) {
            vec![extent::decode_pair(&self.key, &self.value)?.1]
        } else {
            Vec::new()
        })
    }

    /// Replaces the extent in it that begins at the same offset in the file.
    pub fn replace_extent(&mut self, new: ExtentRecord) -> Result<(), StoreError> {
        if self.is(KeyKind::Extent) {
            let offset_in_file = 0;
            self.value = ExtentRecord {
                offset_in_file,
                ..new
            }
            .encode_to_vec();
            return Ok(());
        }
        let mut record = inode::decode_value(inode::decode(&self.key)?, &self.value)?;
        for extent in &mut record.inline_extents {
            if extent.offset_in_file == new.offset_in_file {
                *extent = new;
            }
        }
        self.value = record.encode_to_vec();
        Ok(())
    }
}

/// Splits a live value into its `born` and the rest.
pub fn split_born<'v>(
    reader: &(impl Read + ?Sized),
    key: &[u8],
    value: &'v [u8],
) -> Result<(u64, &'v [u8]), StoreError> {
    let object = || super::read::name(key);
    if let Some(side_key) = xattr_born_key(key) {
        let born = reader.get(&side_key)?;
        return Ok((born.map_or(Ok(0), |it| key::decode_id(&it, object))?, value));
    }
    let born: Born = key::decode_record(value, object)?;
    Ok((born.born, &value[..value.len() - born.encoded_len()]))
}

/// Gives a live record that the running command has written its `born`.
pub fn add_born(txn: &mut Txn<'_>, key: &[u8], born: u64) {
    match xattr_born_key(key) {
        Some(side_key) if born == 0 => txn.delete(side_key),
        Some(side_key) => txn.put(side_key, born.to_be_bytes().to_vec()),
        None => txn.extend_written(key, &Born { born }),
    }
}

/// Removes the `born` of a deleted record, if that is in a row of its own.
pub fn delete_born(txn: &mut Txn<'_>, key: &[u8]) {
    if let Some(side_key) = xattr_born_key(key) {
        txn.delete(side_key);
    }
}

fn xattr_born_key(key: &[u8]) -> Option<Vec<u8>> {
    let fields = key.strip_prefix(&[KeyKind::Xattr as u8])?;
    Some(Key::new(KeyKind::XattrBorn).bytes(fields).finish())
}

/// A key at or below the rows of `key`, and above those of all lower keys.
pub(super) fn lower_bound(key: &[u8]) -> Vec<u8> {
    Key::new(KeyKind::History).bytes(key).finish()
}

fn encode(key: &[u8], until: u64) -> Vec<u8> {
    Key::new(KeyKind::History)
        .bytes(key)
        .u8(0)
        .u64(until)
        .finish()
}

fn kept_key(number: u64) -> Vec<u8> {
    Key::new(KeyKind::Kept).u64(number).finish()
}

/// The record in a row of `history`.
pub fn decode_pair(key: &[u8], value: &[u8]) -> Result<KeptRecord, StoreError> {
    let object = || super::read::name(key);
    let Some(([_, original @ .., 0], until)) = key.split_last_chunk::<8>() else {
        return Err(StoreError::corrupt(object(), "not a key of the history"));
    };
    let record: HistoryRecord = key::decode_record(value, object)?;
    Ok(KeptRecord {
        number: record.number,
        key: original.to_vec(),
        value: record.value,
        born: record.born,
        until: u64::from_be_bytes(*until),
    })
}

/// Writes one to both tables.
pub fn put(txn: &mut Txn<'_>, kept: &KeptRecord) {
    let record = HistoryRecord {
        born: kept.born,
        number: kept.number,
        value: kept.value.clone(),
    };
    let key = encode(&kept.key, kept.until);
    txn.put(kept_key(kept.number), key.clone());
    txn.put(key, record.encode_to_vec());
}

/// Removes one from both tables.
pub fn delete(txn: &mut Txn<'_>, kept: &KeptRecord) {
    txn.delete(kept_key(kept.number));
    txn.delete(encode(&kept.key, kept.until));
}

/// The record that a value of the table `kept` refers to.
pub fn follow(reader: &(impl Read + ?Sized), key: &[u8]) -> Result<Option<KeptRecord>, StoreError> {
    let value = reader.get(key)?;
    value.map(|value| decode_pair(key, &value)).transpose()
}

/// Reads one by its number.
pub fn get(reader: &(impl Read + ?Sized), number: u64) -> Result<Option<KeptRecord>, StoreError> {
    let key = reader.get(&kept_key(number))?;
    key.map_or(Ok(None), |key| follow(reader, &key))
}

/// Is called with each record until it returns false.
pub type VisitKept<'v> = dyn FnMut(KeptRecord) -> Result<bool, StoreError> + 'v;

/// Visits the records from the number `start` on.
pub fn scan(
    reader: &(impl Read + ?Sized),
    start: u64,
    visit: &mut VisitKept<'_>,
) -> Result<(), StoreError> {
    let table = Key::new(KeyKind::Kept);
    scan_prefix(reader, kept_key(start), table, &mut |_, key| {
        follow(reader, key)?.map_or(Ok(true), &mut *visit)
    })
}

/// Visits the old records of one key that lasted at least until the snapshot `since`, oldest first.
pub fn scan_versions(
    reader: &(impl Read + ?Sized),
    key: &[u8],
    since: u64,
    visit: &mut VisitKept<'_>,
) -> Result<(), StoreError> {
    let (start, end) = (encode(key, since), encode(key, u64::MAX));
    reader.scan(&start, &end, &mut |key, value| {
        visit(decode_pair(key, value)?)
    })
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{Born, decode_pair, encode, kept_key, xattr_born_key};

    #[test]
    fn the_keys_and_born_are_as_documented() {
        let key = encode(&[0x11, b'a'], 2);
        assert_eq!(key, [0xa5, 0x11, b'a', 0, 0, 0, 0, 0, 0, 0, 0, 2]);
        let kept = decode_pair(&key, &[8, 1, 16, 3, 26, 1, 9]).unwrap();
        assert_eq!((kept.born, kept.until, kept.number), (1, 2, 3));
        assert_eq!((kept.key, kept.value), (vec![0x11, b'a'], vec![9]));
        assert!(decode_pair(&key[..9], &[]).is_err());
        assert_eq!(kept_key(3), [0xa6, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(xattr_born_key(&[0x13, 5]), Some(vec![0xa7, 5]));
        assert_eq!(Born { born: 5 }.encode_to_vec(), [0xf8, 2, 5]);
    }
}
