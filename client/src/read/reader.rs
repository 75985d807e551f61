//! Positional reads of a file.

use std::collections::{BTreeSet, VecDeque};
use std::future::pending;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::READ_RANGES_MAX;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::LocatedExtents;
use cairn_protocol::{ErrorCode, Failure};
use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use tokio::task::coop::consume_budget;

use super::extents::{ExtentPage, PAGE_EXTENTS, PAGE_EXTENTS_MAX, PageExtent, Piece};
use super::ranges::{self, ExtentRange, REQUESTS_MAX};
use super::replica::{self, READ_BYTES};
use super::sequential::ReadStream;
use crate::cancel::{unless_given_up, until};
use crate::context::Context;
use crate::error::{Error, Result, Subject};
use crate::mutex::lock;
use crate::path::Place;
use crate::rpc::local_replicas::{Found, LocalReplicas};
use crate::rpc::retry::Backoff;

/// What part of its patience an operation waits for datanodes that do not serve now: they start again within seconds, or stay dead.
const RETURN_PATIENCE_DIVISOR: u32 = 6;

/// Most bytes of one [`Reader::read_at`]: for more, [`Reader::stream`] keeps memory bounded.
pub const READ_AT_BYTES_MAX: usize = 64 << 20;

/// Most pages of extents that an open file keeps.
const PAGES_MAX: usize = 32;

/// Most extents in those pages together.
const CACHED_EXTENTS_MAX: usize = 32_768;

/// Each page of a sequential read has this many times the extents of the one before.
const PAGE_GROWTH: u32 = 4;

/// How often pages of one version are looked for without a pause.
const PINS_AT_ONCE: u32 = 3;

/// Zeros for holes, shared by all.
static ZEROS: [u8; READ_BYTES as usize] = [0; READ_BYTES as usize];

/// An open file. Cheap to clone: clones share what is known of the file.
///
/// It reads as of its last fetched extents: those of the open, fetched again when tokens expire, at the end of the file as
/// then known, and by [`Reader::refresh`]. All its futures are cancel-safe.
#[derive(Clone)]
pub struct Reader {
    inner: Arc<Inner>,
}

struct Inner {
    fs: Context,
    subject: Subject,
    inode: InodeId,
    /// Held for a look-up or an exchange.
    pages: Mutex<Pages>,
    /// The first page of the content that is to be read, if no other content will do.
    expected: Option<Arc<ExtentPage>>,
}

/// Where the bytes of a range are, all as of one version of the file.
pub(crate) struct Pinned {
    /// One after the other: from the first byte of the range to its last, or to the end of the file. The version is that of
    /// the first; the others may know of bytes that were appended since.
    pages: Vec<Arc<ExtentPage>>,
}

impl Pinned {
    /// The file then. There is always a page.
    pub(crate) fn attributes(&self) -> &Attributes {
        &self.pages[0].attributes
    }

    /// True if the file had the same bytes at this version, as far as it reached then.
    pub(crate) fn holds_for(&self, version: u64) -> bool {
        self.pages[0].holds_for(version)
    }

    fn page(&self, offset: u64) -> Option<&ExtentPage> {
        let page = self.pages.iter().find(|page| page.range.contains(&offset));
        page.map(|page| &**page)
    }
}

/// What is known of the extents.
struct Pages {
    latest: Arc<ExtentPage>,
    /// Others of the same version of the file, newest first.
    others: VecDeque<Arc<ExtentPage>>,
    /// Grows whenever all is forgotten: what was asked before that is not kept.
    generation: u64,
    /// The fetch of a large page that is in flight. Any task that waits for it drives it.
    next: Option<WeakShared<BoxFuture<'static, Result<Arc<ExtentPage>>>>>,
}

impl Pages {
    fn new(page: ExtentPage) -> Self {
        Self {
            latest: Arc::new(page),
            others: VecDeque::new(),
            generation: 0,
            next: None,
        }
    }

    fn is_unused(&self) -> bool {
        self.generation == 0 && self.latest.range.is_empty()
    }

    fn find(&self, offset: u64, now_ms: u64) -> Option<Arc<ExtentPage>> {
        std::iter::once(&self.latest)
            .chain(&self.others)
            .find(|page| page.range.contains(&offset) && page.is_fresh(now_ms))
            .cloned()
    }

