//! `DataTransferProtocol`.

use super::common::{DatanodeInfo, ExtendedBlock, Token};

/// `Status`.
pub(crate) const SUCCESS: i32 = 0;
pub(crate) const ERROR: i32 = 1;
pub(crate) const ERROR_CHECKSUM: i32 = 2;
pub(crate) const ERROR_ACCESS_TOKEN: i32 = 5;
pub(crate) const OOB_RESTART: i32 = 8;

messages! {
    BaseHeader {
        1 required message block: ExtendedBlock,
        2 optional message token: Option<Token>,
    }
    ClientHeader {
        1 required message base: BaseHeader,
        2 required string client: String,
    }
    Checksum {
        1 required int32 kind: i32,
        2 required uint32 bytes_per_checksum: u32,
    }
    ReadBlock {
        1 required message header: ClientHeader,
        2 required uint64 offset: u64,
        3 required uint64 length: u64,
    }
    WriteBlock {
        1 required message header: ClientHeader,
        2 repeated message targets: Vec<DatanodeInfo>,
        4 required int32 stage: i32,
        6 required uint64 min_bytes_received: u64,
        9 required message checksum: Checksum,
    }
    TransferBlock {
        1 required message header: ClientHeader,
    }
    ChecksumOptions {
        1 optional int32 kind: Option<i32>,
    }
    BlockChecksum {
        1 required message header: BaseHeader,
        2 optional message options: Option<ChecksumOptions>,
    }
    ChecksumReply {
        1 required uint32 bytes_per_crc: u32,
        2 required uint64 crcs_per_block: u64,
        3 required bytes checksum: Vec<u8>,
        4 optional int32 crc_type: Option<i32>,
        5 optional message options: Option<ChecksumOptions>,
    }
    ReadChecksum {
        1 required message checksum: Checksum,
        2 required uint64 offset: u64,
    }
    BlockReply {
        1 required int32 status: i32,
        2 optional string first_bad_link: Option<String>,
        3 optional message checksum: Option<ChecksumReply>,
        4 optional message read: Option<ReadChecksum>,
        5 optional string message: Option<String>,
    }
    PacketHeader {
        1 required sfixed64 offset_in_block: i64,
        2 required sfixed64 sequence: i64,
        3 required bool is_last: bool,
        4 required sfixed32 length: i32,
        5 optional bool sync: Option<bool>,
    }
    PipelineAck {
        1 required sint64 sequence: i64,
        2 repeated int32 replies: Vec<i32>,
    }
}
