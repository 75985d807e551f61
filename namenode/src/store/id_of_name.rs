//! Table `id of name`: the index of table `name` by kind and name.

use cairn_protocol::messages::names::{NameEntry, NameKind};

use super::error::StoreError;
use super::key::{Key, KeyKind};
use super::read::Read;
use super::txn::Txn;

/// `0x73, kind: u8, name: bytes`
pub fn encode(kind: NameKind, name: &str) -> Vec<u8> {
    let key = Key::new(KeyKind::IdOfName).u8(kind as u8);
    key.bytes(name.as_bytes()).finish()
}

/// The id in a value: a big-endian u32.
pub fn decode_value(value: &[u8]) -> Result<u32, StoreError> {
    let bytes = value.try_into();
    let bytes = bytes.map_err(|_| StoreError::corrupt("id of a name", "not 4 bytes"))?;
    Ok(u32::from_be_bytes(bytes))
}

/// The id of a user or group.
pub fn get(
    reader: &(impl Read + ?Sized),
    kind: NameKind,
    name: &str,
) -> Result<Option<u32>, StoreError> {
    let value = reader.get(&encode(kind, name))?;
    value.as_deref().map(decode_value).transpose()
}

/// Indexes an entry.
pub fn put(txn: &mut Txn<'_>, entry: &NameEntry) {
    let key = encode(entry.kind(), &entry.name);
    txn.put(key, entry.id.to_be_bytes().to_vec());
}

/// Removes an entry from the index.
pub fn delete(txn: &mut Txn<'_>, entry: &NameEntry) {
    txn.delete(encode(entry.kind(), &entry.name));
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::names::NameKind;

    use super::encode;

    #[test]
    fn the_key_is_as_documented() {
        assert_eq!(encode(NameKind::User, "ab"), [0x73, 1, b'a', b'b']);
        assert_eq!(encode(NameKind::Group, "ab"), [0x73, 2, b'a', b'b']);
    }
}
