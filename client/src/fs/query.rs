//! Questions about the namespace. All are cancel-safe, and linearizable unless their name says stale.

use std::collections::VecDeque;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Location};
use cairn_protocol::messages::query::{
    Access, Extents, FilesystemSpace, Freshness, GetXattr, List, ListXattrs, Listing, ListingEntry,
    LocatedExtents, MarkedListing, QueryKind, QueryResult, Statfs,
};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

/// Entries per page of [`Directory`].
const PAGE_ENTRIES: u32 = 1000;

impl FileSystem {
    /// Attributes; a symbolic link at the end is followed.
    pub async fn stat(&self, place: impl Into<Place>) -> Result<Attributes> {
        self.context.stat(place).await
    }

    /// Attributes; a symbolic link at the end is what they are about.
    pub async fn stat_link(&self, place: impl Into<Place>) -> Result<Attributes> {
        self.context.stat_link(place).await
    }

    /// As [`FileSystem::stat`], from what one namenode has applied: it asks no other, so it needs no quorum. The answer may be of any age, and
    /// older than this client's own changes. A directory that is delegated to another client is recalled first, which does need a quorum.
    pub async fn stat_stale(&self, place: impl Into<Place>) -> Result<Attributes> {
        self.context
            .attributes(place.into(), true, Freshness::Stale)
            .await
    }

    /// Checks that the caller may read (4), write (2) and search or execute (1).
    pub async fn access(&self, place: impl Into<Place>, mask: u32) -> Result<()> {
        let (location, subject) = place.into().resolve()?;
        self.context
            .query(&subject, QueryKind::Access(Access { location, mask }))
            .await
            .map(|_| ())
    }

    /// The entries of a directory, page by page. Nothing is asked before [`Directory::next`]. A file lists as itself, with
    /// an empty name.
    pub fn list(&self, place: impl Into<Place>, attributes: bool) -> Result<Directory> {
        let (location, subject) = place.into().resolve()?;
        let entries = VecDeque::new();
        let fs = self.clone();
        let start_after = Vec::new();
        Ok(Directory {
            fs,
            location,
            subject,
            attributes,
            entries,
            start_after,
            more: true,
            freshness: Freshness::Linearizable,
        })
    }

    /// All entries of a directory with their attributes, in order of names. Memory grows with the directory;
    /// [`FileSystem::list`] does not.
    pub async fn list_all(&self, place: impl Into<Place>) -> Result<Vec<ListingEntry>> {
        let mut directory = self.list(place, true)?;
        let mut entries = Vec::new();
        while let Some(entry) = directory.next().await? {
            entries.push(entry);
        }
        Ok(entries)
    }

    /// One page of a directory: at most `limit` entries (0 means 1,000) after the name `start_after`.
    pub async fn list_page(
        &self,
        place: impl Into<Place>,
        start_after: impl Into<Vec<u8>>,
        limit: u32,
        attributes: bool,
    ) -> Result<Listing> {
        let (location, subject) = place.into().resolve()?;
        let list = List {
            location,
            start_after: start_after.into(),
            limit,
            attributes,
        };
        match self.context.query(&subject, QueryKind::List(list)).await? {
            QueryResult::Listing(listing) => Ok(listing),
            _ => Err(Error::unexpected(&subject)),
        }
    }

    /// A page with attributes that also says which entries may have extended attributes.
    #[doc(hidden)]
    pub async fn list_marked(
        &self,
        directory: InodeId,
        start_after: Vec<u8>,
    ) -> Result<MarkedListing> {
        self.list_marked_page(directory, start_after, PAGE_ENTRIES)
            .await
    }

    /// Like [`Self::list_marked`], with at most `limit` entries.
    #[doc(hidden)]
    pub async fn list_marked_page(
        &self,
        directory: InodeId,
        start_after: Vec<u8>,
        limit: u32,
    ) -> Result<MarkedListing> {
        let subject = Subject::Inode(directory);
        let list = QueryKind::ListMarked(List {
            location: Location::inode(directory),
            start_after,
            limit,
            attributes: true,
        });
        match self.context.query(&subject, list).await {
            Ok(QueryResult::MarkedListing(page))
                if page.has_xattrs.len() == page.listing.entries.len() =>
            {
                Ok(page)
            }
            Ok(_) => Err(Error::unexpected(&subject)),
            Err(error) => Err(error),
        }
    }

