//! The trash: deleted and replaced names that can be restored (ADR 23). Needs feature level 5.

use super::common::{Attributes, Caller, Location};

/// Asks the leader for one page of the entries at and below a path that the caller may see.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ListTrashRequest {
    /// The caller.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// An absolute path, which need not exist. Symbolic links in it are not followed.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// The `next` of the previous page; 0 for the first page.
    #[prost(uint64, tag = "3")]
    pub cursor: u64,
    /// True lists every entry, oldest first, with the deleted directories above the path, and waits
    /// for removed trees to be swept. False lists the newest first, and omits the contents of deleted
    /// directories below the path.
    #[prost(bool, tag = "4")]
    pub complete: bool,
}

/// One page of the trash. It may be empty although more pages follow.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrashPage {
    /// The entries.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<TrashEntry>,
    /// The cursor of the next page; absent after the last.
    #[prost(uint64, optional, tag = "2")]
    pub next: Option<u64>,
    /// The page ends at a tree that is still being swept: pause before the next request.
    #[prost(bool, tag = "3")]
    pub is_waiting: bool,
    /// How long entries are kept; 0 if the trash is off.
    #[prost(uint64, tag = "4")]
    pub retention_ms: u64,
    /// The trash is turned off for the path or for a directory above it.
    #[prost(bool, tag = "5")]
    pub is_exempt: bool,
}

/// One deleted or replaced name.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrashEntry {
    /// Identifies the entry. Later entries have higher ids.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The path that the name would have today.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// The inode of the directory that held the name.
    #[prost(uint64, tag = "3")]
    pub directory: u64,
    /// That directory is in the trash too.
    #[prost(bool, tag = "4")]
    pub is_directory_deleted: bool,
    /// The inode that the name referred to.
    #[prost(message, required, tag = "5")]
    pub attributes: Attributes,
    /// The user who deleted it.
    #[prost(uint32, tag = "6")]
    pub deleter: u32,
    /// When it was deleted.
    #[prost(uint64, tag = "7")]
    pub deleted_ns: u64,
    /// Another inode took over the name.
    #[prost(bool, tag = "8")]
    pub is_replaced: bool,
    /// A directory that was removed in one step with its contents, which have the same time.
    #[prost(bool, tag = "9")]
    pub is_tree: bool,
}

/// Gives the inode of a trash entry a name again, and removes the entry. A directory comes back
/// empty. Fails with `WouldBlock` while it is being swept.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RestoreTrash {
    /// The id of the entry.
    #[prost(uint64, tag = "1")]
    pub entry: u64,
    /// The new name, which must be free.
    #[prost(message, required, tag = "2")]
    pub location: Location,
}

/// Deletes trash entries for good, with all entries below them. Those that do not exist, or that
/// the caller may not see, are skipped.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PurgeTrash {
    /// The ids of the entries, at most 1,024.
    #[prost(uint64, repeated, tag = "1")]
    pub entries: Vec<u64>,
}

/// Turns the trash off or on again for a directory and everything below it. Only its owner may.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetTrashExempt {
    /// The directory.
    #[prost(message, required, tag = "1")]
    pub location: Location,
    /// True turns the trash off.
    #[prost(bool, tag = "2")]
    pub exempt: bool,
}
