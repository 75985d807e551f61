//! One page of the trash below a path.
//!
//! Entries know their directory, not their path, so this scans all entries since the requested
//! time, and works out the path of each directory once.
//!
//! A caller sees an entry that concerns them if they may search every directory
//! above it. The name of a directory that the request does not spell out also needs read permission
//! on its parent, unless the caller owns it.

use std::collections::BTreeMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind, Location};
use cairn_protocol::messages::trash::{
    Fate, ListTrashRequest, TrashDetails, TrashEntry, TrashPage,
};
use prost::Message;

use super::names::NameSearch;
use crate::namespace::error::OpError;
use crate::namespace::path::DEPTH_MAX;
use crate::namespace::permission::{self, EXECUTE, READ};
use crate::namespace::{inode, scope, trash};
use crate::store::records::InodeRecord;
use crate::store::trash::TrashRecord;
use crate::store::{self, Read, StoreError};

/// Most entries that are examined for one page.
const SCANNED_MAX: usize = 20_000;
/// A page ends once it has this size.
const PAGE_BYTES: usize = HEADER_BYTES_MAX / 2;
/// Entries with longer paths are not listed, so that every entry fits into a page.
const LISTED_PATH_BYTES_MAX: usize = 64 << 10;
/// Entries past the end of a waiting page that are searched for more directories to sweep.
const LOOKAHEAD_ENTRIES: usize = 1024;

/// Returns the page and, if it waits for the sweep, the next directories that it needs. Blocks.
pub fn list_trash(
    read: &impl Read,
    caller: &Caller,
    request: &ListTrashRequest,
) -> Result<(TrashPage, Vec<u64>), OpError> {
    let wanted = request.path.split(|&byte| byte == b'/');
    let wanted: Vec<&[u8]> = wanted.filter(|name| !matches!(*name, b"" | b".")).collect();
    if !request.path.starts_with(b"/") || wanted.contains(&b"..".as_slice()) {
        let message = "the trash is listed by an absolute path without `..`";
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let normal = Vec::from_iter(wanted.iter().flat_map(|name| [b"/", *name].concat()));
    if !scope::shows(caller, &normal) {
        return Err(scope::refusal(caller, &Location::path(normal)));
    }
    let cluster = read.cluster_record()?;
    // Nothing is swept while the cluster is halted, so the listing makes do with what there is.
    let waits = request.complete && !cluster.paused && !cluster.is_recovering();
    let mut finder = PathFinder {
        read,
        caller,
        wanted,
        searched: request.name.to_lowercase(),
        directories: BTreeMap::new(),
        names: NameSearch::complete(),
    };
    let mut page = TrashPage {
        retention_ms: trash::retention_ms(&cluster),
        is_exempt: finder.is_exempt()?,
        expired_ns: cluster.trash_expired_ns,
        ..TrashPage::default()
    };
    let (mut scanned, mut bytes) = (0, 0);
    let oldest = store::trash::first_since(read, request.since_ns)?;
    let mut visit = |id, record: TrashRecord| {
        if id < oldest {
            return Ok(false);
        }
        if scanned == SCANNED_MAX || bytes >= PAGE_BYTES {
            page.next = Some(id);
            return Ok(false);
        }
        scanned += 1;
        let Some(found) = finder.entry(id, &record, request.complete)? else {
            return Ok(true);
        };
        if waits && found.is_sweeping {
            (page.next, page.is_waiting) = (Some(id), true);
            return Ok(false);
        }
        if found.is_visible && (request.with_tombstones || found.details.fate() == Fate::Kept) {
            bytes += found.entry.encoded_len() + found.details.encoded_len();
            page.details.push(found.details);
            page.entries.push(found.entry);
        }
        Ok(true)
    };
    match (request.complete, request.cursor) {
        (true, first) => store::trash::scan(read, first.max(oldest), &mut visit)?,
        (false, 0) => store::trash::scan_back(read, u64::MAX, &mut visit)?,
        (false, last) => store::trash::scan_back(read, last, &mut visit)?,
    }
    let mut unswept = Vec::new();
    if let Some(first) = page.next.filter(|_| page.is_waiting) {
        let mut left = LOOKAHEAD_ENTRIES;
        store::trash::scan(read, first, &mut |id, record| {
            let found = finder.entry(id, &record, true)?;
            if found.is_some_and(|it| it.is_sweeping) {
                unswept.push(record.inode);
            }
            left -= 1;
            Ok(left > 0)
        })?;
    }
    Ok((page, unswept))
}

/// What an entry still knows of an inode that it no longer keeps.
fn former_attributes(record: &TrashRecord) -> Attributes {
    let tombstone = record.tombstone.unwrap_or_default();
    Attributes {
        inode: record.inode,
        kind: tombstone.kind,
        uid: tombstone.uid,
        btime_ns: tombstone.btime_ns,
        mtime_ns: tombstone.mtime_ns,
        ..Attributes::default()
    }
}

/// A directory above, at or below the wanted path, which the caller may search.
#[derive(Clone)]
struct Directory {
    /// Empty for the root.
    path: Vec<u8>,
    depth: usize,
    is_readable: bool,
    is_deleted: bool,
    /// The caller owns it or deleted it.
    concerns_caller: bool,
    /// It is listed, or lies in a deleted directory that is listed, below the wanted path.
    is_collapsed: bool,
}

struct Match {
    entry: TrashEntry,
    details: TrashDetails,
    is_visible: bool,
    is_sweeping: bool,
}

struct PathFinder<'a, R> {
    read: &'a R,
    caller: &'a Caller,
    /// The components of the wanted path.
    wanted: Vec<&'a [u8]>,
    /// The text that names must contain, in lower case.
    searched: String,
    /// `None` for a directory that lies elsewhere, or that the caller may not see.
    directories: BTreeMap<InodeId, Option<Directory>>,
    names: NameSearch,
}

