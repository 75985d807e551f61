//! Files that are open in this mount: an `OpenFile` for each open file, which is told of what went wrong with it, and one of the mount's own for each inode, whether the cluster keeps it for us after
//! its last name is gone, and which version of it the kernel's page cache holds.
//!
//! The kernel believes what it is told last, so nothing may be told that is older than what this mount has done itself: an
//! answer that was on its way while a commit of ours arrived is asked for again ([`InodeTable::see`]).

use std::time::Duration;

use cairn_client::{FileSystem, OpenFile};
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::ReadNote;
use tokio::time::Instant;

use super::atime::Times;
use super::table::{InodeTable, State};
use cairn_protocol::ids::InodeId;

/// Counts what is not committed yet as space, too, as local disks do: `tar -S` takes a file without any for a hole, and reads nothing of it.
pub(crate) fn add_dirty(attributes: &mut Attributes, file: &OpenFile) {
    let most = attributes.size.max(attributes.allocated);
    attributes.allocated = (attributes.allocated + file.dirty_bytes()).min(most);
}

/// Shows the time that was promised for what is not committed yet, if there is one.
fn add_pending_mtime(attributes: &mut Attributes, file: &OpenFile) {
    if let Some(mtime_ns) = file.pending_mtime_ns() {
        // If more was written since, these may be the attributes after its commit already.
        if file.has_promised(mtime_ns) || attributes.mtime_ns < mtime_ns {
            attributes.mtime_ns = mtime_ns;
        }
        attributes.ctime_ns = attributes.ctime_ns.max(mtime_ns);
    }
}

/// What is remembered of a closed file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Versions {
    /// When the kernel last read pages.
    cached: u64,
    /// The newest that this mount knows of.
    newest: u64,
}

#[derive(Debug)]
pub(super) struct OpenInode {
    file: OpenFile,
    /// None left: bytes are still to be committed. While it is here the client goes on trying.
    handles: u32,
    since: Instant,
    claimed: bool,
    /// It was created with `O_TMPFILE` and has never had a name.
    is_temporary: bool,
    mode: u32,
    /// Others may have changed the mode since.
    mode_doubted: bool,
    times: Times,
    cached: u64,
    /// How often bytes had been given up when the kernel last forgot its pages for that.
    losses: u64,
    /// Writes of the kernel that were refused.
    refused: u64,
    /// Where a page of the kernel may go on with zeros that only stand for an end of the file.
    padded_from: Option<u64>,
    /// How many reads have found an end.
    ends: Ends,
    /// Mode, owner and group that the kernel was told last.
    kernel_access: (u32, u32, u32),
}

/// How many reads of an open file had found its end at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ends(u64);

fn access(attributes: &Attributes) -> (u32, u32, u32) {
    (attributes.mode, attributes.uid, attributes.gid)
}

/// What opening gave.
#[derive(Debug)]
pub(crate) struct OpenResult {
    /// The file is as it was when the kernel cached it.
    pub(crate) unchanged: bool,
}

/// A file for the keeper to look after.
#[derive(Clone, Debug)]
pub(crate) struct OpenSummary {
    pub(crate) inode: InodeId,
    pub(crate) claimed: bool,
    /// Nobody has it open; bytes are still to be committed.
    pub(crate) closed: bool,
}

/// What a look found.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    pub(crate) kept: Vec<OpenSummary>,
    /// Closed for good, and claimed.
    pub(crate) claimed: Vec<InodeId>,
    /// What the kernel has of their content may never become part of them.
    pub(crate) lost: Vec<InodeId>,
}

impl OpenInode {
    fn has_lost(&self) -> bool {
        self.losses != self.file.losses()
    }

    /// True if bytes were given up since it was last asked.
    fn loses(&mut self) -> bool {
        let losses = self.file.losses();
        std::mem::replace(&mut self.losses, losses) != losses
    }
}

