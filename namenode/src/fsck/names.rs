//! Names the files that use a chunk: live ones, those in the trash and those in snapshots.

use cairn_protocol::ids::InodeId;
use cairn_protocol::snapshot::{DIRECTORY_NAME, DIRECTORY_SLOT, in_slot, slot};

use crate::namespace::owner_of_map;
use crate::store::chunk_use::UseOwner;
use crate::store::records::InodeRecord;
use crate::store::{
    KeyKind, Read, SnapshotReader, StoreError, dirent, extent, history, inode, link, map_owner,
    snapshot, trash,
};

/// Entries of a directory that are searched for a file's name, and the depth of a path.
const NAMES_MAX: usize = 100_000;
const DEPTH_MAX: usize = 2_048;

/// Where a file is found.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileName {
    /// The path of a live file, or a path through `.snapshot`.
    Path(Vec<u8>),
    /// The former path of a file in the trash.
    Trash(Vec<u8>),
    Unknown,
}

/// One name of a live or deleted file, or up to `limit` names in the snapshots that have it.
pub(super) fn of_owner(
    read: &impl Read,
    owner: UseOwner,
    limit: usize,
) -> Result<Vec<FileName>, StoreError> {
    let file = match owner {
        UseOwner::Inode(file) => Some(file),
        UseOwner::Map(map) => map_owner::get(read, map)?.map(|owner| InodeId(owner.inode)),
        UseOwner::Kept(number) => return in_snapshots(read, number, limit),
    };
    file.into_iter().map(|file| of_inode(read, file)).collect()
}

/// Whether a live file or directory has this path.
pub(super) fn exists(read: &impl Read, path: &[u8]) -> Result<bool, StoreError> {
    let mut here = InodeId::ROOT;
    for name in path.split(|byte| *byte == b'/').skip(1) {
        match dirent::get(read, here, name)? {
            Some(entry) => here = InodeId(entry.inode),
            None => return Ok(false),
        }
    }
    Ok(true)
}

fn in_snapshots(read: &impl Read, number: u64, limit: usize) -> Result<Vec<FileName>, StoreError> {
    let Some(kept) = history::get(read, number)? else {
        return Ok(vec![FileName::Unknown]);
    };
    let file = match kept.is(KeyKind::Extent) {
        true => owner_of_map(read, extent::decode(&kept.key)?.0)?.unwrap_or_default(),
        false => inode::decode(&kept.key)?,
    };
    let reader = SnapshotReader::new(read);
    let mut names = Vec::new();
    for snapshot in snapshot::all(read)? {
        if names.len() < limit && kept.is_seen_by(snapshot.id) {
            let name = of_inode(&reader, InodeId(in_slot(file.0, snapshot.slot)))?;
            names.extend((name != FileName::Unknown).then_some(name));
        }
    }
    if names.is_empty() {
        names.push(FileName::Unknown);
    }
    Ok(names)
}

fn of_inode(read: &impl Read, mut here: InodeId) -> Result<FileName, StoreError> {
    let (mut names, mut is_deleted) = (Vec::new(), false);
    while here != InodeId::ROOT {
        let step = match inode::get(read, here)? {
            // A snapshot does not show the trash.
            Some(record) if record.trash_entry != 0 && slot(here.0) == 0 => {
                is_deleted = true;
                let entry = trash::get(read, record.trash_entry)?;
                entry.map(|entry| (InodeId(entry.directory), entry.name))
            }
            Some(record) => parent_and_name(read, here, &record)?,
            None => None,
        };
        let Some((parent, name)) = step.filter(|_| names.len() < DEPTH_MAX) else {
            return Ok(FileName::Unknown);
        };
        names.push(name);
        here = parent;
    }
    names.push(Vec::new());
    names.reverse();
    let path = names.join(&b'/');
    Ok(if is_deleted {
        FileName::Trash(path)
    } else {
        FileName::Path(path)
    })
}

fn parent_and_name(
    read: &impl Read,
    id: InodeId,
    record: &InodeRecord,
) -> Result<Option<(InodeId, Vec<u8>)>, StoreError> {
    let mut parent = InodeId(record.parent);
    if slot(id.0) == DIRECTORY_SLOT {
        return Ok(Some((parent, DIRECTORY_NAME.to_vec())));
    }
    if record.has_lost_name && slot(id.0) == 0 {
        link::scan(read, id, &mut |directory, _| {
            parent = directory;
            Ok(false)
        })?;
    }
    let (mut found, mut scanned) = (None, 0);
    dirent::scan(read, parent, b"", &mut |name, entry| {
        if entry.inode == id.0 {
            found = Some((parent, name.to_vec()));
        }
        scanned += 1;
        Ok(found.is_none() && scanned < NAMES_MAX)
    })?;
    Ok(found)
}
