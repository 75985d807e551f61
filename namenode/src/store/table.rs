//! Typed access to the rows of one [`KeyKind`]. The types of a table determine its stored bytes.

use std::fmt::Display;
use std::marker::PhantomData;

use cairn_protocol::ids::{ChunkId, DatanodeId, InodeId, MapId, SessionId};
use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind, KeyReader};
use super::read::{Read, scan_kind, scan_prefix};
use super::txn::Txn;

type Result<T> = std::result::Result<T, StoreError>;

/// A part of a key, which is stored as a big-endian integer. Its default sorts first.
pub trait Field: Copy + Default + Display {
    /// Appends the field to a key.
    fn write(self, key: Key) -> Key;
    /// Takes the field from the front of a key.
    fn read(reader: &mut KeyReader<'_>) -> Result<Self>;
}

macro_rules! fields {
    ($width:ident: $($field:ty),*) => {
        $(impl Field for $field {
            fn write(self, key: Key) -> Key {
                key.$width(self.into())
            }

            fn read(reader: &mut KeyReader<'_>) -> Result<Self> {
                reader.$width().map(Self::from)
            }
        })*
    };
}

fields!(u32: u32);
fields!(u64: u64, ChunkId, DatanodeId, InodeId, MapId, SessionId);

/// Two fields as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pair<A, B>(pub A, pub B);

impl<A: Field, B: Field> Display for Pair<A, B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}", self.0, self.1)
    }
}

impl<A: Field, B: Field> Field for Pair<A, B> {
    fn write(self, key: Key) -> Key {
        self.1.write(self.0.write(key))
    }

    fn read(reader: &mut KeyReader<'_>) -> Result<Self> {
        Ok(Self(A::read(reader)?, B::read(reader)?))
    }
}

/// Decodes a value, or returns the reason why it is corrupt.
type Decoder<V> = fn(&[u8]) -> std::result::Result<V, String>;

/// A map from one field to a value.
pub struct Table<K, V> {
    kind: KeyKind,
    /// Precedes the key in an error.
    noun: &'static str,
    encoder: fn(&V) -> Vec<u8>,
    decoder: Decoder<V>,
    key: PhantomData<K>,
}

impl<K: Field, V: Message + Default> Table<K, V> {
    /// A table of protobuf messages.
    pub(super) const fn new(kind: KeyKind, noun: &'static str) -> Self {
        Self::with_codec(kind, noun, V::encode_to_vec, |bytes| {
            V::decode(bytes).map_err(|error| error.to_string())
        })
    }
}

impl<K: Field, V> Table<K, V> {
    pub(super) const fn with_codec(
        kind: KeyKind,
        noun: &'static str,
        encoder: fn(&V) -> Vec<u8>,
        decoder: Decoder<V>,
    ) -> Self {
        Self {
            kind,
            noun,
            encoder,
            decoder,
            key: PhantomData,
        }
    }

    /// The key of a row.
    pub fn encode(&self, id: K) -> Vec<u8> {
        id.write(Key::new(self.kind)).finish()
    }

    /// The field in a key.
    pub fn decode(&self, key: &[u8]) -> Result<K> {
        let mut reader = KeyReader::new(self.kind, key)?;
        let id = K::read(&mut reader)?;
        reader.finish().map(|()| id)
    }

    /// Decodes the value of the row `id`.
    pub fn decode_value(&self, id: K, value: &[u8]) -> Result<V> {
        (self.decoder)(value)
            .map_err(|reason| StoreError::corrupt(format!("{} {id}", self.noun), reason))
    }

    /// Decodes a whole row.
    pub fn decode_pair(&self, key: &[u8], value: &[u8]) -> Result<(K, V)> {
        let id = self.decode(key)?;
        Ok((id, self.decode_value(id, value)?))
    }

    /// Reads a row.
    pub fn get(&self, reader: &(impl Read + ?Sized), id: K) -> Result<Option<V>> {
        let mut found = None;
        reader.with_value(&self.encode(id), &mut |value| {
            found = Some(self.decode_value(id, value))
        })?;
        found.transpose()
    }

    /// Whether a row exists.
    pub fn contains(&self, reader: &(impl Read + ?Sized), id: K) -> Result<bool> {
        Ok(reader.get(&self.encode(id))?.is_some())
    }

    /// Adds or replaces a row.
    pub fn put(&self, txn: &mut Txn<'_>, id: K, value: &V) {
        txn.put(self.encode(id), (self.encoder)(value));
    }

    /// Removes a row.
    pub fn delete(&self, txn: &mut Txn<'_>, id: K) {
        txn.delete(self.encode(id));
    }

    /// Writes a row, or removes it if there is no value.
    pub(super) fn set(&self, txn: &mut Txn<'_>, id: K, value: Option<&V>) {
        match value {
            Some(value) => self.put(txn, id, value),
            None => self.delete(txn, id),
        }
    }

