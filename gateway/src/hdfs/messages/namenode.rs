//! `ClientNamenodeProtocol`. Calls whose messages have the same shape share a type.

use super::Buffer;
use super::common::{DatanodeInfo, ExtendedBlock, Token};

messages! {
    PathRequest {
        1 required string path: String,
    }
    BooleanReply {
        1 required bool result: bool,
    }
    /// Any message with one integer or enumeration.
    NumberMessage {
        1 required uint64 value: u64,
    }
    Permission {
        1 required uint32 bits: u32,
    }
    LocatedBlock {
        1 required message block: ExtendedBlock,
        2 required uint64 offset: u64,
        3 repeated message locations: Vec<DatanodeInfo>,
        4 required bool corrupt: bool,
        5 required message token: Token,
        6 repeated bool is_cached: Vec<bool>,
        7 repeated int32 storage_types: Vec<i32>,
        8 repeated string storage_ids: Vec<String>,
    }
    LocatedBlocks {
        1 required uint64 file_length: u64,
        2 repeated message blocks: Vec<LocatedBlock>,
        3 required bool under_construction: bool,
        4 optional message last_block: Option<LocatedBlock>,
        5 required bool is_last_block_complete: bool,
    }
    FileStatus {
        1 required int32 file_type: i32,
        2 required bytes name: Vec<u8>,
        3 required uint64 length: u64,
        4 required message permission: Permission,
        5 required string owner: String,
        6 required string group: String,
        7 required uint64 modification_time: u64,
        8 required uint64 access_time: u64,
        9 optional bytes symlink: Option<Buffer>,
        10 optional uint32 replication: Option<u32>,
        11 optional uint64 block_size: Option<u64>,
        12 optional message locations: Option<LocatedBlocks>,
        13 optional uint64 file_id: Option<u64>,
        14 optional int32 children: Option<i32>,
        18 optional uint32 flags: Option<u32>,
    }
    StatusReply {
        1 optional message status: Option<FileStatus>,
    }
    BlockReply {
        1 required message block: LocatedBlock,
    }
    BlockLocationsRequest {
        1 required string path: String,
        2 required uint64 offset: u64,
        3 required uint64 length: u64,
    }
    BlockLocationsReply {
        1 optional message locations: Option<LocatedBlocks>,
    }
    ListingRequest {
        1 required string path: String,
        2 required bytes start_after: Vec<u8>,
        3 required bool need_location: bool,
    }
    Listing {
        1 repeated message entries: Vec<FileStatus>,
        2 required uint32 remaining: u32,
    }
    ListingReply {
        1 optional message listing: Option<Listing>,
    }
    BatchedListingRequest {
        1 repeated string paths: Vec<String>,
        2 required message cursor: BatchCursor,
        3 required bool need_location: bool,
    }
    /// Cairn's own. Clients echo it as bytes.
    BatchCursor {
        1 required uint32 path_index: u32,
        2 required bytes start_after: Vec<u8>,
    }
    RemoteException {
        1 required string class: String,
        2 required string message: String,
    }
    PartialListing {
        1 repeated message entries: Vec<FileStatus>,
        2 required uint32 path_index: u32,
        3 optional message exception: Option<RemoteException>,
    }
    BatchedListingReply {
        1 repeated message listings: Vec<PartialListing>,
        2 required bool has_more: bool,
        3 required message cursor: BatchCursor,
    }
    CreateRequest {
        1 required string path: String,
        2 required message masked: Permission,
        3 required string client: String,
        4 required uint32 flags: u32,
        5 required bool create_parent: bool,
        6 required uint32 replication: u32,
        7 required uint64 block_size: u64,
        9 optional message unmasked: Option<Permission>,
        10 optional string erasure_coding_policy: Option<String>,
    }
    ClientPathRequest {
        1 required string path: String,
        2 required string client: String,
    }
    AppendReply {
        2 optional message status: Option<FileStatus>,
    }
    AddBlockRequest {
        1 required string path: String,
        2 required string client: String,
        3 optional message previous: Option<ExtendedBlock>,
        4 repeated message excluded: Vec<DatanodeInfo>,
        5 optional uint64 file_id: Option<u64>,
        6 repeated string favored: Vec<String>,
    }
    AbandonBlockRequest {
        1 required message block: ExtendedBlock,
        3 required string client: String,
    }
    AdditionalDatanodeRequest {
        2 required message block: ExtendedBlock,
        3 repeated message existing: Vec<DatanodeInfo>,
        4 repeated message excluded: Vec<DatanodeInfo>,
        5 required uint32 count: u32,
        6 required string client: String,
    }
    UpdateBlockRequest {
        1 required message block: ExtendedBlock,
        2 required string client: String,
    }
    UpdatePipelineRequest {
        1 required string client: String,
        2 required message block: ExtendedBlock,
    }
    FsyncRequest {
        1 required string path: String,
        2 required string client: String,
        3 optional sint64 last_block_length: Option<i64>,
        4 optional uint64 file_id: Option<u64>,
    }
    CompleteRequest {
        1 required string path: String,
        2 required string client: String,
        3 optional message last: Option<ExtendedBlock>,
        4 optional uint64 file_id: Option<u64>,
    }
    RenewLeaseRequest {
        1 required string client: String,
    }
    MkdirsRequest {
        1 required string path: String,
        2 required message masked: Permission,
        3 required bool create_parent: bool,
        4 optional message unmasked: Option<Permission>,
    }
    RenameRequest {
        1 required string source: String,
        2 required string target: String,
        3 optional bool overwrite: Option<bool>,
    }
    DeleteRequest {
        1 required string path: String,
        2 required bool recursive: bool,
    }
    ConcatRequest {
        1 required string target: String,
        2 repeated string sources: Vec<String>,
    }
    /// A length, a replication or an access mask.
    PathNumberRequest {
        1 required string path: String,
        2 required uint64 value: u64,
    }
    PathTextRequest {
        1 required string path: String,
        2 required string text: String,
    }
    SymlinkRequest {
        1 required string target: String,
        2 required string link: String,
        4 required bool create_parent: bool,
    }
    SetPermissionRequest {
        1 required string path: String,
        2 required message permission: Permission,
    }
    SetOwnerRequest {
        1 required string path: String,
        2 optional string user: Option<String>,
        3 optional string group: Option<String>,
    }
    SetTimesRequest {
        1 required string path: String,
        2 required uint64 mtime: u64,
        3 required uint64 atime: u64,
    }
    AclEntry {
        1 required uint32 kind: u32,
        2 required uint32 scope: u32,
        3 required uint32 permissions: u32,
        4 optional string name: Option<String>,
    }
    AclRequest {
        1 required string path: String,
        2 repeated message entries: Vec<AclEntry>,
    }
    AclStatus {
        1 required string owner: String,
        2 required string group: String,
        3 required bool sticky: bool,
        4 repeated message entries: Vec<AclEntry>,
        5 optional message permission: Option<Permission>,
    }
    AclStatusReply {
        1 required message status: AclStatus,
    }
    Xattr {
        1 required uint32 namespace: u32,
        2 required string name: String,
        3 optional bytes value: Option<Buffer>,
    }
    /// Setting and removing take one attribute.
    XattrsRequest {
        1 required string path: String,
        2 repeated message xattrs: Vec<Xattr>,
        3 optional uint32 flags: Option<u32>,
    }
    XattrsReply {
        1 repeated message xattrs: Vec<Xattr>,
    }
    ContentSummary {
        1 required uint64 length: u64,
        2 required uint64 files: u64,
        3 required uint64 directories: u64,
        4 required uint64 quota: u64,
        5 required uint64 space: u64,
        6 required uint64 space_quota: u64,
        12 optional string erasure_coding_policy: Option<String>,
    }
    ContentSummaryReply {
        1 required message summary: ContentSummary,
    }
    QuotaUsage {
        1 required uint64 names: u64,
        2 required uint64 quota: u64,
        3 required uint64 space: u64,
        4 required uint64 space_quota: u64,
    }
    SetQuotaRequest {
        1 required string path: String,
        2 required int64 names: i64,
        3 required int64 space: i64,
        4 optional uint32 storage_type: Option<u32>,
    }
    QuotaUsageReply {
        1 required message usage: QuotaUsage,
    }
    FsStatsReply {
        1 required uint64 capacity: u64,
        2 required uint64 used: u64,
        3 required uint64 remaining: u64,
        4 required uint64 under_replicated: u64,
        5 required uint64 corrupt: u64,
        6 required uint64 missing: u64,
        9 required uint64 pending_deletion: u64,
    }
    ServerDefaults {
        1 required uint64 block_size: u64,
        2 required uint32 bytes_per_checksum: u32,
        3 required uint32 write_packet_size: u32,
        4 required uint32 replication: u32,
        5 required uint32 file_buffer_size: u32,
        6 optional bool encrypts_data: Option<bool>,
        8 optional int32 checksum_type: Option<i32>,
        9 optional string key_provider: Option<String>,
        10 required uint32 storage_policy: u32,
    }
    ServerDefaultsReply {
        1 required message defaults: ServerDefaults,
    }
    StorageTypes {
        1 repeated int32 types: Vec<i32>,
    }
    StoragePolicy {
        1 required uint32 id: u32,
        2 required string name: String,
        3 required message creation: StorageTypes,
        5 required message replication_fallback: StorageTypes,
    }
    /// One policy or all of them.
    StoragePoliciesReply {
        1 repeated message policies: Vec<StoragePolicy>,
    }
    /// A page of encryption zones, cache pools or the like, without entries.
    EmptyPageReply {
        2 required bool has_more: bool,
    }
}
