//! Who looks up many names of one directory without listing it (`git status`, `make`, a list of files) waits for the cluster once for each.
//! So after a few of them the directory is listed, page by page, and further names are answered from that. Lustre calls it statahead.
//!
//! An answer from here is as new as what the kernel keeps: it is given only while changes of others are heard and none concerns it, and this
//! mount has changed nothing at all since it asked. That a name means nothing is never said here.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::Listing;
use tokio::time::timeout;

use super::MountedFs;
use crate::coherence::tracker::FeedSeq;

/// One question costs about as much as so many entries of a listing: a page is asked for when questions have cost as much as it will.
const ENTRIES_PER_QUESTION: u32 = 32;
/// Entries of a directory's first page, and of its others.
const PAGE_FIRST: u32 = 128;
const PAGE: u32 = 1024;
/// The look-up that asks for a page has its own question still to come, and all its patience for that.
const PAGE_WITHIN: Duration = Duration::from_millis(500);
/// Entries and directories that are kept. Beyond that all are forgotten.
const KEPT_MAX: usize = 32_768;

/// See the module. The lock is held for a look-up, or to take a page in.
#[derive(Debug, Default)]
pub(super) struct StatAhead(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// How many changes this mount had made when all of this was asked for.
    changes: u64,
    directories: HashMap<InodeId, Directory>,
    /// Since all was forgotten last.
    entries_taken: usize,
}

#[derive(Debug, Default)]
struct Directory {
    /// Each is answered once: then the kernel has it.
    entries: HashMap<Vec<u8>, (Attributes, FeedSeq)>,
    /// Look-ups that went to the cluster since the last page came.
    questions: u32,
    /// The last name that was listed.
    after: Vec<u8>,
    /// A page is on its way, or none is to come.
    is_closed: bool,
}

/// What to do about a look-up.
#[derive(Debug)]
enum Step {
    Hit(Box<Attributes>, FeedSeq),
    List { after: Vec<u8>, limit: u32 },
    Ask,
}

impl StatAhead {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the memory back.
    pub(super) fn clear(&self) {
        let _forgotten = std::mem::take(&mut *self.lock());
    }

    fn step(&self, changes: u64, parent: InodeId, name: &[u8]) -> Step {
        let mut state = self.lock();
        if state.changes != changes || state.entries_taken + state.directories.len() > KEPT_MAX {
            *state = State {
                changes,
                ..State::default()
            };
        }
        let directory = state.directories.entry(parent).or_default();
        if let Some((attributes, asked)) = directory.entries.remove(name) {
            return Step::Hit(Box::new(attributes), asked);
        }
        directory.questions = directory.questions.saturating_add(1);
        let limit = match directory.after.is_empty() {
            true => PAGE_FIRST,
            false => PAGE,
        };
        if directory.is_closed || directory.questions < limit / ENTRIES_PER_QUESTION {
            return Step::Ask;
        }
        directory.is_closed = true;
        let after = directory.after.clone();
        Step::List { after, limit }
    }

    fn take_in(&self, changes: u64, parent: InodeId, page: Listing, asked: FeedSeq) {
        let mut state = self.lock();
        if state.changes != changes {
            return;
        }
        state.entries_taken += page.entries.len();
        let directory = state.directories.entry(parent).or_default();
        (directory.questions, directory.is_closed) = (0, !page.more);
        if let Some(last) = page.entries.last() {
            directory.after.clone_from(&last.name);
        }
        // A listing tells of a directory that is delegated what its holder told last; asked for by itself, it is given back first.
        let entries = page.entries.into_iter();
        let entries = entries.filter(|entry| entry.kind != InodeKind::Directory as i32);
        let entries = entries.filter_map(|entry| Some((entry.name, (entry.attributes?, asked))));
        directory.entries.extend(entries);
    }
}

impl MountedFs {
    /// What a name means, as the cluster would say it; `None` if the cluster is to be asked.
    pub(super) async fn look_ahead(&self, parent: InodeId, name: &[u8]) -> Option<Attributes> {
        // The kernel asks for a name again when it doubts it, perhaps before the change is heard of here.
        if !self.tracker.is_subscribed() || self.tracker.has_name(parent, name) {
            return None;
        }
        let changes = self.client.changes_made()?;
        match self.stat_ahead.step(changes, parent, name) {
            Step::Hit(attributes, asked) => {
                let is_so = self.tracker.is_entry_unchanged(
                    asked,
                    (parent, name),
                    InodeId(attributes.inode),
                );
                self.inodes.see(is_so.then_some(*attributes)?)
            }
            Step::List { after, limit } => {
                let asked = self.tracker.seq();
                // Whoever may not list it goes on asking.
                let page = Box::pin(self.client.list_page(parent, after, limit, true));
                let page = timeout(PAGE_WITHIN, page).await.ok()?.ok()?;
                self.stat_ahead.take_in(changes, parent, page, asked);
                None
            }
            Step::Ask => None,
        }
    }
}