impl InodeTable {
    /// One more handle of an inode with these attributes; `None` if they are older than what was known when it was closed,
    /// and so must be asked for again.
    pub(crate) fn open(&self, fs: &FileSystem, attributes: &Attributes) -> Option<OpenResult> {
        let (inode, version) = (InodeId(attributes.inode), attributes.version);
        let mut state = self.lock();
        let before = match state.closed(inode) {
            Some(closed) if closed.newest > version => return None,
            Some(closed) => closed.cached,
            None => 0,
        };
        let record = state.records.update(inode);
        (record.versions, record.is_open) = (None, true);
        let mut shown = attributes.clone();
        state.reads.show(&mut shown);
        let times = Times::of(&shown);
        let open = state.open.entry(inode).or_insert_with(|| {
            let file = fs.open_file_known(attributes);
            OpenInode {
                handles: 0,
                since: Instant::now(),
                claimed: false,
                is_temporary: false,
                mode: attributes.mode,
                mode_doubted: false,
                times,
                cached: before,
                // The kernel has nothing from before them: see `look`.
                losses: file.losses(),
                refused: 0,
                // It may have kept pages.
                padded_from: Some(file.size()).filter(|&size| size > 0),
                ends: Ends::default(),
                kernel_access: access(attributes),
                file,
            }
        });
        open.handles += 1;
        let unchanged = open.cached == version;
        open.cached = version;
        if open.file.observe(attributes).is_some() {
            open.mode = attributes.mode;
            open.times = times;
        }
        Some(OpenResult { unchanged })
    }

    /// True if the kernel may have a page in which an open file ends before this size.
    pub(crate) fn is_padded_before(&self, inode: InodeId, size: u64) -> bool {
        let state = self.lock();
        let padded_from = state.open.get(&inode).and_then(|open| open.padded_from);
        padded_from.is_some_and(|from| from < size)
    }

    /// The kernel is about to be told these attributes. True if they are of an open file and give it another mode, owner or group.
    pub(crate) fn changes_access(&self, attributes: &Attributes) -> bool {
        let (mut state, now) = (self.lock(), access(attributes));
        let open = state.open.get_mut(&InodeId(attributes.inode));
        open.is_some_and(|open| std::mem::replace(&mut open.kernel_access, now) != now)
    }

