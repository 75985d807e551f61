//! Checks that each mirror belongs to a snapshottable directory, and that its fence is counted (I7).

use cairn_protocol::ids::InodeId;

use super::Page;
use crate::store::records::ClusterRecord;
use crate::store::{KeyKind, Read, SNAPSHOTTABLE, StoreError, mirror};

/// True if the key is of this table.
pub(super) fn check(
    read: &impl Read,
    cluster: &ClusterRecord,
    (key, value): (&[u8], &[u8]),
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] != KeyKind::Mirror as u8 {
        return Ok(false);
    }
    let id = InodeId(mirror::decode_value(value)?.directory);
    if SNAPSHOTTABLE.get(read, id)?.is_none() {
        page.problem("I7", format!("mirrored inode {id} is not snapshottable"));
    }
    let all = mirror::all(read)?;
    let fences = all.iter().filter(|it| it.state().is_fenced()).count() as u64;
    if fences != cluster.fence_count {
        let counted = cluster.fence_count;
        page.problem("I7", format!("{fences} fences are counted as {counted}"));
    }
    Ok(true)
}
