//! Encryption at rest: what nodes report about their directories, and the requirement (ADR 61).

use super::common::Caller;

/// Whether a directory is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
pub enum EncryptionKind {
    /// The kernel does not show it, or the node has not reported it.
    Unknown = 0,
    /// The kernel does not encrypt it.
    None = 1,
    /// The operator has declared it encrypted. Nothing has verified that.
    Declared = 2,
    /// It lies on dm-crypt.
    DmCrypt = 3,
    /// It has an fscrypt policy.
    Fscrypt = 4,
}

impl EncryptionKind {
    /// Its name, for people and for JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::None => "none",
            Self::Declared => "declared",
            Self::DmCrypt => "dm-crypt",
            Self::Fscrypt => "fscrypt",
        }
    }

    /// Whether it may hold data while the cluster requires encryption.
    pub fn is_sufficient(self) -> bool {
        self >= Self::Declared
    }
}

/// A namenode's directory or a datanode's volume.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DirectoryEncryption {
    /// Its path on the node.
    #[prost(string, tag = "1")]
    pub path: String,
    /// Absent if the node could not open it. The leader then keeps the earlier answer.
    #[prost(enumeration = "EncryptionKind", optional, tag = "2")]
    pub kind: Option<i32>,
}

impl DirectoryEncryption {
    /// Describes one directory.
    pub fn new(path: &std::path::Path, kind: Option<EncryptionKind>) -> Self {
        Self {
            path: path.display().to_string(),
            kind: kind.map(i32::from),
        }
    }
}

/// All directories of one node. The namenodes store it for each datanode.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EncryptionReport {
    /// Empty if the node has never reported.
    #[prost(message, repeated, tag = "1")]
    pub directories: Vec<DirectoryEncryption>,
}

impl EncryptionReport {
    /// What keeps the node from meeting the requirement, if anything does.
    pub fn objection(&self) -> Option<String> {
        if self.directories.is_empty() {
            return Some("it has not reported its directories".to_owned());
        }
        let mut directories = self.directories.iter();
        let weak = directories.find(|it| !it.kind().is_sufficient())?;
        Some(match weak.kind() {
            EncryptionKind::None => format!("{} is not encrypted", weak.path),
            _ => format!("{} is not known to be encrypted", weak.path),
        })
    }
}

/// Asks the leader for one page of nodes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EncryptionStatusRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The lowest id of a datanode. The page that starts at 0 lists the namenodes too.
    #[prost(uint64, tag = "2")]
    pub start: u64,
}

/// One page of nodes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EncryptionStatusReply {
    /// The cluster requires encryption at rest.
    #[prost(bool, tag = "1")]
    pub is_required: bool,
    /// Namenodes first, then datanodes by id.
    #[prost(message, repeated, tag = "2")]
    pub nodes: Vec<NodeEncryption>,
    /// The `start` of the next page, or 0 after the last.
    #[prost(uint64, tag = "3")]
    pub next: u64,
}

/// One namenode or datanode.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NodeEncryption {
    /// False for a datanode.
    #[prost(bool, tag = "1")]
    pub is_namenode: bool,
    /// Its id.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// Its address.
    #[prost(string, tag = "3")]
    pub address: String,
    /// A datanode's last report, or a namenode's present one.
    #[prost(message, required, tag = "4")]
    pub report: EncryptionReport,
}

impl NodeEncryption {
    /// `namenode` or `datanode`.
    pub fn role(&self) -> &'static str {
        match self.is_namenode {
            true => "namenode",
            false => "datanode",
        }
    }
}

/// Sets or lifts the requirement. The reply is empty.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RequireEncryptionRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// False lifts it.
    #[prost(bool, tag = "2")]
    pub is_required: bool,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn field_numbers_are_locked_and_a_later_kind_is_insufficient() {
        let page =
            b"\x08\x01\x12\x10\x08\x01\x10\x02\x1a\x01a\x22\x07\x0a\x05\x0a\x01p\x10\x04\x18\x03";
        let page = EncryptionStatusReply::decode(&page[..]).unwrap();
        let node = &page.nodes[0];
        assert_eq!((page.is_required, page.next), (true, 3));
        assert_eq!((node.role(), node.id, &*node.address), ("namenode", 2, "a"));
        let fscrypt = DirectoryEncryption::new("p".as_ref(), Some(EncryptionKind::Fscrypt));
        assert_eq!(node.report.directories, [fscrypt]);
        assert_eq!(node.report.objection(), None);
        let later = EncryptionReport::decode(&b"\x0a\x05\x0a\x01p\x10\x09"[..]).unwrap();
        assert_eq!(later.objection().unwrap(), "p is not known to be encrypted");
    }
}
