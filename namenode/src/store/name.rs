//! Table `name`: the users and groups that got their id from the cluster, by id.

use cairn_protocol::messages::names::NameEntry;
use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind, KeyReader};
use super::read::Read;
use super::txn::Txn;

/// The fields that a record has after those of its [`NameEntry`]. Level 11.
#[derive(Clone, PartialEq, Message)]
struct Flags {
    #[prost(bool, tag = "270")]
    is_provisional: bool,
}

/// `0x72, id: u32`
pub fn encode(id: u32) -> Vec<u8> {
    Key::new(KeyKind::Name).u32(id).finish()
}

/// The id in a key.
pub fn decode(key: &[u8]) -> Result<u32, StoreError> {
    let mut reader = KeyReader::new(KeyKind::Name, key)?;
    let id = reader.u32()?;
    reader.finish()?;
    Ok(id)
}

/// Reads an entry.
pub fn get(reader: &(impl Read + ?Sized), id: u32) -> Result<Option<NameEntry>, StoreError> {
    key::get_record(reader, &encode(id), || format!("name of id {id}"))
}

/// Writes an entry.
pub fn put(txn: &mut Txn<'_>, entry: &NameEntry) {
    txn.put(encode(entry.id), entry.encode_to_vec());
}

/// Writes an entry that yields to an account of the same name.
pub fn put_provisional(txn: &mut Txn<'_>, entry: &NameEntry) {
    let flags = Flags {
        is_provisional: true,
    };
    txn.put(
        encode(entry.id),
        [entry.encode_to_vec(), flags.encode_to_vec()].concat(),
    );
}

/// Whether the entry exists and yields to an account of the same name.
pub fn is_provisional(reader: &impl Read, id: u32) -> Result<bool, StoreError> {
    let flags: Option<Flags> = key::get_record(reader, &encode(id), || format!("name of id {id}"))?;
    Ok(flags.is_some_and(|flags| flags.is_provisional))
}

/// Removes an entry.
pub fn delete(txn: &mut Txn<'_>, id: u32) {
    txn.delete(encode(id));
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};

    #[test]
    fn the_key_is_as_documented() {
        let key = encode(0x0102);
        assert_eq!(key, [0x72, 0, 0, 1, 2]);
        assert_eq!(decode(&key).unwrap(), 0x0102);
        assert!(decode(&key[..4]).is_err());
    }
}
