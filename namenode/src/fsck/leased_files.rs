//! Names the files that have a write lease, except deleted ones.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::leased_files::{LeasedFile, LeasedFilesPage};

use super::budget::Budget;
use crate::namespace::{NameSearch, Whereabouts};
use crate::store::{LEASES, Read, StoreError, inode};

const PAGE_FILES: usize = 1_000;

/// The page that starts after the inode `after`.
pub(crate) fn leased_files_page(
    read: &impl Read,
    after: u64,
) -> Result<LeasedFilesPage, StoreError> {
    let (mut page, mut budget) = (LeasedFilesPage::default(), Budget::new(PAGE_FILES));
    let mut search = NameSearch::complete();
    LEASES.scan(read, InodeId(after.saturating_add(1)), &mut |id, lease| {
        if let Some(path) = budget.searching(|| live_path(read, &mut search, id))? {
            budget.problem(path.len());
            let mut file = LeasedFile::default();
            (file.inode, file.path) = (id.0, path);
            (file.holder, file.uid) = (lease.holder, lease.uid);
            page.files.push(file);
        }
        budget.step();
        page.next = budget.is_spent().then_some(id.0);
        Ok(page.next.is_none())
    })?;
    Ok(page)
}

/// `None` for a deleted file, and an empty path for one whose name was not found.
fn live_path(
    read: &impl Read,
    search: &mut NameSearch,
    id: InodeId,
) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(match search.locate(read, id)? {
        Whereabouts::Path(path) => Some(path),
        Whereabouts::Trash(_) => None,
        Whereabouts::Unknown => inode::get(read, id)?
            .filter(|record| record.nlink > 0)
            .map(|_| Vec::new()),
    })
}
