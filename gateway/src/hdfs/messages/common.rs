//! Messages that both protocols use.

/// `ChecksumTypeProto`.
pub(crate) const CHECKSUM_NONE: i32 = 0;
pub(crate) const CHECKSUM_CRC32: i32 = 1;
pub(crate) const CHECKSUM_CRC32C: i32 = 2;

messages! {
    ExtendedBlock {
        1 required string pool_id: String,
        2 required uint64 block_id: u64,
        3 required uint64 generation_stamp: u64,
        4 optional uint64 length: Option<u64>,
    }
    Token {
        1 required bytes identifier: Vec<u8>,
        2 required bytes password: Vec<u8>,
        3 required string kind: String,
        4 required string service: String,
    }
    DatanodeId {
        1 required string ip_address: String,
        2 required string host_name: String,
        3 required string uuid: String,
        4 required uint32 transfer_port: u32,
        5 required uint32 info_port: u32,
        6 required uint32 ipc_port: u32,
    }
    DatanodeInfo {
        1 required message id: DatanodeId,
        8 optional string rack: Option<String>,
    }
    /// Cairn's own: the identifier of a block token without security. It proves nothing.
    BlockGrant {
        1 required string user: String,
        2 required uint64 version: u64,
        3 required string first_location: String,
        250 optional message ids: Option<UserIds>,
    }
    /// A user as the namenode resolved it. A datanode may lack the account.
    UserIds {
        1 required uint32 uid: u32,
        2 required uint32 gid: u32,
        3 repeated uint32 groups: Vec<u32>,
    }
}
