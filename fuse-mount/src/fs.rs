//! What the kernel's requests mean, over `cairn_client::FileSystem`. Knows no kernel and no fuser, so that it is tested
//! without them.
//!
//! The kernel checks permissions with the identity of the process (`default_permissions`), so requests run as whoever
//! mounted; only what makes an inode runs in the name of the process, for its owner and group.

mod behind;
mod data;
mod free_space;
mod keeper;
mod locks;
mod maps;
mod permissions;
mod reads;
mod shared_memory;
mod stat_ahead;
mod xattrs;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cairn_client::{AttributeChange, Error, FileSystem, Place, Subject, is_given_up};
use cairn_daemon::Clock;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{
    Create, IfExists, OperationKind, OutcomeKind, Rename, RenameMode,
};
use cairn_protocol::messages::query::{FilesystemSpace, ListingEntry};
use cairn_protocol::{ErrorCode, Failure};
use tokio::time::{Instant, timeout};

use self::free_space::FreeSpace;
pub use self::locks::LockCall;
use self::locks::Locks;
use self::maps::Openers;
use self::permissions::{SET_IDS, is_in_group, without_set_ids};
use self::shared_memory::SharedMemory;
use self::stat_ahead::StatAhead;
use crate::behind::{Behind, Condition, Made, Moved, Named, New};
use crate::caches::KernelCaches;
use crate::errno::errno;
use crate::handles::{Directories, OpenDirectory};
pub use crate::identity::Requester;
use crate::inodes::Inodes;
use crate::known::KnownInodes;
use crate::reads::AccessTimes;
use crate::recent::Recent;
use crate::sizes::Sizes;
use crate::told::{Answer, Effect, Told, attributes_after};

/// How often attributes are asked for again that were older than what is known. A second answer is newer; only if others, or
/// this mount, change the file all the time is it old again.
const ASKS_MAX: u32 = 8;

/// Files up to this size are stored in one piece.
const STREAMED_MIN: u64 = 1 << 20;

/// An answer about the root is waited for no longer than this if it was seen before: longer than an election takes.
const ROOT_WITHIN: Duration = Duration::from_secs(3);

/// So long the kernel keeps attributes with a promised modification time: the commit will move the time of change without telling it.
const KEEP_PROMISED: Duration = Duration::from_millis(50);

/// After which the log has the same failure again.
const TOLD_AGAIN: Duration = Duration::from_secs(10);

/// For what is nice to have told at the end.
const FAREWELL: Duration = Duration::from_secs(5);

/// The inode of an entry whose name means nothing any more: it keeps its place in a listing, and is not told.
pub(crate) const GONE: u64 = 0;

/// A result whose error is the kernel's number.
pub type Outcome<T> = Result<T, i32>;

/// A file system as a mount sees it.
#[derive(Debug)]
pub struct MountedFs {
    pub(crate) fs: FileSystem,
    pub(crate) inodes: Inodes,
    directories: Directories,
    pub(crate) known: KnownInodes,
    /// The listener to changes says here that a directory which the kernel knows may have another name.
    pub(crate) directory_moved: tokio::sync::Notify,
    locks: Locks,
    shared_memory: SharedMemory,
    pub(crate) openers: Openers,
    last_handle: AtomicU64,
    pub(crate) caches: KernelCaches,
    pub(crate) told: Told,
    pub(crate) sizes: Sizes,
    pub(crate) behind: Arc<Behind>,
    free_space: FreeSpace,
    recent: Recent,
    stat_ahead: StatAhead,
    /// Files without a name that the kernel was sent back from when it opened them. Held for a look-up.
    stale: Mutex<BTreeMap<u64, Instant>>,
    /// Attributes of the root as they were last seen. Held for a look-up.
    root: Mutex<Option<Attributes>>,
    /// Held by whoever gets inode numbers for all.
    numbers: tokio::sync::Mutex<()>,
    /// Which reads are noted, by which clock.
    access_times: (AccessTimes, Clock),
    /// Held by whoever tells the cluster what was read.
    telling_reads: tokio::sync::Mutex<()>,
}

/// What `setattr` changes.
#[derive(Clone, Debug, Default)]
pub struct NewAttributes {
    /// Everything but the size.
    pub change: AttributeChange,
    /// Cut or extend to this.
    pub size: Option<u64>,
    /// The size is that of an open file, rather than of what a name meant.
    pub is_open: bool,
}

/// False of what was told within the last seconds: a program may try again hundreds of times a second.
fn is_news(error: &Error) -> bool {
    static TOLD: Mutex<Option<(Instant, String)>> = Mutex::new(None);
    let text = error.to_string();
    let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
    let is_told = told
        .as_ref()
        .is_some_and(|(at, last)| *last == text && at.elapsed() < TOLD_AGAIN);
    if !is_told {
        *told = Some((Instant::now(), text));
    }
    !is_told
}