    /// The size of the page at `offset`, if that continues a known page, as a sequential read does.
    fn grown_limit(&self, offset: u64) -> Option<u32> {
        let continues = |page: &&Arc<ExtentPage>| {
            let gap = offset.checked_sub(page.range.end);
            page.extents().len() >= PAGE_EXTENTS as usize
                && offset < page.attributes.size
                && gap.is_some_and(|gap| gap <= READ_BYTES)
        };
        let mut pages = std::iter::once(&self.latest).chain(&self.others);
        let count = pages.find(continues)?.extents().len() as u32;
        Some(count.saturating_mul(PAGE_GROWTH).min(PAGE_EXTENTS_MAX))
    }

    fn keep(&mut self, page: Arc<ExtentPage>) {
        let before = std::mem::replace(&mut self.latest, page);
        let latest = &self.latest;
        self.others.push_front(before);
        self.others.retain(|other| {
            let overlaps =
                other.range.start < latest.range.end && latest.range.start < other.range.end;
            other.attributes.version == latest.attributes.version
                && !other.range.is_empty()
                && !overlaps
        });
        self.others.truncate(PAGES_MAX - 1);
        let mut count = latest.extents().len();
        self.others.retain(|other| {
            count += other.extents().len();
            count <= CACHED_EXTENTS_MAX
        });
    }

    fn forget(&mut self) {
        self.generation += 1;
        self.next = None;
        self.others.clear();
        self.latest = Arc::new(ExtentPage::unknown(self.latest.attributes.clone()));
    }
}

impl Reader {
    /// Opens a regular file with one request to the namenode.
    pub(crate) async fn open(fs: &Context, place: &Place) -> Result<Self> {
        let (page, subject) = Self::first_page(fs, place).await?;
        Ok(Self::of_page(fs, subject, page, false))
    }

    /// The same for a reader like that of [`Reader::pinned`].
    pub(crate) async fn open_pinned(fs: &Context, place: &Place) -> Result<Self> {
        let (page, subject) = Self::first_page(fs, place).await?;
        Ok(Self::of_page(fs, subject, page, true))
    }

    async fn first_page(fs: &Context, place: &Place) -> Result<(ExtentPage, Subject)> {
        let (page, subject) = ExtentPage::fetch(fs, place, 0, PAGE_EXTENTS).await?;
        if page.attributes.kind == InodeKind::Directory as i32 {
            return Err(Error::refused(&subject, ErrorCode::IsADirectory));
        }
        if page.attributes.kind != InodeKind::File as i32 {
            return Err(Error::invalid(&subject, "not a regular file"));
        }
        Ok((page, subject))
    }

    /// A reader of the content whose first extents these are. It fails once that content is
    /// overwritten, instead of going on with the new one.
    pub(crate) fn pinned(fs: &Context, subject: Subject, first: LocatedExtents) -> Result<Self> {
        let page = ExtentPage::new(0, first).ok_or_else(|| Error::unexpected(&subject))?;
        Ok(Self::of_page(fs, subject, page, true))
    }

    fn of_page(fs: &Context, subject: Subject, page: ExtentPage, is_pinned: bool) -> Self {
        let pages = Pages::new(page);
        Self {
            inner: Arc::new(Inner {
                fs: fs.clone(),
                subject,
                inode: InodeId(pages.latest.attributes.inode),
                expected: is_pinned.then(|| pages.latest.clone()),
                pages: Mutex::new(pages),
            }),
        }
    }

    /// Of a regular file whose attributes are known. Nothing is fetched before the first read.
    pub(crate) fn unfetched(fs: &Context, attributes: &Attributes) -> Self {
        let inode = InodeId(attributes.inode);
        let pages = Mutex::new(Pages::new(ExtentPage::unknown(attributes.clone())));
        Self {
            inner: Arc::new(Inner {
                fs: fs.clone(),
                subject: Subject::Inode(inode),
                inode,
                pages,
                expected: None,
            }),
        }
    }

    /// Whether no extents were ever fetched or invalidated.
    pub(crate) fn is_unused(&self) -> bool {
        lock(&self.inner.pages).is_unused()
    }

    /// Takes a page in place of the first fetch, if it is of the version that was opened.
    pub(crate) fn seed(&self, page: Arc<ExtentPage>) {
        let mut pages = lock(&self.inner.pages);
        let identity = |it: &ExtentPage| (it.attributes.inode, it.attributes.version);
        if pages.is_unused() && identity(&page) == identity(&pages.latest) {
            pages.keep(page);
        }
    }