    /// Visits the rows from `start` on, in order, until `visit` returns false.
    pub fn scan(
        &self,
        reader: &(impl Read + ?Sized),
        start: K,
        visit: &mut dyn FnMut(K, V) -> Result<bool>,
    ) -> Result<()> {
        let (start, table) = (self.encode(start), Key::new(self.kind));
        scan_prefix(reader, start, table, &mut |key, value| {
            let (id, value) = self.decode_pair(key, value)?;
            visit(id, value)
        })
    }

    /// Reads up to `limit` rows from `start` on. `limit` is at least 1.
    pub fn page(
        &self,
        reader: &(impl Read + ?Sized),
        start: K,
        limit: usize,
    ) -> Result<Vec<(K, V)>> {
        let mut rows = Vec::new();
        self.scan(reader, start, &mut |id, value| {
            rows.push((id, value));
            Ok(rows.len() < limit)
        })?;
        Ok(rows)
    }

    /// Reads all rows of a table whose size is limited.
    pub fn all(&self, reader: &(impl Read + ?Sized)) -> Result<Vec<(K, V)>> {
        self.page(reader, K::default(), usize::MAX)
    }
}

/// The members `M` of each group `G`. A key holds both fields, and the value is empty.
pub struct Index<G, M>(KeyKind, PhantomData<(G, M)>);

impl<G: Field, M: Field> Index<G, M> {
    pub(super) const fn new(kind: KeyKind) -> Self {
        Self(kind, PhantomData)
    }

    fn prefix(&self, group: G) -> Key {
        group.write(Key::new(self.0))
    }

    /// The key of a row.
    pub fn encode(&self, group: G, member: M) -> Vec<u8> {
        member.write(self.prefix(group)).finish()
    }

    /// The fields in a key.
    pub fn decode(&self, key: &[u8]) -> Result<(G, M)> {
        let mut reader = KeyReader::new(self.0, key)?;
        let fields = (G::read(&mut reader)?, M::read(&mut reader)?);
        reader.finish().map(|()| fields)
    }

    /// Whether the group has this member.
    pub fn contains(&self, reader: &(impl Read + ?Sized), group: G, member: M) -> Result<bool> {
        Ok(reader.get(&self.encode(group, member))?.is_some())
    }

    /// Adds a member.
    pub fn put(&self, txn: &mut Txn<'_>, group: G, member: M) {
        txn.put(self.encode(group, member), Vec::new());
    }

    /// Removes a member.
    pub fn delete(&self, txn: &mut Txn<'_>, group: G, member: M) {
        txn.delete(self.encode(group, member));
    }

    /// Visits a group's members from `start` on, in order, until `visit` returns false.
    pub fn scan(
        &self,
        reader: &(impl Read + ?Sized),
        group: G,
        start: M,
        visit: &mut dyn FnMut(M) -> Result<bool>,
    ) -> Result<()> {
        let (start, group) = (self.encode(group, start), self.prefix(group));
        scan_prefix(reader, start, group, &mut |key, _| {
            visit(self.decode(key)?.1)
        })
    }

    /// Visits the members of all groups, until `visit` returns false.
    pub fn scan_all(&self, reader: &impl Read, visit: &mut dyn FnMut(M) -> bool) -> Result<()> {
        scan_kind(reader, self.0, &mut |key, _| Ok(visit(self.decode(key)?.1)))
    }

    /// Reads up to `limit` members from `start` on. `limit` is at least 1.
    pub fn page(&self, reader: &impl Read, group: G, start: M, limit: usize) -> Result<Vec<M>> {
        let mut members = Vec::new();
        self.scan(reader, group, start, &mut |member| {
            members.push(member);
            Ok(members.len() < limit)
        })?;
        Ok(members)
    }
}

/// A map from a run of bytes to an id, which is stored as a big-endian `u64`.
pub struct IdTable<Id> {
    kind: KeyKind,
    /// Names a row in an error.
    noun: &'static str,
    id: PhantomData<Id>,
}

impl<Id: From<u64> + Into<u64>> IdTable<Id> {
    pub(super) const fn new(kind: KeyKind, noun: &'static str) -> Self {
        Self {
            kind,
            noun,
            id: PhantomData,
        }
    }

    fn encode(&self, name: &[u8]) -> Vec<u8> {
        Key::new(self.kind).bytes(name).finish()
    }

    /// Reads a row.
    pub fn get(&self, reader: &(impl Read + ?Sized), name: &[u8]) -> Result<Option<Id>> {
        let decode = |value: Vec<u8>| key::decode_id(&value, || self.noun.into()).map(Id::from);
        reader.get(&self.encode(name))?.map(decode).transpose()
    }

    /// Adds or replaces a row.
    pub fn put(&self, txn: &mut Txn<'_>, name: &[u8], id: Id) {
        txn.put(self.encode(name), id.into().to_be_bytes().to_vec());
    }

    /// Removes a row.
    pub fn delete(&self, txn: &mut Txn<'_>, name: &[u8]) {
        txn.delete(self.encode(name));
    }
}