fn number(error: Error) -> i32 {
    let number = errno(&error);
    let may_have_happened = matches!(error, Error::OutcomeUnknown { .. });
    if number == libc::EIO && is_given_up() && !may_have_happened {
        return libc::EINTR;
    }
    // Programs hear of these what they hear of a full disk.
    let is_mistakable = error.code() == ErrorCode::NotEnoughDatanodes;
    if (number == libc::EIO || is_mistakable) && is_news(&error) {
        tracing::warn!(%error, "operation failed");
    }
    number
}

impl MountedFs {
    /// Over a connected cluster, for a kernel that keeps what these caches hold, for so long at most. Reads are not noted.
    pub fn new(fs: FileSystem, caches: KernelCaches, keep: Duration) -> Self {
        Self {
            fs,
            inodes: Inodes::default(),
            directories: Directories::default(),
            known: KnownInodes::default(),
            directory_moved: tokio::sync::Notify::new(),
            caches,
            locks: Locks::default(),
            shared_memory: SharedMemory::default(),
            openers: Openers::default(),
            last_handle: AtomicU64::new(0),
            told: Told::new(keep),
            sizes: Sizes::default(),
            behind: Arc::default(),
            free_space: FreeSpace::default(),
            recent: Recent::default(),
            stat_ahead: StatAhead::default(),
            stale: Mutex::default(),
            root: Mutex::default(),
            numbers: tokio::sync::Mutex::default(),
            access_times: (AccessTimes::Off, Clock::system()),
            telling_reads: tokio::sync::Mutex::default(),
        }
    }

    /// How long the kernel may keep these attributes: not at all if something is on its way that will change them.
    pub(crate) fn keep_attributes(&self, answer: &Answer<'_>, attributes: &Attributes) -> Duration {
        let is_removed = attributes.kind == InodeKind::Directory as i32 && attributes.nlink == 0;
        let is_unknown = attributes.ctime_ns == 0;
        if is_removed || is_unknown || self.behind.has_untold(attributes.inode) {
            return Duration::ZERO;
        }
        // What changes of an own inode is told by whoever changes it: the kernel.
        let own = self.behind.attributes(attributes.inode).is_some();
        if own || self.inodes.is_settled(attributes) {
            return answer.attributes(attributes.inode, attributes.version);
        }
        let file = self.inodes.file(attributes.inode);
        if file.is_some_and(|file| file.has_promised(attributes.mtime_ns)) {
            return answer
                .attributes(attributes.inode, attributes.version)
                .min(KEEP_PROMISED);
        }
        Duration::ZERO
    }