    /// Forgets the extents: the next read fetches them again.
    pub(crate) fn forget(&self) {
        lock(&self.inner.pages).forget();
    }

    /// The first byte at or after `offset` that is in an extent; `None` if there is none.
    pub(crate) async fn next_data(&self, mut offset: u64) -> Result<Option<u64>> {
        loop {
            let page = self.page_at(offset).await?;
            if offset >= page.range.end {
                return Ok(None);
            }
            match page.piece(offset, u64::MAX) {
                Piece::Bytes { .. } => return Ok(Some(offset)),
                Piece::Hole { length } => offset += length,
            }
        }
    }

    /// The first byte at or after `offset` that is in no extent, which may be the end of the file; `None` beyond that.
    pub(crate) async fn next_hole(&self, offset: u64) -> Result<Option<u64>> {
        let mut at = offset;
        loop {
            let page = self.page_at(at).await?;
            if at >= page.range.end {
                return Ok((at > offset).then_some(at));
            }
            match page.piece(at, u64::MAX) {
                Piece::Hole { .. } => return Ok(Some(at)),
                Piece::Bytes { length, .. } => at += length,
            }
        }
    }

    /// The file as of its last fetched extents.
    pub fn attributes(&self) -> Attributes {
        self.page().attributes.clone()
    }

    /// Which file it is, whatever its name is now.
    pub fn inode(&self) -> InodeId {
        self.inner.inode
    }

    /// Fetches attributes and extents again: what has been committed by now is seen from now on.
    pub async fn refresh(&self) -> Result<Attributes> {
        Ok(self.fetch(0).await?.attributes.clone())
    }