    /// The value of an extended attribute.
    pub async fn get_xattr(
        &self,
        place: impl Into<Place>,
        name: impl Into<Vec<u8>>,
        follow: bool,
    ) -> Result<Vec<u8>> {
        let (location, subject) = place.into().resolve()?;
        let get = GetXattr {
            location,
            follow,
            name: name.into(),
        };
        match self
            .context
            .query(&subject, QueryKind::GetXattr(get))
            .await?
        {
            QueryResult::Value(value) => Ok(value.value),
            _ => Err(Error::unexpected(&subject)),
        }
    }

    /// The names of the extended attributes, in order.
    pub async fn list_xattrs(&self, place: impl Into<Place>, follow: bool) -> Result<Vec<Vec<u8>>> {
        let (location, subject) = place.into().resolve()?;
        let list = ListXattrs { location, follow };
        match self
            .context
            .query(&subject, QueryKind::ListXattrs(list))
            .await?
        {
            QueryResult::Names(names) => Ok(names.names),
            _ => Err(Error::unexpected(&subject)),
        }
    }

    /// Space and counts of the whole file system.
    pub async fn statfs(&self) -> Result<FilesystemSpace> {
        match self
            .context
            .query(&Subject::Cluster, QueryKind::Statfs(Statfs {}))
            .await?
        {
            QueryResult::Space(space) => Ok(space),
            _ => Err(Error::unexpected(&Subject::Cluster)),
        }
    }

    /// Where a file's bytes are: one page of extents, see [`Extents`]. For tools; [`FileSystem::open`] reads.
    pub async fn extents(
        &self,
        place: impl Into<Place>,
        offset: u64,
        length: u64,
    ) -> Result<LocatedExtents> {
        let (location, subject) = place.into().resolve()?;
        let extents = Extents {
            location,
            offset,
            length,
            limit: 0,
            without_locations: false,
        };
        self.context.located_extents(&subject, extents).await
    }
}

/// The entries of a directory in order of names (as bytes), fetched page by page.
///
/// Names that are made or removed meanwhile may be seen or not; no other name is left out or seen twice.
#[derive(Debug)]
pub struct Directory {
    fs: FileSystem,
    location: Location,
    subject: Subject,
    attributes: bool,
    entries: VecDeque<ListingEntry>,
    start_after: Vec<u8>,
    more: bool,
    freshness: Freshness,
}

impl Directory {
    /// Further pages may be of any age, as the answer of [`FileSystem::stat_stale`].
    #[must_use]
    pub fn stale(mut self) -> Self {
        self.freshness = Freshness::Stale;
        self
    }

    /// The next entry; `None` after the last. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<ListingEntry>> {
        self.fetch().await?;
        Ok(self.entries.pop_front())
    }

    /// Whether nothing has been fetched yet.
    pub(crate) fn is_unread(&self) -> bool {
        self.more && self.start_after.is_empty()
    }

    /// The entries that [`Self::next`] returns without a request.
    pub(crate) fn fetched(&self) -> &VecDeque<ListingEntry> {
        &self.entries
    }

    /// Fetches the next page if the last one is used up. Cancel-safe.
    pub(crate) async fn fetch(&mut self) -> Result<()> {
        if self.entries.is_empty() && self.more {
            let list = List {
                location: self.location.clone(),
                start_after: self.start_after.clone(),
                limit: PAGE_ENTRIES,
                attributes: self.attributes,
            };
            let QueryResult::Listing(page) = self
                .fs
                .context
                .query_with(&self.subject, QueryKind::List(list), self.freshness)
                .await?
            else {
                return Err(Error::unexpected(&self.subject));
            };
            // An empty page that promises more would be asked for again forever.
            self.more = page.more && !page.entries.is_empty();
            if let Some(last) = page.entries.last() {
                self.start_after.clone_from(&last.name);
            }
            self.entries = page.entries.into();
        }
        Ok(())
    }
}
