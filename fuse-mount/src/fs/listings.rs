//! Serves lookups, opens and listings from the listing cache, and fills that cache.
//!
//! Without a delegation the cache answers only what the kernel could have cached itself: the first
//! lookup of an existing file (statahead). Under a shared delegation it also answers opens,
//! listings and negative lookups, because another client must recall before it changes anything.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_client::Error;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::Listing;
use tokio::time::timeout;

use super::MountedFs;
use crate::caller::Thread;
use crate::coherence::listings::{CachedName, PageRequest};
use crate::errno::{Errno, Outcome};

/// A request that loads a page still has its own request to the cluster to make.
const PAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// Least entries that the start of a listing fetches.
const FIRST_PAGE: u32 = 512;

impl MountedFs {
    /// Whether a shared delegation makes the directory's cached listing exactly current. Call this
    /// before reading the cache.
    pub fn is_shared(&self, directory: InodeId) -> bool {
        let Some(index) = self.shared.held(directory) else {
            return false;
        };
        self.scope.hurry(index);
        self.scope.is_complete(index)
            && self.tracker.has_reached(index)
            && !self.tracker.is_in_doubt()
    }

    /// Looks a name up in the cache. `None` means that the cluster must be asked.
    pub(super) async fn lookup_cached(
        &self,
        parent: InodeId,
        name: &[u8],
    ) -> Option<Outcome<Attributes>> {
        self.visit(parent, false).await;
        let is_shared =
            self.is_shared(parent) && name.len() <= cairn_protocol::limits::NAME_BYTES_MAX;
        // The kernel repeats a lookup when it doubts the name, perhaps before the change arrives.
        let is_first =
            self.tracker.subscription().is_some() && !self.tracker.has_name(parent, name);
        if !is_shared && !is_first {
            return None;
        }
        let cached = self.tracker.listings().lookup(parent, name);
        match cached {
            CachedName::File(attributes, is_covered)
                if (is_shared && is_covered)
                    || (is_first && self.is_checked_by_open(&attributes)) =>
            {
                return self.inodes.see(*attributes).map(Ok);
            }
            CachedName::Directory(inode) => match self.shared_directory(inode) {
                Some(attributes) => return self.inodes.see(attributes).map(Ok),
                None => self.count_miss(parent, false).await,
            },
            CachedName::Absent if is_shared => return Some(Err(Errno::ENOENT)),
            CachedName::Absent => self.shared.request(parent),
            CachedName::File(..) | CachedName::Unknown => self.count_miss(parent, false).await,
        }
        None
    }

    /// Whether an open would notice that another client has just changed this inode's name.
    fn is_checked_by_open(&self, named: &Attributes) -> bool {
        let thread = Thread::current();
        named.kind() == InodeKind::File
            && !self.paths.is_retrying(thread)
            && self.paths.is_cacheable(thread, InodeId(named.inode))
    }

    /// The current attributes of a file that a shared delegation covers.
    pub(super) fn shared_attributes(&self, inode: InodeId) -> Option<Attributes> {
        let directory = self.tracker.listings().directory_of(inode)?;
        if !self.is_shared(directory) {
            self.shared.request(directory);
            return None;
        }
        self.tracker.listings().covered_file(directory, inode)
    }

    /// The current attributes of a directory that is held shared, from its parent's listing. Any
    /// other directory may be delegated to another client, whose changes only a request recalls.
    pub(super) fn shared_directory(&self, inode: InodeId) -> Option<Attributes> {
        let is_current = self.is_shared(inode) && !self.write_behind.may_change_unseen(inode);
        is_current.then(|| self.tracker.listings().attributes(inode))?
    }

    /// Whether a shared delegation guarantees that an inode has no extended attribute and no ACL.
    pub(super) fn is_shared_and_bare(&self, inode: InodeId) -> bool {
        let current = self.shared_attributes(inode);
        let current = current.or_else(|| self.shared_directory(inode));
        current.is_some_and(|it| self.tracker.listings().is_bare(&it))
    }

    /// Counts an open that had to ask the cluster.
    pub(super) async fn count_open_miss(&self, inode: InodeId) {
        let is_cached = self.tracker.listings().directory_of(inode).is_some();
        if !is_cached && let Some(directory) = self.inodes.parent(inode) {
            self.count_miss(directory, self.is_shared(directory)).await;
        }
    }

    async fn count_miss(&self, directory: InodeId, reloads: bool) {
        // The next batch would evict the page.
        let is_batched = self.tracker.guard(self.tracker.seq()).is_batched(directory);
        if is_batched
            || !self.tracker.is_subscribed()
            || self.write_behind.may_change_unseen(directory)
        {
            return;
        }
        let due = self.tracker.listings().count_miss(directory, reloads);
        if let Some(PageRequest { after, limit }) = due {
            // A caller that may not list the directory goes on with single requests.
            let _ = timeout(
                PAGE_TIMEOUT,
                Box::pin(self.load_page(directory, after, limit)),
            )
            .await;
        }
    }

    /// One page of a directory, from the cache if a shared delegation allows that.
    pub(super) async fn list_page(
        &self,
        directory: InodeId,
        after: Vec<u8>,
        limit: u32,
        with_attributes: bool,
    ) -> Result<Listing, Error> {
        if self.is_shared(directory) {
            let cached = self
                .tracker
                .listings()
                .page(directory, &after, limit, with_attributes);
            if let Some(page) = cached {
                return Ok(page);
            }
        }
        if !with_attributes && !after.is_empty() {
            return self.client.list_page(directory, after, limit, false).await;
        }
        let fetched = if after.is_empty() {
            limit.max(FIRST_PAGE)
        } else {
            limit
        };
        let mut page = self.load_page(directory, after, fetched).await?;
        page.more |= page.entries.len() > limit as usize;
        page.entries.truncate(limit as usize);
        if !with_attributes {
            page.entries
                .iter_mut()
                .for_each(|entry| entry.attributes = None);
        }
        Ok(page)
    }

    /// Fetches a page with attributes, and caches what has not changed in the meantime.
    pub(super) async fn load_page(
        &self,
        directory: InodeId,
        after: Vec<u8>,
        limit: u32,
    ) -> Result<Listing, Error> {
        let (seq, returns) = (self.tracker.seq(), self.write_behind.return_count());
        let marked = self
            .client
            .list_marked_page(directory, after.clone(), limit)
            .await?;
        let page = &marked.listing;
        self.walk().add(directory, &page.entries);
        // The cluster's attributes of these subdirectories may lack this mount's pending changes.
        let subdirectories = page
            .entries
            .iter()
            .filter(|it| it.kind == InodeKind::Directory as i32);
        let outdated =
            BTreeSet::from_iter(subdirectories.map(|it| InodeId(it.inode)).filter(|&it| {
                self.write_behind.may_change_unseen(it)
                    || self.write_behind.return_count() != returns
            }));
        // Attributes are left out if the directory may not be searched.
        let is_searchable = page.entries.iter().all(|entry| entry.attributes.is_some());
        let guard = self.tracker.guard(seq);
        if is_searchable
            && guard.is_current(directory)
            && !self.write_behind.may_change_unseen(directory)
        {
            let is_current = |attributes: &Attributes| {
                guard.is_current(InodeId(attributes.inode))
                    && self.inodes.is_settled(attributes)
                    && !outdated.contains(&InodeId(attributes.inode))
            };
            self.tracker
                .listings()
                .insert(directory, &after, &marked, is_current);
            self.shared.request(directory);
        }
        Ok(marked.listing)
    }
}