    /// Reads at most `length` bytes from `offset`; fewer only at the end of the file. Holes read as zeros. All bytes are of one
    /// version of the file: those of a commit are all there, or none.
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        if length > READ_AT_BYTES_MAX {
            let message = format!("{length} bytes at once, at most {READ_AT_BYTES_MAX}");
            let failure = Failure::new(ErrorCode::InvalidArgument, message);
            return Err(Error::refused(&self.inner.subject, failure));
        }
        let range = offset..offset.saturating_add(length as u64);
        let mut backoff = self.backoff();
        loop {
            let pinned = self.pin(range.clone()).await?;
            if let Some(bytes) = self.read_range(&pinned, range.clone()).await? {
                return Ok(bytes);
            }
            self.wait_for_calm(&mut backoff).await?;
        }
    }

    async fn read_range(&self, pinned: &Pinned, range: Range<u64>) -> Result<Option<Bytes>> {
        let length = range.end - range.start;
        let Some(first) = self.read_pinned(pinned, range.start, length, false).await? else {
            return Ok(None);
        };
        if first.len() as u64 == length || first.is_empty() {
            return Ok(Some(first));
        }
        let mut all = BytesMut::with_capacity((length as usize).min(first.len() * 2));
        all.extend_from_slice(&first);
        while (all.len() as u64) < length {
            let (at, left) = (range.start + all.len() as u64, length - all.len() as u64);
            match self.read_pinned(pinned, at, left, false).await? {
                None => return Ok(None),
                Some(piece) if piece.is_empty() => break,
                Some(piece) => all.extend_from_slice(&piece),
            }
        }
        Ok(Some(all.freeze()))
    }

    /// Reads into `buffer` from `offset`; returns how many bytes, fewer only at the end of the file. All are of one version
    /// of the file.
    pub async fn read_at_into(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        let range = offset..offset.saturating_add(buffer.len() as u64);
        let mut backoff = self.backoff();
        loop {
            let pinned = self.pin(range.clone()).await?;
            if let Some(filled) = self.read_range_into(&pinned, offset, buffer).await? {
                return Ok(filled);
            }
            self.wait_for_calm(&mut backoff).await?;
        }
    }

    async fn read_range_into(
        &self,
        pinned: &Pinned,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<Option<usize>> {
        let mut filled = 0;
        while filled < buffer.len() {
            let at = offset.saturating_add(filled as u64);
            let wanted = (buffer.len() - filled) as u64;
            let Some(piece) = self.read_pinned(pinned, at, wanted, false).await? else {
                return Ok(None);
            };
            if piece.is_empty() {
                break;
            }
            buffer[filled..filled + piece.len()].copy_from_slice(&piece);
            filled += piece.len();
        }
        Ok(Some(filled))
    }

    /// Where the bytes of a range are, as of one version of the file. Beyond its end as last heard of it is asked again.
    pub(crate) async fn pin(&self, range: Range<u64>) -> Result<Pinned> {
        let mut backoff = self.backoff();
        let mut attempts = 0;
        loop {
            if let Some(pinned) = self.pin_once(&range, attempts > 0).await? {
                return Ok(pinned);
            }
            attempts += 1;
            if attempts > PINS_AT_ONCE {
                self.wait_for_calm(&mut backoff).await?;
            }
        }
    }

    /// `None` if the file changed between two pages. Appends do not count, or a log that is written to could never be read. The end of the
    /// file is asked for again, unless all begins `anew` with the file as it is now.
    async fn pin_once(&self, range: &Range<u64>, anew: bool) -> Result<Option<Pinned>> {
        let mut pages: Vec<Arc<ExtentPage>> = Vec::with_capacity(1);
        let mut at = range.start;
        loop {
            let page = match anew && pages.is_empty() {
                true => self.fetch(at).await?,
                false => self.page_at(at).await?,
            };
            let Attributes { version, size, .. } = pages.first().unwrap_or(&page).attributes;
            let agrees = match at < size {
                true => page.holds_for(version),
                false => page.attributes.version == version,
            };
            if !agrees {
                return Ok(None);
            }
            let end = page.range.end.min(size);
            pages.push(page);
            if end <= at || end >= range.end || (end == size && anew) {
                return Ok(Some(Pinned { pages }));
            }
            at = end;
        }
    }

    pub(crate) fn backoff(&self) -> Backoff<'_> {
        let core = self.inner.fs.core();
        Backoff::new(&core.namenode.randomness, core.config.timeouts.patience)
    }

    /// Before another look at a file that has just changed.
    pub(crate) async fn wait_for_calm(&self, backoff: &mut Backoff<'_>) -> Result<()> {
        if backoff.pause().await {
            return Ok(());
        }
        let message = "the file changes faster than it can be read";
        let failure = Failure::new(ErrorCode::Unavailable, message);
        Err(Error::refused(&self.inner.subject, failure))
    }

    /// The file from `offset` to its end, read ahead.
    pub fn stream(&self, offset: u64) -> ReadStream {
        ReadStream::new(self.clone(), self.inner.fs.core().clone(), offset)
    }

    /// A range as it is known to be, if it is in one extent whose replica on this machine can be read. Blocks for the disk. Where nobody knows yet whether it can, that is asked in the background.
    pub(crate) fn read_local(&self, offset: u64, length: u64) -> Option<Bytes> {
        let core = self.inner.fs.core();
        let page = lock(&self.inner.pages).find(offset, core.namenode.cluster_time_ms())?;
        let Piece::Bytes {
            extent,
            offset_in_extent,
            length: found,
        } = page.piece(offset, length)
        else {
            return None;
        };
        if found < length || core.disk_cache.get().is_some() {
            return None;
        }
        let range = match core.local.find(&extent.extent) {
            Found::Here(range) => range,
            Found::NotHere => return None,
            Found::Unknown => {
                LocalReplicas::want(core, extent);
                return None;
            }
        };
        let begin = extent.extent.offset_in_chunk + offset_in_extent;
        match range.read(begin..begin + length) {
            Ok(bytes) => bytes,
            Err(error) => {
                let chunk = extent.extent.chunk;
                tracing::warn!(chunk, %error, "short-circuit read failed");
                LocalReplicas::refuse(core, &extent.extent, &range);
                None
            }
        }
    }

    /// Bytes of one hole, or of one or more extents, from `offset`, at most `length` and at most 1 MiB; none only at the end of the file.
    pub(crate) async fn read_piece(
        &self,
        offset: u64,
        length: u64,
        sequential: bool,
    ) -> Result<Bytes> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let page = self.page_at(offset).await?;
        if offset >= page.range.end {
            return Ok(Bytes::new());
        }
        let read = self.read_from(&page, offset, length, sequential).await?;
        Ok(read.0)
    }

    /// The same as of the version that is pinned; `None` if its bytes are gone by now. None are beyond the pinned range.
    pub(crate) async fn read_pinned(
        &self,
        pinned: &Pinned,
        offset: u64,
        length: u64,
        sequential: bool,
    ) -> Result<Option<Bytes>> {
        let length = length.min(pinned.attributes().size.saturating_sub(offset));
        let Some(page) = pinned.page(offset).filter(|_| length > 0) else {
            return Ok(Some(Bytes::new()));
        };
        let (bytes, version) = self.read_from(page, offset, length, sequential).await?;
        Ok((version == page.attributes.version).then_some(bytes))
    }

    /// Bytes of a page, or else of the file as it is now; and the version that they are of.
    async fn read_from(
        &self,
        page: &ExtentPage,
        offset: u64,
        length: u64,
        sequential: bool,
    ) -> Result<(Bytes, u64)> {
        let length = length.min(READ_BYTES);
        let version = page.attributes.version;
        let (first_failure, wanted) = match page.piece(offset, length) {
            Piece::Hole { length } => {
                // There is nothing to wait for, and whoever reads exabytes of them wants to be interrupted.
                consume_budget().await;
                return Ok((zeros(length), version));
            }
            Piece::Bytes {
                extent,
                offset_in_extent,
                length: first,
            } => {
                let read = if first < length {
                    Box::pin(self.read_pieces(page, offset..offset + length, sequential)).await
                } else {
                    self.read_extent(extent, offset_in_extent, first, sequential)
                        .await
                };
                match read {
                    Ok(bytes) => return Ok((bytes, version)),
                    Err(failure) => (failure, first),
                }
            }
        };
        // The file may have been compacted, or the tokens expired: once more, with what is true now. Datanodes that are
        // starting or cannot be reached may come back: they are asked again, for a while.
        tracing::debug!(offset, error = %first_failure, "no replica served, extents fetched again");
        let core = self.inner.fs.core();
        let patience = core.config.timeouts.patience / RETURN_PATIENCE_DIVISOR;
        let mut backoff = Backoff::new(&core.namenode.randomness, patience);
        let mut may_be_shortened = true;
        loop {
            let page = self.fetch(offset).await?;
            let version = page.attributes.version;
            let (extent, offset_in_extent, length) = match page.piece(offset, wanted) {
                Piece::Hole { length } => return Ok((zeros(length), version)),
                Piece::Bytes {
                    extent,
                    offset_in_extent,
                    length,
                } => (extent, offset_in_extent, length),
            };
            let read = self.read_extent(extent, offset_in_extent, length, sequential);
            match read.await {
                Ok(bytes) => return Ok((bytes, version)),
                Err(failure) if failure.code.is_retryable() && backoff.pause().await => {}
                Err(failure)
                    if !failure.code.is_retryable() && std::mem::take(&mut may_be_shortened) =>
                {
                    // This returns once the leader has removed a tail that a power loss destroyed.
                    // Any other loss shows in the next attempt.
                    let synced = self
                        .inner
                        .fs
                        .sync_from(self.subject(), self.inode(), u64::MAX);
                    let _ = Box::pin(tokio::time::timeout(patience, synced)).await;
                }
                Err(failure) => {
                    return Err(Error::DataLost {
                        subject: self.inner.subject.clone(),
                        offset,
                        length,
                        failure,
                    });
                }
            }
        }
    }

    /// Reads the extents with which a range of a page begins all at once, with the holes between
    /// them, up to the first that fails. The range begins in an extent; fails if that one does.
    async fn read_pieces(
        &self,
        page: &ExtentPage,
        range: Range<u64>,
        sequential: bool,
    ) -> std::result::Result<Bytes, Failure> {
        let (mut pieces, mut chunks) = (Vec::new(), BTreeSet::new());
        let (mut at, end) = (range.start, range.end.min(page.range.end));
        while at < end && pieces.len() < READ_RANGES_MAX && chunks.len() < REQUESTS_MAX {
            at += match page.piece(at, end - at) {
                Piece::Hole { length } => length,
                Piece::Bytes {
                    extent,
                    offset_in_extent,
                    length,
                } => {
                    let range = offset_in_extent..offset_in_extent + length;
                    chunks.insert(extent.extent.chunk);
                    pieces.push(ExtentRange { extent, range });
                    length
                }
            };
        }
        let core = self.inner.fs.core();
        if let [only] = pieces.as_slice() {
            return replica::read(core, only.extent, only.range.clone(), sequential).await;
        }
        let results = ranges::read(core, &pieces).await;
        let mut all = BytesMut::with_capacity((at - range.start) as usize);
        for (piece, result) in pieces.iter().zip(results) {
            let bytes = match result {
                Ok(bytes) => bytes,
                Err(failure) if all.is_empty() => return Err(failure),
                // The next read begins with it.
                Err(_) => break,
            };
            let start = piece.extent.extent.offset_in_file + piece.range.start;
            all.resize((start - range.start) as usize, 0);
            all.extend_from_slice(&bytes);
            if (bytes.len() as u64) < piece.len() {
                break;
            }
        }
        Ok(all.freeze())
    }

    async fn read_extent(
        &self,
        extent: &PageExtent,
        offset_in_extent: u64,
        length: u64,
        sequential: bool,
    ) -> std::result::Result<Bytes, Failure> {
        let range = offset_in_extent..offset_in_extent + length;
        replica::read(self.inner.fs.core(), extent, range, sequential).await
    }

    /// The size as known at `offset`: at the end of the file it is asked again.
    pub(crate) async fn size_at(&self, offset: u64) -> Result<u64> {
        Ok(self.page_at(offset).await?.attributes.size)
    }

    /// A page that describes `offset`, or the file's end.
    pub(crate) async fn page_at(&self, offset: u64) -> Result<Arc<ExtentPage>> {
        let now_ms = self.inner.fs.core().namenode.cluster_time_ms();
        let known = lock(&self.inner.pages).find(offset, now_ms);
        match known {
            Some(page) => Ok(page),
            None => Box::pin(self.fetch_missing(offset)).await,
        }
    }

    /// Fetches larger and larger pages for a sequential read. The blocks that are read ahead wait
    /// for such a page instead of each fetching its own.
    async fn fetch_missing(&self, offset: u64) -> Result<Arc<ExtentPage>> {
        let namenode = &self.inner.fs.core().namenode;
        let mut has_waited = false;
        loop {
            let (fetch, is_own) = {
                let mut pages = lock(&self.inner.pages);
                if let Some(page) = pages.find(offset, namenode.cluster_time_ms()) {
                    return Ok(page);
                }
                let in_flight = pages.next.as_ref().and_then(WeakShared::upgrade);
                match (in_flight, pages.grown_limit(offset)) {
                    (Some(fetch), _) if !has_waited => (fetch, false),
                    (_, Some(limit)) => {
                        let reader = self.clone();
                        // In a cancellation scope of its own, whichever task polls it.
                        let fetch = async move { reader.fetch_page(offset, limit).await };
                        let fetch = until(pending(), fetch);
                        let fetch = fetch.boxed().shared();
                        pages.next = fetch.downgrade();
                        (fetch, true)
                    }
                    (_, None) => break,
                }
            };
            // Another task's fetch may be for another offset, so only what it caches counts.
            let fetched = unless_given_up(fetch).await;
            let fetched = fetched.map_err(|_| Error::given_up(&self.inner.subject))?;
            if is_own {
                return fetched;
            }
            has_waited = true;
        }
        self.fetch(offset).await
    }

    /// The page that begins at `offset`, as the file is now.
    pub(crate) async fn fetch(&self, offset: u64) -> Result<Arc<ExtentPage>> {
        self.fetch_page(offset, PAGE_EXTENTS).await
    }

    pub(crate) async fn fetch_page(&self, offset: u64, limit: u32) -> Result<Arc<ExtentPage>> {
        let generation = lock(&self.inner.pages).generation;
        let place = Place::Inode(self.inner.inode);
        let fetched = ExtentPage::fetch(&self.inner.fs, &place, offset, limit).await;
        let (page, _) = fetched.map_err(|error| match error {
            Error::Refused { failure, .. } => Error::refused(&self.inner.subject, failure),
            other => other,
        })?;
        if let Some(expected) = &self.inner.expected
            && !page.continues(expected)
        {
            let message = "the file was overwritten while it was read";
            let failure = Failure::new(ErrorCode::PreconditionFailed, message);
            return Err(Error::refused(&self.inner.subject, failure));
        }
        let page = Arc::new(page);
        let mut pages = lock(&self.inner.pages);
        if pages.generation == generation {
            pages.keep(page.clone());
        }
        Ok(page)
    }

    fn page(&self) -> Arc<ExtentPage> {
        lock(&self.inner.pages).latest.clone()
    }

    pub(crate) fn subject(&self) -> &Subject {
        &self.inner.subject
    }
}

fn zeros(length: u64) -> Bytes {
    let length = usize::try_from(length)
        .unwrap_or(usize::MAX)
        .min(ZEROS.len());
    Bytes::from_static(&ZEROS[..length])
}