    /// A number for one more open file, which the kernel tells us when it locks and when it closes it.
    pub fn new_handle(&self) -> u64 {
        self.last_handle.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Attributes as this mount has to see them, never older than what it has done itself.
    async fn ask(&self, place: Place) -> Outcome<Attributes> {
        let mut asks = 0;
        loop {
            let attributes = Box::pin(self.fs.stat_link(&place)).await.map_err(number)?;
            asks += 1;
            match self.inodes.see(attributes.clone()) {
                Some(seen) => return Ok(seen),
                None if asks == ASKS_MAX => return Ok(self.inodes.see_old(attributes)),
                None => {}
            }
        }
    }

    /// Attributes that a change of our own was answered with. What is newer by now is asked for.
    async fn seen(&self, attributes: Attributes) -> Outcome<Attributes> {
        let inode = InodeId(attributes.inode);
        match self.inodes.see(attributes) {
            Some(seen) => Ok(seen),
            None => self.ask(inode.into()).await,
        }
    }

    /// Decides the times of what an open file has gathered, so that what is told of them now stays true.
    async fn decide_times(&self, inode: u64) {
        if let Some(file) = self.inodes.file(inode) {
            file.decide_times().await;
        }
    }

    /// A name in a directory.
    pub async fn lookup(&self, parent: u64, name: &[u8]) -> Outcome<Attributes> {
        if self.is_ours(parent, false).await?
            && let Some(found) = self.behind.find(parent, name)
        {
            let Named { inode, .. } = found.ok_or(libc::ENOENT)?;
            return self.attributes(inode).await;
        }
        let tenure = self.behind.tenure();
        let found = match self.look_ahead(parent, name).await {
            Some(found) => found,
            None => self.ask(entry(parent, name)).await?,
        };
        // What was done to an own one is not told yet, perhaps, or was told after this answer: who may look into a directory, for one.
        let is_own = self.behind.condition(found.inode, false) != Condition::Common;
        if is_own || self.behind.tenure() != tenure {
            return self.attributes(found.inode).await;
        }
        let gathers = self.inodes.file(found.inode).is_some_and(|f| f.is_dirty());
        if gathers {
            self.decide_times(found.inode).await;
            return self.ask(entry(parent, name)).await;
        }
        Ok(found)
    }

    /// True if it is known without asking that a name means nothing: in a directory whose names are this mount's alone. Where others may make
    /// some they are asked for, so that what was closed there is found here at once.
    pub(crate) fn means_nothing(&self, parent: u64, name: &[u8]) -> bool {
        let ours = match self.behind.condition(parent, false) {
            Condition::Own(tenure) => self.fs.tenure() == tenure,
            Condition::Common | Condition::Busy => false,
        };
        // No directory has longer names, and the cluster says that, rather than that there is no such file.
        ours && name.len() <= NAME_BYTES_MAX && self.behind.find(parent, name) == Some(None)
    }

    /// Attributes of an inode. The root is there also while the cluster is away, as it was last seen: else nobody could ask for anything to be stored, nor
    /// unmount in peace.
    pub async fn attributes(&self, inode: u64) -> Outcome<Attributes> {
        if inode != InodeId::ROOT.0 {
            return self.attributes_now(inode).await;
        }
        let known = || self.root.lock().unwrap_or_else(PoisonError::into_inner);
        let before = known().clone();
        let asked = self.attributes_now(inode);
        let found = match before {
            None => asked.await?,
            Some(before) => match timeout(ROOT_WITHIN, asked).await {
                Ok(Ok(found)) => found,
                Ok(Err(_)) | Err(_) => {
                    // The kernel is not to keep that.
                    self.told.note_unheard(inode);
                    return Ok(before);
                }
            },
        };
        *known() = Some(found.clone());
        Ok(found)
    }

    /// The same, also of a directory that is removed: whoever still works in it finds it empty, as on a local disk.
    pub(crate) async fn attributes_or_remains(&self, inode: u64) -> Outcome<Attributes> {
        if !self.known.is_removed(inode) {
            match self.attributes(inode).await {
                Err(libc::ENOENT) => {}
                found => return found,
            }
        }
        self.known.remains(inode).ok_or(libc::ENOENT)
    }

    async fn attributes_now(&self, inode: u64) -> Outcome<Attributes> {
        if self.is_ours(inode, false).await?
            && let Some(here) = self.attributes_here(inode).await?
        {
            return Ok(here);
        }
        if let Some(known) = self.told.remembered(inode) {
            return Ok(known);
        }
        let asked = self.told.asked();
        self.let_common(inode).await?;
        self.decide_times(inode).await;
        let attributes = self.ask(InodeId(inode).into()).await?;
        if attributes.kind == InodeKind::Directory as i32 {
            self.told.remember(&attributes, asked);
        }
        Ok(attributes)
    }

    /// Makes or removes a name; what that does to the directory's attributes follows from the answer.
    async fn change_name(
        &self,
        directory: u64,
        effect: Effect,
        work: impl Future<Output = Outcome<Attributes>>,
    ) -> Outcome<Attributes> {
        self.tell_all().await?;
        let before = self.told.begin_change(directory);
        let named = work.await;
        self.doubt_if_unknown(&named);
        let named_ok = named.as_ref().ok();
        let after = before.zip(named_ok);
        let after =
            after.map(|((before, asked), named)| (attributes_after(before, effect, named), asked));
        self.told
            .end_change(directory, named_ok.map(|named| named.inode), after);
        named
    }

    /// Changes an inode in a way that is to be asked for afterwards.
    async fn change_inode<T>(
        &self,
        inode: u64,
        work: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        self.tell_all().await?;
        self.told.begin_change(inode);
        let changed = work.await;
        self.doubt_if_unknown(&changed);
        self.behind.changed_elsewhere(inode);
        self.told.end_change(inode, None, None);
        changed
    }

    /// A change whose answer did not come may have happened, or happen yet.
    pub(crate) fn doubt_if_unknown<T>(&self, outcome: &Outcome<T>) {
        if matches!(outcome, Err(libc::EIO)) {
            self.told.doubt();
            // Nor is it known any more which names there are.
            self.behind.want_back();
        }
    }

    /// Changes attributes and size, for a process that the kernel has allowed it.
    pub async fn set_attributes(
        &self,
        who: Requester,
        inode: u64,
        new: NewAttributes,
    ) -> Outcome<Attributes> {
        if new.change.atime_ns.is_some() || new.change.atime_now {
            self.forget_read(inode).await;
        }
        self.inodes.changes(inode);
        if self.is_ours(inode, true).await? {
            let set = match new.size {
                None => self.set_attributes_here(inode, &new.change).await?,
                Some(size) if new.is_open && is_only_modified(&new.change) => {
                    self.grow_here(inode, size).await?
                }
                Some(_) => None,
            };
            if let Some(set) = set {
                self.inodes.times_are(&set);
                return Ok(set);
            }
            Box::pin(self.let_common(inode)).await?;
        }
        Box::pin(self.set_common_attributes(who, inode, new)).await
    }

    /// The same where the cluster does it.
    async fn set_common_attributes(
        &self,
        who: Requester,
        inode: u64,
        mut new: NewAttributes,
    ) -> Outcome<Attributes> {
        let file = self.inodes.file(inode);
        let mut attributes = None;
        if let Some(size) = new.size {
            if !new.is_open {
                self.expect_name(inode).await?;
            }
            let cut = match &file {
                Some(file) => file.truncate(size).await,
                None => self.fs.truncate(InodeId(inode), size).await,
            };
            let cut = cut.map_err(number);
            self.doubt_if_unknown(&cut);
            let cut = cut?;
            // As a write does.
            if who.uid != 0 && new.change.mode.is_none() {
                new.change.mode = without_set_ids(cut.mode, || is_in_group(who, cut.gid));
            }
            attributes = Some(cut);
        }
        if new.change != AttributeChange::default() {
            // Bytes that are committed later would set the times anew.
            if let Some(file) = &file {
                file.flush().await.map_err(number)?;
            }
            let change = async {
                let changed = self.fs.set_attributes(InodeId(inode), new.change).await;
                changed.map_err(number)
            };
            let changed = self.change_inode(inode, change).await;
            // The kernel does not tell whether it is done to an open file. One without a name is none the worse for it.
            let is_gone = match &changed {
                // Of others the kernel tells nobody that they are open.
                Ok(changed) => changed.nlink == 0 && changed.kind == InodeKind::File as i32,
                Err(errno) => *errno == libc::ENOENT,
            };
            if is_gone && file.is_none() && self.is_stale(inode) {
                return Err(libc::ESTALE);
            }
            attributes = Some(changed?);
        }
        match attributes {
            Some(attributes) => self.seen(attributes).await,
            None => self.attributes(inode).await,
        }
    }

    /// The same for an own inode; `None` if that is not done here.
    async fn set_attributes_here(
        &self,
        inode: u64,
        change: &AttributeChange,
    ) -> Outcome<Option<Attributes>> {
        let Some(before) = self.attributes_here(inode).await? else {
            return Ok(None);
        };
        // So much goes through a stream, whose commits set the times anew.
        if before.kind == InodeKind::File as i32 && before.size > STREAMED_MIN {
            return Ok(None);
        }
        if *change == AttributeChange::default() {
            return Ok(self.own_attributes(inode));
        }
        // With that time a crash would leave what `rsync` takes for complete.
        let file = self.inodes.file(inode);
        if change.mtime_ns.is_some() && file.is_some_and(|file| file.has_size_before_bytes()) {
            return Ok(None);
        }
        let set = change.of(Location {
            inode,
            path: Vec::new(),
        });
        match self.behind.set_attributes(set) {
            Made::Here(_) => {
                self.changed_here(inode, None);
                Ok(self.own_attributes(inode))
            }
            // When all is given back, it is done as anywhere.
            _ => Ok(None),
        }
    }

    /// Gives an own file that is open a size that is no smaller than the one it has; `None` if that is not done here.
    async fn grow_here(&self, inode: u64, size: u64) -> Outcome<Option<Attributes>> {
        let (Some(before), Some(file)) = (self.own_attributes(inode), self.inodes.file(inode))
        else {
            return Ok(None);
        };
        if size < before.size || before.mode & SET_IDS != 0 {
            return Ok(None);
        }
        if size == before.size {
            return self.set_attributes_here(inode, &modified_now()).await;
        }
        file.grow_later(size).await.map_err(number)?;
        self.behind.written(inode);
        Ok(self.own_attributes(inode))
    }

    /// A file that is changed by its path has a name. If it has none another one took its place since the kernel looked the name up, and it
    /// is made to look again (`ESTALE`). Once: what it comes back with is meant, as with `/proc/self/fd`.
    pub(super) async fn expect_name(&self, inode: u64) -> Outcome<()> {
        let found = self.fs.stat_link(InodeId(inode)).await;
        let is_gone = match found {
            Ok(found) => found.nlink == 0,
            Err(error) if error.code() == ErrorCode::NotFound => true,
            Err(error) => return Err(number(error)),
        };
        if is_gone && self.is_stale(inode) {
            return Err(libc::ESTALE);
        }
        Ok(())
    }

    /// Where a symbolic link points.
    pub async fn readlink(&self, inode: u64) -> Outcome<Vec<u8>> {
        let mut attributes = match self.behind.attributes(inode) {
            Some(own) => own,
            None => self.fs.stat_link(InodeId(inode)).await.map_err(number)?,
        };
        let target = std::mem::take(&mut attributes.symlink_target);
        self.inodes.show_read(&mut attributes);
        self.note_read_of(attributes);
        Ok(target)
    }

    /// Makes a file, fifo, socket or device node; the name must be new.
    pub async fn make_node(
        &self,
        who: Requester,
        parent: u64,
        name: &[u8],
        kind: InodeKind,
        mode: u32,
        rdev: u32,
    ) -> Outcome<Attributes> {
        let new = New {
            mode,
            rdev: rdev.into(),
            ..self.new_in(parent, name, kind)
        };
        if let Some(made) = self.make_here(who, &new).await? {
            return Ok(made);
        }
        let make = |fs: FileSystem| async move {
            let place = entry(parent, name);
            fs.make_node(place, kind, mode, rdev.into()).await
        };
        let made = self.change_name(
            parent,
            Effect::Made,
            self.on_behalf(who, parent, mode, make),
        );
        let made = made.await?;
        self.note_made(parent, name, &made);
        Ok(made)
    }

    fn new_in<'a>(&self, parent: u64, name: &'a [u8], kind: InodeKind) -> New<'a> {
        New {
            parent,
            name,
            kind,
            mode: 0,
            rdev: 0,
            target: b"",
            replication: self.fs.settings().replication,
        }
    }

    /// The cluster has made something, perhaps in a directory that is delegated.
    fn note_made(&self, parent: u64, name: &[u8], made: &Attributes) {
        let named = Named {
            inode: made.inode,
            kind: made.kind,
        };
        self.behind.note_name(parent, name, Some(named));
    }

    /// Makes a directory.
    pub async fn mkdir(
        &self,
        who: Requester,
        parent: u64,
        name: &[u8],
        mode: u32,
    ) -> Outcome<Attributes> {
        let asked = self.told.asked();
        let new = New {
            mode,
            ..self.new_in(parent, name, InodeKind::Directory)
        };
        if let Some(made) = self.make_here(who, &new).await? {
            self.told.answer_change(asked).remember(&made);
            return Ok(made);
        }
        let made = async {
            if let Some(made) = self.mkdir_delegated(who, parent, name, mode).await? {
                return Ok(made);
            }
            let make = |fs: FileSystem| async move { fs.mkdir(entry(parent, name), mode).await };
            self.on_behalf(who, parent, mode, make).await
        };
        let made = self.change_name(parent, Effect::Made, made).await?;
        self.note_made(parent, name, &made);
        self.told.answer_change(asked).remember(&made);
        Ok(made)
    }

    /// Makes a symbolic link.
    pub async fn symlink(
        &self,
        who: Requester,
        parent: u64,
        name: &[u8],
        target: &[u8],
    ) -> Outcome<Attributes> {
        let new = New {
            mode: 0o777,
            target,
            ..self.new_in(parent, name, InodeKind::Symlink)
        };
        if (1..=4095).contains(&target.len())
            && let Some(made) = self.make_here(Requester { umask: 0, ..who }, &new).await?
        {
            return Ok(made);
        }
        let make = |fs: FileSystem| async move { fs.symlink(target, entry(parent, name)).await };
        let made = self.change_name(
            parent,
            Effect::Made,
            self.on_behalf(who, parent, 0o777, make),
        );
        let made = made.await?;
        self.note_made(parent, name, &made);
        Ok(made)
    }

    /// Another name for an inode.
    pub async fn link(&self, inode: u64, parent: u64, name: &[u8]) -> Outcome<Attributes> {
        if let Some(linked) = self.link_here(inode, parent, name).await? {
            return Ok(linked);
        }
        self.tell_all().await?;
        self.let_common_wholly(inode).await?;
        self.expect_name(inode).await?;
        let link = async {
            let linked = self.fs.link(InodeId(inode), entry(parent, name)).await;
            linked.map_err(number)
        };
        let linked = self.change_name(parent, Effect::Made, link).await?;
        self.inodes.set_temporary(inode, false);
        self.note_made(parent, name, &linked);
        self.seen(linked).await
    }

    /// Makes a file and opens it. The kernel has looked for the name before; if somebody else has made it since, it looks
    /// again (`ESTALE`), opens what is there, and checks who may do so. With `exclusive` that is an error.
    pub async fn create(
        &self,
        who: Requester,
        parent: u64,
        name: &[u8],
        mode: u32,
        exclusive: bool,
    ) -> Outcome<Attributes> {
        let new = New {
            mode,
            ..self.new_in(parent, name, InodeKind::File)
        };
        let stale = |errno| match errno {
            libc::EEXIST if !exclusive => libc::ESTALE,
            errno => errno,
        };
        if let Some(made) = self.make_here(who, &new).await.map_err(stale)? {
            self.inodes.open(&self.fs, &made);
            self.take_care_of(made.inode);
            self.recent.begin(made.inode);
            return Ok(made);
        }
        let make = |fs: FileSystem| async move {
            let place = entry(parent, name);
            let made = fs.create(place, mode, IfExists::Fail).await;
            made.map(|(attributes, _)| attributes)
        };
        let made = Box::pin(self.on_behalf(who, parent, mode, make));
        let made = Box::pin(self.change_name(parent, Effect::Made, made)).await;
        let attributes = made.map_err(stale)?;
        self.note_made(parent, name, &attributes);
        // New, so nothing newer is known of it.
        self.inodes.open(&self.fs, &attributes);
        Ok(attributes)
    }

    /// Makes a file without a name and opens it: it goes when it is closed, unless [`MountedFs::link`] names it before. The directory is
    /// the one whose policy it gets.
    pub async fn create_unnamed(
        &self,
        who: Requester,
        parent: u64,
        mode: u32,
    ) -> Outcome<Attributes> {
        // The cluster may not know the directory yet.
        self.tell_all().await?;
        let make = |fs: FileSystem| async move { fs.create_unnamed(InodeId(parent), mode).await };
        let made = self.on_behalf(who, parent, mode, make).await?;
        self.inodes.open(&self.fs, &made);
        self.inodes.claim(made.inode);
        self.inodes.set_temporary(made.inode, true);
        Ok(made)
    }

    /// Removes a name of anything but a directory.
    pub async fn unlink(&self, parent: u64, name: &[u8]) -> Outcome<()> {
        while self.can_change(parent).await? {
            self.attributes_here(parent).await?;
            let is_open = |inode| self.inodes.is_open(inode);
            match self.behind.unlink(parent, name, is_open) {
                Moved::Here(inode) => {
                    if self.behind.attributes(inode).is_none() {
                        self.recent.forget(inode);
                    }
                    self.changed_here(parent, Some(inode));
                    return Ok(());
                }
                Moved::Refused(errno) => return Err(errno),
                Moved::Busy => continue,
                Moved::Elsewhere => break,
            }
        }
        self.tell_all().await?;
        if let Some(Some(Named { inode, .. })) = self.behind.find(parent, name) {
            self.let_common(inode).await?;
        }
        let unlink = async {
            let removed = self.fs.unlink(entry(parent, name)).await;
            removed.map_err(number)
        };
        let removed = self
            .change_name(parent, Effect::Unlinked, Box::pin(unlink))
            .await?;
        self.behind.note_name(parent, name, None);
        if removed.nlink == 0 {
            Box::pin(self.keep_unlinked(removed.inode)).await;
        }
        Ok(())
    }

    /// Removes an empty directory.
    pub async fn rmdir(&self, parent: u64, name: &[u8]) -> Outcome<()> {
        while self.can_change(parent).await? {
            self.attributes_here(parent).await?;
            match self.behind.rmdir(parent, name) {
                Moved::Here(inode) => {
                    self.known.note_removed(inode);
                    self.changed_here(parent, Some(inode));
                    return Ok(());
                }
                Moved::Refused(errno) => return Err(errno),
                Moved::Busy => {}
                Moved::Elsewhere => break,
            }
        }
        // What is done in it may not be told yet.
        self.tell_all().await?;
        let remove = async {
            let removed = self.fs.rmdir(entry(parent, name)).await;
            removed.map_err(number)
        };
        let removed = self.change_inode(parent, remove).await?;
        self.behind.note_name(parent, name, None);
        self.behind.forget_directory(removed.inode);
        self.known.note_removed(removed.inode);
        Ok(())
    }

    /// Moves a name.
    pub async fn rename(
        &self,
        (parent, name): (u64, &[u8]),
        (new_parent, new_name): (u64, &[u8]),
        mode: RenameMode,
    ) -> Outcome<()> {
        self.store_linked().await?;
        while self.can_change(parent).await? && self.can_change(new_parent).await? {
            self.store_before_rename((parent, name), (new_parent, new_name))
                .await?;
            self.attributes_here(parent).await?;
            self.attributes_here(new_parent).await?;
            let is_open = |inode| self.inodes.is_open(inode);
            let target = (new_parent, new_name);
            match self.behind.rename((parent, name), target, mode, is_open) {
                Moved::Here(inode) => {
                    self.changed_here(parent, Some(inode));
                    self.changed_here(new_parent, None);
                    return Ok(());
                }
                Moved::Refused(errno) => return Err(errno),
                Moved::Busy => {}
                Moved::Elsewhere => break,
            }
        }
        let (from, to) = ((parent, name), (new_parent, new_name));
        let rename = self
            .fs
            .rename(entry(parent, name), entry(new_parent, new_name), mode);
        Box::pin(self.rename_in_cluster(from, to, mode, rename)).await
    }

    /// Moves a name and leaves a whiteout under the old one, atomically. overlayfs requires this of its upper layer.
    pub async fn rename_with_whiteout(
        &self,
        from: (u64, &[u8]),
        to: (u64, &[u8]),
        mode: RenameMode,
    ) -> Outcome<()> {
        let location = |(inode, name): (u64, &[u8])| Location {
            inode,
            path: name.to_vec(),
        };
        let rename = OperationKind::Rename(Rename {
            source: location(from),
            target: location(to),
            mode: mode as i32,
        });
        // A character device with the number 0.
        let whiteout = OperationKind::Create(Create {
            location: location(from),
            kind: InodeKind::CharDevice as i32,
            ..Create::default()
        });
        let mut made = None;
        let both = async {
            let outcomes = self
                .fs
                .transaction(Vec::new(), vec![rename, whiteout])
                .await?;
            let Ok([OutcomeKind::Inode(moved), OutcomeKind::Inode(whiteout)]) =
                <[_; 2]>::try_from(outcomes)
            else {
                let failure =
                    Failure::new(ErrorCode::OutcomeUnknown, "unexpected reply to a rename");
                let subject = Subject::Cluster;
                return Err(Error::Refused { subject, failure });
            };
            made = Some(whiteout.attributes);
            Ok(moved.attributes)
        };
        self.store_linked().await?;
        self.rename_in_cluster(from, to, mode, both).await?;
        if let Some(whiteout) = made {
            self.note_made(from.0, from.1, &whiteout);
        }
        Ok(())
    }

    /// Runs `rename`, which asks the cluster, after everything that must be committed before it.
    async fn rename_in_cluster(
        &self,
        (parent, name): (u64, &[u8]),
        (new_parent, new_name): (u64, &[u8]),
        mode: RenameMode,
        rename: impl Future<Output = Result<Attributes, Error>>,
    ) -> Outcome<()> {
        self.tell_all().await?;
        if let Some(Some(source)) = self.behind.find(parent, name) {
            self.let_common_wholly(source.inode).await?;
        }
        match self.behind.find(new_parent, new_name).flatten() {
            Some(target) if mode == RenameMode::Exchange => {
                self.let_common_wholly(target.inode).await?;
            }
            Some(target) => self.let_common(target.inode).await?,
            None => {}
        }
        let (from, to) = ((parent, name), (new_parent, new_name));
        self.store_before_common_rename(from, to).await?;
        if mode == RenameMode::Exchange {
            self.store_before_common_rename(to, from).await?;
        }
        let moved = self.behind.find(parent, name).flatten();
        let replaced = self.behind.find(new_parent, new_name).flatten();
        // What it replaces may be open here: the keeper finds that, well before the cluster lets it go.
        let rename = async { rename.await.map_err(number) };
        let rename = self.change_inode(new_parent, rename);
        let renamed = self.change_inode(parent, rename).await?;
        let moved = moved.unwrap_or(Named {
            inode: renamed.inode,
            kind: renamed.kind,
        });
        self.note_moved(
            (parent, name),
            (new_parent, new_name),
            mode,
            moved,
            replaced,
        );
        self.is_moved(renamed.inode);
        if mode == RenameMode::Exchange {
            match self.fs.stat_link(entry(parent, name)).await {
                Ok(exchanged) => self.is_moved(exchanged.inode),
                // Somebody has moved it since, and has said so.
                Err(error) if error.code() == ErrorCode::NotFound => {}
                // Nobody knows what it is: nothing is answered from what was known.
                Err(_) => self.told.doubt(),
            }
        }
        Ok(())
    }

    /// The cluster has moved a name; directories that are delegated know it.
    fn note_moved(
        &self,
        (parent, name): (u64, &[u8]),
        (new_parent, new_name): (u64, &[u8]),
        mode: RenameMode,
        moved: Named,
        replaced: Option<Named>,
    ) {
        // Two names of one inode stay as they are.
        if mode != RenameMode::Exchange && replaced.is_some_and(|it| it.inode == moved.inode) {
            return;
        }
        if mode == RenameMode::Exchange {
            match replaced {
                Some(replaced) => self.behind.note_name(parent, name, Some(replaced)),
                // Its name was not known here: nor is what it is.
                None if self.behind.is_delegated(parent) => drop(self.behind.want_back()),
                None => {}
            }
        } else {
            self.behind.note_name(parent, name, None);
            if let Some(replaced) = replaced {
                self.behind.forget_directory(replaced.inode);
            }
        }
        self.behind.note_name(new_parent, new_name, Some(moved));
    }

    /// Another name: its time of change is another one, and of a directory the one above.
    fn is_moved(&self, inode: u64) {
        self.behind.changed_elsewhere(inode);
        self.told.begin_change(inode);
        self.told.end_change(inode, None, None);
    }

    /// Opens a directory.
    pub fn open_directory(&self, inode: u64) -> u64 {
        self.directories.open(InodeId(inode))
    }

    /// The inode above a directory.
    pub async fn parent(&self, inode: u64) -> Outcome<u64> {
        let attributes = self.attributes(inode).await?;
        Ok(attributes.parent.max(InodeId::ROOT.0))
    }

    /// Entries of an open directory from this index on; none at the end. Not all of them have attributes, if `attributes` are
    /// wanted: those that were told before have none, and those that are gone since (their inode is 0).
    pub async fn read_directory(
        &self,
        handle: u64,
        index: usize,
        attributes: bool,
    ) -> Outcome<Vec<ListingEntry>> {
        let directory = self.directories.get(handle).ok_or(libc::EBADF)?;
        let inode = directory.inode.0;
        if index == 0 {
            let ours = self.is_ours(inode, false).await?;
            let known = ours.then(|| self.behind.list(inode)).flatten();
            // Attributes of many that are not own ones are asked for together.
            let known = known.filter(|entries| {
                !attributes || entries.iter().all(|entry| entry.attributes.is_some())
            });
            directory.begin(known).await;
        }
        directory.seek(index).await;
        if !self.behind.is_delegated(inode) {
            directory.forget_known().await;
        }
        let known = directory.is_known().await;
        if !known && self.behind.is_delegated(inode) {
            self.tell_all().await?;
        }
        let page = directory.page(&self.fs, index, attributes).await;
        let mut page = page.map_err(number)?;
        for entry in &mut page {
            match self.behind.find(inode, &entry.name) {
                // Gone since it was listed.
                Some(None) if attributes => {
                    (entry.inode, entry.attributes) = (GONE, None);
                    continue;
                }
                // Another one has taken its place.
                Some(Some(now)) if now.inode != entry.inode => {
                    (entry.inode, entry.kind) = (now.inode, now.kind);
                    entry.attributes = None;
                }
                _ => {}
            }
            // Those of inodes that were own ones when the listing began are of any age.
            let listed = entry.attributes.take().filter(|_| !known);
            let own = self.own_attributes(entry.inode);
            entry.attributes = match own {
                Some(own) => attributes.then_some(own),
                None => listed.and_then(|listed| self.inodes.see(listed)),
            };
        }
        Ok(page)
    }

    /// The kernel took the entries up to this index; `full` if there was no room for another one.
    pub async fn told_directory(&self, handle: u64, to: usize, full: bool) {
        if let Some(directory) = self.directories.get(handle) {
            directory.telling().await.told(to, full);
        }
    }

    pub(crate) fn directory(&self, handle: u64) -> Option<Arc<OpenDirectory>> {
        self.directories.get(handle)
    }

    /// Closes a directory.
    pub fn close_directory(&self, handle: u64) {
        self.directories.close(handle);
    }

    /// Space of the cluster.
    pub async fn space(&self) -> Outcome<FilesystemSpace> {
        self.fs.statfs().await.map_err(number)
    }

    /// Tells what was done last, and gives everything back.
    async fn tell_the_rest(&self) -> Outcome<()> {
        if self.is_unanswered() {
            return Err(libc::EIO);
        }
        let told = self.sync_names().await;
        if told.is_ok() {
            // Nothing is lost if the cluster is away: times of access, and directories that it takes back with the session.
            let farewell = async {
                self.tell_reads().await;
                self.give_all_back().await
            };
            let _ = timeout(FAREWELL, farewell).await;
        }
        told
    }

    /// Commits everything and ends the session. The kernel must have let go of the mount.
    ///
    /// # Errors
    /// The first failure; everything else is tried nevertheless.
    pub async fn shut_down(self: Arc<Self>) -> Result<(), Error> {
        let _hurry = self.behind.in_a_hurry();
        let mut first = Ok(());
        let mut told = Ok(());
        for file in self.inodes.files() {
            match self.while_answered(file.inode().0, file.flush()).await {
                Ok(flushed) => first = first.and(flushed.map(drop)),
                Err(errno) => told = Err(errno),
            }
        }
        told = told.and(self.tell_the_rest().await);
        if told.is_err() {
            let message = "what was done last could not be told to the cluster";
            let failure = Failure::new(ErrorCode::OutcomeUnknown, message);
            let subject = Subject::Cluster;
            first = first.and(Err(Error::Refused { subject, failure }));
        }
        first.and(self.fs.clone().close().await)
    }
}

fn entry(parent: u64, name: &[u8]) -> Place {
    Place::entry(InodeId(parent), name)
}

fn modified_now() -> AttributeChange {
    AttributeChange {
        mtime_now: true,
        ..AttributeChange::default()
    }
}

/// True if this says no more than a new size does by itself.
fn is_only_modified(change: &AttributeChange) -> bool {
    *change == AttributeChange::default() || *change == modified_now()
}
