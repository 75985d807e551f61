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
    /// Also lists the entries whose [`Fate`] is not `Kept`.
    #[prost(bool, tag = "140")]
    pub with_tombstones: bool,
    /// Asks all mounts to flush their pending deletions first.
    #[prost(bool, tag = "141")]
    pub flushes_mounts: bool,
    /// If not empty, lists only the names that contain this text in any case, including those in
    /// deleted directories.
    #[prost(string, tag = "142")]
    pub name: String,
    /// The namenode may skip entries that were deleted before this time.
    #[prost(fixed64, tag = "200")]
    pub since_ns: u64,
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
    /// One for each entry of a single page.
    #[prost(message, repeated, tag = "140")]
    pub details: Vec<TrashDetails>,
    /// The latest deletion whose entry has expired.
    #[prost(uint64, tag = "141")]
    pub expired_ns: u64,
}

/// What a client knows about the program that deletes a name.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct DeletionOrigin {
    /// The user to record in place of the caller. Ignored unless the caller is the superuser.
    #[prost(uint32, optional, tag = "1")]
    pub deleter: Option<u32>,
    /// Identifies a run, which is the names that one program deletes in a row, by the time of its
    /// start. 0 if the deletion stands alone.
    #[prost(fixed64, tag = "2")]
    pub run_ns: u64,
    /// What else the program did.
    #[prost(enumeration = "DeletionKind", tag = "3")]
    pub kind: i32,
}

impl DeletionOrigin {
    /// A deletion that the caller asks for directly.
    pub fn plain() -> Self {
        Self {
            kind: DeletionKind::Plain as i32,
            ..Self::default()
        }
    }
}

/// How the program that deleted a name relates to the file. Numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum DeletionKind {
    /// The client or the cluster is too old to say, or a mount cannot see the process.
    Unknown = 0,
    /// It only deletes, as `rm` does, or it does not use a mount.
    Plain = 1,
    /// It writes other files, as `git gc` and `rsync --delete` do.
    ByWriter = 2,
    /// It created this file or opened it for writing: a journal, a lock file, a temporary file.
    OwnFile = 3,
}

/// What has become of an entry. Numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Fate {
    /// It can be restored.
    Kept = 0,
    /// It was restored.
    Restored = 1,
    /// A user purged it.
    Purged = 2,
    /// The leader purged it early for its space.
    Evicted = 3,
    /// Only in listings: it lies in a directory of the caller, who may not use it. It has no
    /// attributes, and `?` for a name.
    Foreign = 4,
}

/// What an entry records from feature level 9 on. It is also stored.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TrashDetails {
    /// As in [`DeletionOrigin`].
    #[prost(fixed64, tag = "1")]
    pub run_ns: u64,
    /// As in [`DeletionOrigin`].
    #[prost(enumeration = "DeletionKind", tag = "2")]
    pub kind: i32,
    /// How long before `deleted_ns` a mount acknowledged the deletion.
    #[prost(uint64, tag = "3")]
    pub delay_ns: u64,
    /// Any other than `Kept` makes the entry a tombstone, which keeps no inode.
    #[prost(enumeration = "Fate", tag = "4")]
    pub fate: i32,
    /// A directory that had contents for which the trash was off. From level 15 also a tombstone
    /// `*`, which stands for the names that a run deleted in such a directory.
    #[prost(bool, tag = "5")]
    pub lacks_contents: bool,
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