impl<R: Read> PathFinder<'_, R> {
    /// Follows the wanted path as far as it exists and may be searched.
    fn is_exempt(&self) -> Result<bool, StoreError> {
        let mut id = InodeId::ROOT;
        for name in &self.wanted {
            let record = store::inode::get(self.read, id)?.unwrap_or_default();
            match store::dirent::get(self.read, id, name)? {
                Some(dirent) if permission::allows(self.caller, &record, EXECUTE) => {
                    id = InodeId(dirent.inode)
                }
                _ => break,
            }
        }
        trash::is_exempt(self.read, id)
    }

    fn entry(
        &mut self,
        id: u64,
        record: &TrashRecord,
        complete: bool,
    ) -> Result<Option<Match>, StoreError> {
        let is_search = !self.searched.is_empty();
        if is_search
            && !String::from_utf8_lossy(&record.name)
                .to_lowercase()
                .contains(&self.searched)
        {
            return Ok(None);
        }
        let Some(directory) = self.directory(InodeId(record.directory))? else {
            return Ok(None);
        };
        let is_above = directory.depth + 1 < self.wanted.len();
        if !self.is_on_path(&directory, &record.name)
            || (!complete && (is_above || (directory.is_collapsed && !is_search)))
        {
            return Ok(None);
        }
        if !scope::covers(
            self.caller,
            &[&directory.path[..], b"/", &record.name].concat(),
        ) {
            return Ok(None);
        }
        let node = trash::restorable(self.read, record)?;
        let mut details = record.details.unwrap_or_default();
        let mut attributes = match &node {
            Some(node) => inode::attributes(node.id, &node.inode),
            None => former_attributes(record),
        };
        if node.is_none() && record.tombstone.is_none() {
            details.set_fate(Fate::Purged);
        }
        let is_directory = attributes.kind() == InodeKind::Directory;
        if is_above && !is_directory {
            return Ok(None);
        }
        let concerns_caller = [0, record.deleter, attributes.uid].contains(&self.caller.uid);
        // Only below the wanted path, so that a caller cannot probe for names.
        let is_foreign = !concerns_caller
            && !is_search
            && directory.concerns_caller
            && directory.depth >= self.wanted.len()
            && details.fate() != Fate::Restored;
        let mut name = record.name.as_slice();
        if is_foreign {
            (name, attributes) = (b"?", Attributes::default());
            details.set_fate(Fate::Foreign);
        }
        Ok(Some(Match {
            details,
            is_visible: concerns_caller || is_foreign,
            is_sweeping: is_directory && node.is_some_and(|it| !it.inode.is_retired),
            entry: TrashEntry {
                id,
                path: [&directory.path, b"/".as_slice(), name].concat(),
                directory: record.directory,
                is_directory_deleted: directory.is_deleted,
                attributes,
                deleter: record.deleter,
                deleted_ns: record.deleted_ns,
                is_replaced: record.is_replaced,
                is_tree: record.is_tree,
            },
        }))
    }

    fn is_on_path(&self, parent: &Directory, name: &[u8]) -> bool {
        self.wanted
            .get(parent.depth)
            .is_none_or(|wanted| *wanted == name)
    }

    /// Climbs to a directory that is known, then names the ones on the way down.
    fn directory(&mut self, mut id: InodeId) -> Result<Option<Directory>, StoreError> {
        let mut below = Vec::new();
        let mut found = loop {
            if let Some(known) = self.directories.get(&id) {
                break known.clone();
            }
            let record = store::inode::get(self.read, id)?;
            let record = record.filter(|it| permission::allows(self.caller, it, EXECUTE));
            match record {
                Some(root) if id == InodeId::ROOT => {
                    break Some(Directory {
                        path: Vec::new(),
                        depth: 0,
                        is_readable: permission::allows(self.caller, &root, READ),
                        is_deleted: false,
                        concerns_caller: false,
                        is_collapsed: false,
                    });
                }
                Some(record) if below.len() < DEPTH_MAX => {
                    let parent = InodeId(record.parent);
                    below.push((id, record));
                    id = parent;
                }
                _ => break None,
            }
        };
        self.directories.entry(id).or_insert_with(|| found.clone());
        for (id, record) in below.into_iter().rev() {
            found = match found {
                Some(parent) => self.descend(&parent, id, &record)?,
                None => None,
            };
            self.directories.insert(id, found.clone());
        }
        Ok(found)
    }

    fn descend(
        &mut self,
        parent: &Directory,
        id: InodeId,
        record: &InodeRecord,
    ) -> Result<Option<Directory>, StoreError> {
        let is_below = parent.depth >= self.wanted.len();
        let entry = match record.trash_entry {
            0 => None,
            entry => store::trash::get(self.read, entry)?,
        };
        let is_listed = entry.as_ref().is_some_and(|it| {
            trash::concerns(self.caller, it, record)
                && scope::covers(self.caller, &[&parent.path[..], b"/", &it.name].concat())
        });
        if is_below && !(parent.is_readable || is_listed || permission::owns(self.caller, record)) {
            return Ok(None);
        }
        let parent_id = InodeId(record.parent);
        let name = match entry {
            Some(entry) => Some(entry.name).filter(|name| self.is_on_path(parent, name)),
            // It is being deleted for good.
            None if record.nlink == 0 => None,
            None if is_below => self
                .names
                .name_of(self.read, id, record)?
                .map(|(_, name)| name),
            None => {
                let name = self.wanted[parent.depth];
                let dirent = store::dirent::get(self.read, parent_id, name)?;
                dirent.filter(|it| it.inode == id.0).map(|_| name.to_vec())
            }
        };
        let name = name.filter(|_| parent.path.len() < LISTED_PATH_BYTES_MAX);
        Ok(name.map(|name| Directory {
            path: [&parent.path, b"/".as_slice(), &name].concat(),
            depth: parent.depth + 1,
            is_readable: permission::allows(self.caller, record, READ),
            is_deleted: record.nlink == 0,
            concerns_caller: is_listed || permission::owns(self.caller, record),
            is_collapsed: parent.is_collapsed || (is_below && is_listed),
        }))
    }
}
