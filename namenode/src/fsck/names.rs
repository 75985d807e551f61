//! Names the files that use a chunk: live ones, those in the trash and those in snapshots.

use std::collections::BTreeSet;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::snapshot::{DIRECTORY_NAME, DIRECTORY_SLOT, in_slot, slot};

use crate::namespace::{owner_of_map, tail};
use crate::store::chunk_use::{self, UseOwner};
use crate::store::records::InodeRecord;
use crate::store::{
    KeyKind, MAP_OWNERS, ORPHANS, Read, SnapshotReader, StoreError, dirent, extent, history, inode,
    link, snapshot, trash,
};

/// Entries of a directory that are searched for a file's name, and the depth of a path.
const NAMES_MAX: usize = 100_000;
const DEPTH_MAX: usize = 2_048;

/// Where a file is found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileName {
    /// The path of a live file, or a path through `.snapshot`.
    Path(Vec<u8>),
    /// The former path of a file in the trash.
    Trash(Vec<u8>),
    Unknown,
}

/// The files that these owners are. A record that is kept for snapshots stands for a version in
/// each snapshot of its time, whether or not the file lies in that snapshot's tree.
pub(super) fn files_of(
    read: &impl Read,
    owners: &BTreeSet<UseOwner>,
) -> Result<BTreeSet<InodeId>, StoreError> {
    let snapshots = match owners.iter().any(|owner| owner.is_kept()) {
        true => snapshot::all(read)?,
        false => Vec::new(),
    };
    let mut files = Vec::new();
    for owner in owners {
        match *owner {
            UseOwner::Inode(file) => files.push(file),
            UseOwner::Map(map) => {
                files.extend(MAP_OWNERS.get(read, map)?.map(|it| InodeId(it.inode)))
            }
            UseOwner::Kept(number) => {
                let Some(kept) = history::get(read, number)? else {
                    continue;
                };
                let file = match kept.is(KeyKind::Extent) {
                    true => owner_of_map(read, extent::decode(&kept.key)?.0)?.unwrap_or_default(),
                    false => inode::decode(&kept.key)?,
                };
                let seeing = snapshots.iter().filter(|it| kept.is_seen_by(it.id));
                files.extend(seeing.map(|it| InodeId(in_slot(file.0, it.slot))));
            }
        }
    }
    Ok(files.into_iter().collect())
}

/// One name of a live or deleted file, or of a version in a snapshot.
pub(super) fn of_file(read: &impl Read, file: InodeId) -> Result<FileName, StoreError> {
    match slot(file.0) {
        0 => of_inode(read, file),
        _ => of_inode(&SnapshotReader::new(read), file),
    }
}

/// The path of a live file; empty if none is found.
pub(crate) fn path_of(read: &impl Read, file: InodeId) -> Result<Vec<u8>, StoreError> {
    Ok(match of_file(read, file)? {
        FileName::Path(path) => path,
        FileName::Trash(_) | FileName::Unknown => Vec::new(),
    })
}

/// Names a few of the files that use a chunk, for a message to the superuser. Blocks.
pub(crate) fn describe_users(read: &impl Read, id: ChunkId) -> Result<String, StoreError> {
    const SHOWN_MAX: usize = 3;
    let mut owners = BTreeSet::new();
    chunk_use::scan(read, id, 0, &mut |it| {
        owners.insert(it.owner);
        Ok(owners.len() <= SHOWN_MAX)
    })?;
    let (files, mut texts) = (files_of(read, &owners)?, Vec::new());
    for &file in files.iter().take(SHOWN_MAX) {
        let quoted = |path: Vec<u8>| format!("{:?}", String::from_utf8_lossy(&path));
        let claims = ORPHANS.get(read, file)?.unwrap_or_default().claims;
        texts.push(match (of_file(read, file)?, claims.first()) {
            (FileName::Path(path), _) => quoted(path),
            (FileName::Trash(path), _) => format!("{} in the trash", quoted(path)),
            (FileName::Unknown, Some(client)) => {
                format!("a file without a name that client {client} has open")
            }
            (FileName::Unknown, None) => format!("inode {file}"),
        });
    }
    texts.extend((files.len() > SHOWN_MAX).then(|| "others".to_owned()));
    texts.extend(
        files
            .is_empty()
            .then(|| "files that are being deleted".to_owned()),
    );
    Ok(texts.join(", "))
}

/// False if only deleted files use the chunk beyond `held`. Each use takes one from
/// `budget`, and the answer is true once that is spent.
pub(crate) fn may_be_visible(
    read: &impl Read,
    id: ChunkId,
    held: u64,
    budget: &mut usize,
) -> Result<bool, StoreError> {
    let mut is_visible = false;
    chunk_use::scan(read, id, 0, &mut |it| {
        if it.end() > held {
            *budget = budget.saturating_sub(1);
            for file in files_of(read, &[it.owner].into())? {
                is_visible = is_visible
                    || match slot(file.0) {
                        // A program may have an unnamed file open.
                        0 => {
                            tail::may_be_below(read, file, InodeId::ROOT)?
                                || inode::get(read, file)?
                                    .is_some_and(|it| it.nlink == 0 && it.trash_entry == 0)
                        }
                        _ => inode::get(&SnapshotReader::new(read), file)?
                            .is_some_and(|it| it.nlink > 0),
                    };
            }
        }
        Ok(!is_visible && *budget > 0)
    })?;
    Ok(is_visible || *budget == 0)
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
