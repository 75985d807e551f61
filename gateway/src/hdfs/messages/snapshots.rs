//! The snapshot calls of `ClientNamenodeProtocol`.

use super::Buffer;
use super::namenode::FileStatus;

messages! {
    /// The second name is the new one of a rename, or the later one of a diff.
    SnapshotRequest {
        1 required string path: String,
        2 optional string name: Option<String>,
        3 optional string second_name: Option<String>,
        4 optional message cursor: Option<DiffCursor>,
    }
    SnapshottableStatus {
        1 required message status: FileStatus,
        2 required uint32 quota: u32,
        3 required uint32 snapshots: u32,
        4 required bytes parent: Vec<u8>,
    }
    SnapshottableListing {
        1 repeated message directories: Vec<SnapshottableStatus>,
    }
    SnapshottableListingReply {
        1 optional message listing: Option<SnapshottableListing>,
    }
    SnapshotStatus {
        1 required message status: FileStatus,
        2 required uint32 id: u32,
        3 required bytes parent: Vec<u8>,
        4 required bool is_deleted: bool,
    }
    SnapshotListing {
        1 repeated message snapshots: Vec<SnapshotStatus>,
    }
    SnapshotListingReply {
        1 optional message listing: Option<SnapshotListing>,
    }
    DiffEntry {
        1 required bytes path: Vec<u8>,
        2 required string label: String,
        3 optional bytes target: Option<Buffer>,
    }
    DiffReport {
        1 required string root: String,
        2 required string from: String,
        3 required string to: String,
        4 repeated message entries: Vec<DiffEntry>,
    }
    DiffReportReply {
        1 required message report: DiffReport,
    }
    DiffListingEntry {
        1 required bytes path: Vec<u8>,
        2 required uint64 directory: u64,
        3 required bool is_reference: bool,
        4 optional bytes target: Option<Buffer>,
        5 optional uint64 file: Option<u64>,
    }
    DiffCursor {
        1 required bytes path: Vec<u8>,
        2 required int32 index: i32,
    }
    DiffListing {
        1 repeated message modified: Vec<DiffListingEntry>,
        2 repeated message created: Vec<DiffListingEntry>,
        3 repeated message deleted: Vec<DiffListingEntry>,
        4 required bool is_from_earlier: bool,
        5 optional message cursor: Option<DiffCursor>,
    }
    DiffListingReply {
        1 required message listing: DiffListing,
    }
}
