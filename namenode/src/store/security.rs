//! The cluster's own CA, and the machines that it has certified (ADR 70). Level 17.

use cairn_protocol::messages::security::{ClusterAuthority, MachineDescription};
use cairn_protocol::net::Openness;

use super::key::KeyKind;
use super::table::Table;
use super::{Read, StoreError, Txn};

const SECURITY: Table<u64, SecurityRecord> = Table::new(KeyKind::Security, "security record");

/// Every machine that has joined, by the id that its key gives it.
pub const MACHINES: Table<u64, MachineRecord> = Table::new(KeyKind::Machine, "machine");

/// Exists once all namenodes of a cluster with its own CA speak TLS.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SecurityRecord {
    /// The CA, with its key.
    #[prost(message, required, tag = "1")]
    pub authority: ClusterAuthority,
    /// How far the cluster has been secured.
    #[prost(enumeration = "Openness", tag = "2")]
    pub openness: i32,
    /// Callers without a credential may know the keys of chunk tokens up to this id.
    #[prost(uint32, optional, tag = "3")]
    pub last_exposed_key: Option<u32>,
}

/// What a machine's next certificate will say.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MachineRecord {
    /// Its name, hosts and roles.
    #[prost(message, required, tag = "1")]
    pub description: MachineDescription,
    /// Its `SubjectPublicKeyInfo`, in DER form.
    #[prost(bytes = "vec", tag = "2")]
    pub public_key: Vec<u8>,
    /// The record counts only if the CA has the same.
    #[prost(fixed64, tag = "3")]
    pub lineage: u64,
    /// The record stays, because the machine's certificate would otherwise enrol it again.
    #[prost(bool, tag = "4")]
    pub is_removed: bool,
}

/// Reads the record.
pub fn get(read: &impl Read) -> Result<Option<SecurityRecord>, StoreError> {
    SECURITY.get(read, 0)
}

/// Replaces the record.
pub fn put(txn: &mut Txn, record: &SecurityRecord) {
    SECURITY.put(txn, 0, record);
}
