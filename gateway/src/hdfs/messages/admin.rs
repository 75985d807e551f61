//! The messages of reports for operators and monitoring.

use super::common::DatanodeId;

messages! {
    /// Groups or policies.
    NameList {
        1 repeated string names: Vec<String>,
    }
    ReplicatedStatsReply {
        1 required uint64 under_replicated: u64,
        2 required uint64 corrupt: u64,
        3 required uint64 missing: u64,
        4 required uint64 missing_unreplicated: u64,
        5 required uint64 in_future: u64,
        6 required uint64 pending_deletion: u64,
    }
    ErasureCodedStatsReply {
        1 required uint64 low_redundancy: u64,
        2 required uint64 corrupt: u64,
        3 required uint64 missing: u64,
        4 required uint64 in_future: u64,
        5 required uint64 pending_deletion: u64,
    }
    /// `DatanodeInfoProto` with the figures that block locations leave out.
    DatanodeReport {
        1 required message id: DatanodeId,
        2 required uint64 capacity: u64,
        3 required uint64 used: u64,
        4 required uint64 remaining: u64,
        5 required uint64 pool_used: u64,
        6 required uint64 last_contact_ms: u64,
        7 required uint32 transfers: u32,
        8 optional string rack: Option<String>,
        9 required uint64 used_by_others: u64,
        10 required int32 admin_state: i32,
        17 required int32 blocks: i32,
    }
    DatanodeReportReply {
        1 repeated message datanodes: Vec<DatanodeReport>,
    }
    /// Its state and type default to `NORMAL` and `DISK`.
    Storage {
        1 required string id: String,
    }
    StorageReport {
        1 required string id: String,
        2 required bool failed: bool,
        3 required uint64 capacity: u64,
        4 required uint64 used: u64,
        5 required uint64 remaining: u64,
        6 required uint64 pool_used: u64,
        7 required message storage: Storage,
        8 required uint64 used_by_others: u64,
        9 required string mount: String,
    }
    DatanodeStorages {
        1 required message datanode: DatanodeReport,
        2 repeated message storages: Vec<StorageReport>,
    }
    StorageReportReply {
        1 repeated message datanodes: Vec<DatanodeStorages>,
    }
    OpenFilesRequest {
        1 required uint64 after: u64,
        2 repeated int32 types: Vec<i32>,
        3 optional string path: Option<String>,
    }
    OpenFile {
        1 required uint64 id: u64,
        2 required string path: String,
        3 required string client_name: String,
        4 required string client_machine: String,
    }
    OpenFilesReply {
        1 repeated message files: Vec<OpenFile>,
        2 required bool has_more: bool,
        3 repeated int32 types: Vec<i32>,
    }
    CorruptFiles {
        1 repeated string paths: Vec<String>,
        2 required string cookie: String,
    }
    CorruptFilesReply {
        1 required message page: CorruptFiles,
    }
}
