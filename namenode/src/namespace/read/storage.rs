//! Reads the storage policy of a path, and the chunks that the files of a directory use.

use std::collections::BTreeMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::common::{Caller, InodeKind, Location};
use cairn_protocol::messages::storage::{
    EffectivePolicy, Layout, StorageUsageRequest, UsageCursor,
};
use cairn_protocol::snapshot::is_read_only;

use crate::namespace::permission::{EXECUTE, READ};
use crate::namespace::storage_policy::{PolicyResolver, Preference};
use crate::namespace::{OpError, delegation, extents, inode, path};
use crate::store::{self, Read, SnapshotReader, StoreError};

/// The names and extents of one page.
const RECORDS_MAX: usize = 2048;

///  A path in a snapshot has no policy.
pub(crate) fn effective_policy(
    read: &impl Read,
    caller: &Caller,
    path: &[u8],
) -> Result<EffectivePolicy, OpError> {
    let (node, _) = path::resolve_visible(
        &SnapshotReader::new(read),
        caller,
        &Location::path(path),
        true,
    )?;
    let mut resolver = PolicyResolver::new(read);
    let preference = match inode::is_directory(&node.inode) {
        true => resolver.of_directory(node.id)?,
        false => resolver.of_file(node.id)?,
    };
    let mut reply = EffectivePolicy::default();
    if let Preference::Policy(policy) = preference {
        (reply.policy, reply.is_own) = (Some(policy), node.inode.storage_policy.is_some());
    }
    Ok(reply)
}

/// Some files of a directory.
#[derive(Default)]
pub(crate) struct StoragePage {
    /// Their bytes and extents by chunk, and by the layout and delay of their policy.
    pub bytes: BTreeMap<(ChunkId, Layout, u64), (u64, u64)>,
    pub directories: Vec<Vec<u8>>,
    pub next: Option<UsageCursor>,
    record_count: usize,
}

/// Blocks.
pub(crate) fn storage_page(
    read: &impl Read,
    request: &StorageUsageRequest,
) -> Result<StoragePage, OpError> {
    let location = Location::path(request.path.clone());
    let node = path::resolve(&SnapshotReader::new(read), &request.caller, &location, true)?;
    if is_read_only(node.id.0) {
        return Err(OpError::new(
            ErrorCode::NotSupported,
            "a snapshot follows the policies of the live directories",
        ));
    }
    let (mut page, mut cursor) = (StoragePage::default(), request.cursor.clone());
    let (mut resolver, mut is_done) = (PolicyResolver::new(read), true);
    if inode::is_directory(&node.inode) {
        inode::check_access(&request.caller, &location, &node.inode, READ | EXECUTE)?;
        delegation::check(read, &request.caller, &node)?;
        store::dirent::scan(read, node.id, &request.cursor.name, &mut |name, dirent| {
            is_done = page.record_count < RECORDS_MAX
                && page.add_file(read, &mut resolver, dirent.inode.into(), &mut cursor.offset)?;
            if is_done {
                page.directories
                    .extend((dirent.kind == InodeKind::Directory as i32).then(|| name.to_vec()));
                cursor = UsageCursor {
                    name: name.to_vec(),
                    offset: 0,
                };
            }
            Ok(is_done)
        })?;
    } else {
        is_done = page.add_file(read, &mut resolver, node.id, &mut cursor.offset)?;
    }
    page.next = (!is_done).then_some(cursor);
    Ok(page)
}

impl StoragePage {
    /// Counts extents from `offset` on, and advances it. Returns whether the file is finished.
    fn add_file<R: Read>(
        &mut self,
        read: &R,
        resolver: &mut PolicyResolver<'_, R>,
        id: InodeId,
        offset: &mut u64,
    ) -> Result<bool, StoreError> {
        self.record_count += 1;
        let Some(file) = store::inode::get(read, id)?.filter(inode::is_file) else {
            return Ok(true);
        };
        let policy = resolver.of_file(id)?.policy().unwrap_or_default();
        let found = extents::intersecting(read, &file, &(*offset..file.size), RECORDS_MAX)?;
        for extent in &found {
            let key = (extent.chunk.into(), policy.layout, policy.after_ms);
            let (bytes, count) = self.bytes.entry(key).or_default();
            (*bytes, *count) = (*bytes + extent.length, *count + 1);
            *offset = extent.offset_in_file + extent.length;
        }
        self.record_count += found.len();
        Ok(found.len() < RECORDS_MAX)
    }
}