    /// The kernel has made an open file so long itself, and seen to its pages.
    pub(crate) fn reaches(&self, inode: InodeId, size: u64) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.padded_from = open.padded_from.map(|from| from.max(size));
        }
    }

    /// A read for the kernel's cache found the end of an open file here.
    pub(crate) fn ends_at(&self, inode: InodeId, size: u64) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.padded_from = Some(size);
            open.ends.0 += 1;
        }
    }

    /// For [`InodeTable::has_dropped`]; `None` if the file is not open.
    pub(crate) fn ends(&self, inode: InodeId) -> Option<Ends> {
        self.lock().open.get(&inode).map(|open| open.ends)
    }

    /// Where a page of the kernel may go on with zeros, and the moment for [`InodeTable::has_dropped`]; `None` if none does.
    pub(crate) fn padding(&self, inode: InodeId) -> Option<(u64, Ends)> {
        let state = self.lock();
        let open = state.open.get(&inode)?;
        Some((open.padded_from?, open.ends))
    }

    /// The kernel has dropped all pages that it had of an open file at that moment.
    pub(crate) fn has_dropped(&self, inode: InodeId, then: Ends) {
        if let Some(open) = self.lock().open.get_mut(&inode)
            && open.ends == then
        {
            open.padded_from = None;
        }
    }

    /// A write to an open file was refused: the kernel lets go of the bytes.
    pub(crate) fn note_refused(&self, inode: InodeId) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.refused += 1;
        }
    }

    /// How many were, since it was opened.
    pub(crate) fn refused(&self, inode: InodeId) -> u64 {
        self.lock().open.get(&inode).map_or(0, |open| open.refused)
    }

    /// One handle fewer; true if it was the last of an inode that is claimed. A file that could not be committed stays until it is, or
    /// its bytes are given up: nobody is to take it for stored meanwhile, and what is written to it next does not overtake what was written before.
    pub(crate) fn close(&self, inode: InodeId) -> bool {
        let mut state = self.lock();
        let Some(open) = state.open.get_mut(&inode) else {
            return false;
        };
        open.handles = open.handles.saturating_sub(1);
        // In this order: what is not dirty any more may be lost, and the keeper is to see that.
        if open.handles > 0 || open.file.is_dirty() || open.has_lost() {
            return false;
        }
        state.forget(inode)
    }

    /// Files that nobody has open and whose bytes could not be stored when they were closed.
    pub(crate) fn left(&self) -> Vec<InodeId> {
        let state = self.lock();
        let open = state.open.iter();
        open.filter(|(_, open)| open.handles == 0 && open.file.is_dirty())
            .map(|(inode, _)| *inode)
            .collect()
    }

    /// Attributes that the cluster has answered with, as this mount has to see them: what is written and not committed is part
    /// of them. `None` if they are older than what is known.
    pub(crate) fn see(&self, mut attributes: Attributes) -> Option<Attributes> {
        let mut state = self.lock();
        state
            .records
            .update(InodeId(attributes.inode))
            .note_acl(&attributes);
        state.reads.show(&mut attributes);
        let Some(open) = state.open.get_mut(&InodeId(attributes.inode)) else {
            let closed = state.closed(InodeId(attributes.inode));
            return closed
                .is_none_or(|closed| closed.newest <= attributes.version)
                .then_some(attributes);
        };
        // In this order: if a commit has just taken the promise away, the attributes are found to be older.
        add_pending_mtime(&mut attributes, &open.file);
        attributes.size = open.file.observe(&attributes)?;
        add_dirty(&mut attributes, &open.file);
        open.mode = attributes.mode;
        open.times = Times::of(&attributes);
        Some(attributes)
    }

    /// The same of attributes that are a little old: another commit is always on its way. At least the size is right.
    pub(crate) fn see_old(&self, mut attributes: Attributes) -> Attributes {
        if let Some(file) = self.file(InodeId(attributes.inode)) {
            add_pending_mtime(&mut attributes, &file);
            attributes.size = file.size();
            add_dirty(&mut attributes, &file);
        }
        attributes
    }

    /// An open file was read; true if that counts.
    pub(crate) fn note_read(&self, inode: InodeId, now_ns: u64) -> bool {
        let State { open, reads, .. } = &mut *self.lock();
        open.get_mut(&inode)
            .is_some_and(|open| reads.note(inode, &mut open.times, now_ns))
    }

    /// Something with these attributes, as this mount sees them, was read. True if that counts; they then say so.
    pub(crate) fn note_read_of(&self, attributes: &mut Attributes, now_ns: u64) -> bool {
        let mut times = Times::of(attributes);
        let inode = attributes.inode;
        let counts = self.lock().reads.note(InodeId(inode), &mut times, now_ns);
        attributes.atime_ns = times.atime_ns();
        counts
    }

    /// An open file is changed here: its next read counts.
    pub(crate) fn changes(&self, inode: InodeId) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.times.change();
        }
    }

    /// Times of an own file, which were set here.
    pub(crate) fn times_are(&self, attributes: &Attributes) {
        if let Some(open) = self.lock().open.get_mut(&InodeId(attributes.inode)) {
            open.times = Times::of(attributes);
        }
    }

    /// Adds what was read to attributes that were not seen ([`InodeTable::see`]).
    pub(crate) fn show_read(&self, attributes: &mut Attributes) {
        self.lock().reads.show(attributes);
    }

    /// True if a read was noted that is not to be told any more.
    pub(crate) fn forget_read(&self, inode: InodeId) -> bool {
        self.lock().reads.forget(inode)
    }

    /// Reads to tell.
    pub(crate) fn reads(&self, count: usize) -> Vec<ReadNote> {
        self.lock().reads.some(count)
    }

    /// They are told, or never will be.
    pub(crate) fn atimes_flushed(&self, notes: &[ReadNote]) {
        self.lock().reads.told(notes);
    }

    /// True if these attributes are the last ones: nothing is on its way here that will change them, or has changed them.
    pub(crate) fn is_settled(&self, attributes: &Attributes) -> bool {
        let state = self.lock();
        let (inode, version) = (InodeId(attributes.inode), attributes.version);
        match state.open.get(&inode) {
            Some(open) => !open.file.is_dirty() && open.file.version() <= version,
            None => {
                let closed = state.closed(inode);
                closed.is_none_or(|closed| closed.newest <= version)
            }
        }
    }

    /// True if bytes of a file were given up since this was last asked: the kernel may have them in its pages.
    pub(crate) fn loses(&self, inode: InodeId) -> bool {
        self.lock()
            .open
            .get_mut(&inode)
            .is_some_and(OpenInode::loses)
    }

    /// Others have changed the content of a file: if it is open, what is known of it is asked for again.
    pub(crate) fn invalidate(&self, inode: InodeId) {
        if let Some(file) = self.file(inode) {
            file.invalidate();
        }
    }

    /// Mode of an open file as last heard of.
    pub(crate) fn mode(&self, inode: InodeId) -> Option<u32> {
        self.lock().open.get(&inode).map(|open| open.mode)
    }

    /// Others may have changed the mode of a file; that counts if it is open.
    pub(crate) fn mark_mode_stale(&self, inode: InodeId) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.mode_doubted = true;
        }
    }

    /// True, once, if the mode of an open file is to be asked for.
    pub(crate) fn take_stale_mode(&self, inode: InodeId) -> bool {
        let mut state = self.lock();
        let open = state.open.get_mut(&inode);
        open.is_some_and(|open| std::mem::take(&mut open.mode_doubted))
    }

    /// True if somebody has it open.
    pub(crate) fn is_open(&self, inode: InodeId) -> bool {
        self.lock()
            .open
            .get(&inode)
            .is_some_and(|open| open.handles > 0)
    }

    /// True if it has been open for so long.
    pub(crate) fn is_open_for(&self, inode: InodeId, time: Duration) -> bool {
        let state = self.lock();
        let open = state.open.get(&inode).filter(|open| open.handles > 0);
        open.is_some_and(|open| open.since.elapsed() >= time)
    }

    /// The file, if it is open.
    pub(crate) fn file(&self, inode: InodeId) -> Option<OpenFile> {
        self.lock().open.get(&inode).map(|open| open.file.clone())
    }

    /// Gives the open file that the kernel knows by this number an `OpenFile` of its own.
    pub(crate) fn open_as(&self, inode: InodeId, handle: u64) {
        let mut state = self.lock();
        if let Some(file) = state.open.get(&inode).map(|open| open.file.open_again()) {
            state.handles.insert(handle, file);
        }
    }

    /// The open file with this number; the mount's own where there is none.
    pub(crate) fn file_of(&self, inode: InodeId, handle: u64) -> Option<OpenFile> {
        let opened = self.lock().handles.get(&handle).cloned();
        opened.or_else(|| self.file(inode))
    }

    /// The kernel forgets the number.
    pub(crate) fn close_as(&self, handle: u64) {
        let closed = self.lock().handles.remove(&handle);
        // Not under the lock: the last one of a file may begin to write.
        drop(closed);
    }

    /// All open files.
    pub(crate) fn files(&self) -> Vec<OpenFile> {
        let state = self.lock();
        state.open.values().map(|open| open.file.clone()).collect()
    }

    /// Forgets a file that is closed, whatever is left to be committed of it; whether it was claimed. `None` if it is not known, or open.
    pub(crate) fn drop_closed(&self, inode: InodeId) -> Option<bool> {
        let mut state = self.lock();
        let open = state.open.get(&inode).filter(|open| open.handles == 0)?;
        open.file.discard();
        Some(state.forget(inode))
    }

    /// An open inode need not be claimed any more.
    pub(crate) fn disclaim(&self, inode: InodeId) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.claimed = false;
        }
    }

    pub(crate) fn set_temporary(&self, inode: InodeId, is_temporary: bool) {
        if let Some(open) = self.lock().open.get_mut(&inode) {
            open.is_temporary = is_temporary;
        }
    }

    pub(crate) fn is_temporary(&self, inode: InodeId) -> bool {
        self.lock()
            .open
            .get(&inode)
            .is_some_and(|open| open.is_temporary)
    }

    /// Marks an open inode as claimed; false if it is not open.
    pub(crate) fn claim(&self, inode: InodeId) -> bool {
        match self.lock().open.get_mut(&inode) {
            Some(open) => {
                open.claimed = true;
                true
            }
            None => false,
        }
    }

    /// True if bytes of any file are still to be committed.
    pub(crate) fn is_anything_dirty(&self) -> bool {
        self.lock().open.values().any(|open| open.file.is_dirty())
    }

    /// What the keeper has to look after. Closed files that nothing is left of go.
    pub(crate) fn look(&self) -> Sweep {
        let mut state = self.lock();
        let mut looked = Sweep::default();
        let mut gone = Vec::new();
        for (&inode, open) in &mut state.open {
            // In this order: what is not dirty any more may be lost.
            let dirty = open.file.is_dirty();
            let lost = open.loses();
            // One that has lost something stays until the next look: by then that is known everywhere.
            if open.handles == 0 && !dirty && !lost {
                gone.push(inode);
            }
            if lost {
                looked.lost.push(inode);
            }
        }
        gone.retain(|&inode| state.forget(inode));
        looked.claimed = gone;
        let kept = |(&inode, open): (&InodeId, &OpenInode)| OpenSummary {
            inode: InodeId(inode.0),
            claimed: open.claimed,
            closed: open.handles == 0,
        };
        looked.kept = state.open.iter().map(kept).collect();
        looked
    }
}

impl State {
    fn closed(&self, inode: InodeId) -> Option<Versions> {
        self.records.get(inode)?.versions
    }

    /// The file is closed; true if it is claimed.
    fn forget(&mut self, inode: InodeId) -> bool {
        let Some(open) = self.open.remove(&inode) else {
            return false;
        };
        let record = self.records.update(inode);
        record.is_open = false;
        record.versions = Some(Versions {
            cached: open.cached,
            newest: open.file.version(),
        });
        open.claimed
    }
}
