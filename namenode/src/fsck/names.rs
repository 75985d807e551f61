//! Names the files that use a chunk: live ones, those in the trash and those in snapshots.

use std::collections::BTreeSet;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::snapshot::{in_slot, slot};

use crate::namespace::{NameSearch, Whereabouts, owner_of_map, tail};
use crate::store::chunk_use::{self, UseOwner};
use crate::store::{
    KeyKind, MAP_OWNERS, ORPHANS, Read, SnapshotReader, StoreError, dirent, extent, history, inode,
    snapshot,
};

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

/// The path of a live file; empty if none is found soon, because readers of the file are waiting.
pub(crate) fn path_of(read: &impl Read, file: InodeId) -> Result<Vec<u8>, StoreError> {
    const ENTRIES_MAX: usize = 100_000;
    Ok(
        match NameSearch::limited(ENTRIES_MAX, ENTRIES_MAX).locate(read, file)? {
            Whereabouts::Path(path) => path,
            Whereabouts::Trash(_) | Whereabouts::Unknown => Vec::new(),
        },
    )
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
    let mut search = NameSearch::complete();
    for &file in files.iter().take(SHOWN_MAX) {
        let quoted = |path: Vec<u8>| format!("{:?}", String::from_utf8_lossy(&path));
        let claims = ORPHANS.get(read, file)?.unwrap_or_default().claims;
        texts.push(match (search.locate(read, file)?, claims.first()) {
            (Whereabouts::Path(path), _) => quoted(path),
            (Whereabouts::Trash(path), _) => format!("{} in the trash", quoted(path)),
            (Whereabouts::Unknown, Some(client)) => {
                format!("a file without a name that client {client} has open")
            }
            (Whereabouts::Unknown, None) => format!("inode {file}"),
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
