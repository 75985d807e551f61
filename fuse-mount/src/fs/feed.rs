//! Listens to what others change, and has the kernel drop it: names, attributes and pages that nobody changes stay for long, and
//! what somebody changes is seen within moments.
//!
//! When changes were missed, or the cluster is not heard for [`SILENCE`], or the kernel takes as long to forget what it is told
//! to, it forgets everything and keeps nothing until changes are heard again.

use std::time::Duration;

use cairn_client::{Watch, WatchEvent, WatchOptions, WatchScope};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::feed::{ChangeKind, ChangeSet};
use futures::StreamExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::MountedFs;
use crate::coherence::changes::{RemoteChanges, RepeatQueue, inodes_of, invalidation_of};
use crate::coherence::invalidate::Invalidation;
use crate::coherence::tracker::SETTLING;

/// So long the kernel may go on with what it has though the cluster is not heard: longer than an election takes.
pub(super) const SILENCE: Duration = Duration::from_secs(5);

/// Pause before changes are asked for anew.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// So long changes of our own count as those of others after one whose outcome is unknown: it may be still to come.
pub(super) const DOUBT: Duration = Duration::from_secs(600);

/// Most things that are told twice. Beyond that everything is forgotten, which tells them, too.
pub(super) const AGAIN_MAX: usize = 65_536;

impl MountedFs {
    /// Listens for as long as it runs.
    pub async fn follow_changes(&self) {
        tokio::join!(self.subscribe(), self.shared.run());
    }

    async fn subscribe(&self) {
        let mut doubted_at: Option<Instant> = None;
        let mut has_missed = false;
        loop {
            if self.tracker.take_doubt() {
                doubted_at = Some(Instant::now());
            }
            let options = WatchOptions {
                scope: WatchScope::All,
                others_only: doubted_at.is_none_or(|at| at.elapsed() > DOUBT),
            };
            match self.client.watch(options).await {
                Ok(watch) => {
                    self.tracker.subscribed(watch.index());
                    // What was read of them since everything was forgotten may have changed before this watch began.
                    if self.invalidate_in_time(self.open_files()).await {
                        if has_missed {
                            self.directory_moved.notify_one();
                        }
                        self.listen(watch).await;
                    }
                    has_missed = true;
                    tracing::info!("changes of others were missed: the kernel forgets everything");
                    self.invalidator.invalidate(self.everything()).await;
                    self.invalidate_again().await;
                }
                Err(error) => tracing::debug!(%error, "changes of others are not heard"),
            }
            sleep(PAUSE).await;
        }
    }

    /// True if changes of this mount's own may come of which it is told nothing, and the kernel keeps something nevertheless:
    /// until it hears changes anew.
    pub fn is_in_doubt(&self) -> bool {
        self.tracker.is_in_doubt()
    }

    /// Forgets what is known here of all open files; returns what the kernel has to.
    pub(super) fn open_files(&self) -> Vec<Invalidation> {
        let forget = self.inodes.files().into_iter().map(|file| {
            let inode = file.inode();
            if self.write_behind.attributes(inode).is_none() {
                file.invalidate();
                self.inodes.mark_mode_stale(inode);
            }
            Invalidation::Pages { inode, from: 0 }
        });
        forget.collect()
    }

    /// Everything that the kernel may have: nothing is heard any more, and it keeps nothing from now on.
    pub(super) fn everything(&self) -> Vec<Invalidation> {
        let told = self.tracker.lose();
        self.small_files.evict_fetched(None);
        let mut everything = self.open_files();
        everything.extend(told.into_iter().map(invalidation_of));
        self.mark_sizes_stale(&everything);
        everything
    }

    /// Whatever the kernel is asked just now about these, it may drop the answer.
    pub(super) fn mark_sizes_stale(&self, forget: &[Invalidation]) {
        inodes_of(forget).for_each(|inode| self.inodes.mark_size_stale(inode));
    }

    /// What the kernel may have taken after it was told to forget everything.
    pub(super) async fn invalidate_again(&self) {
        let lately = self.tracker.take_recently_lost();
        if !lately.is_empty() {
            sleep(SETTLING).await;
            let lately: Vec<_> = lately.into_iter().map(invalidation_of).collect();
            self.mark_sizes_stale(&lately);
            self.invalidator.invalidate(lately).await;
        }
    }

    /// False if the kernel is held up: by then it has forgotten everything, and changes may have been missed meanwhile.
    pub(super) async fn invalidate_in_time(&self, forget: Vec<Invalidation>) -> bool {
        self.mark_sizes_stale(&forget);
        let late = || {
            // What is in the way may be a change of this mount that waits for another mount, which waits for a directory of ours.
            // Nobody hears of that meanwhile, and nothing more is delegated until somebody does.
            self.write_behind.request_return();
            self.everything()
        };
        let open = forget.iter().filter_map(|what| match *what {
            Invalidation::Pages { inode, from: 0 } => Some((inode, self.inodes.ends(inode)?)),
            _ => None,
        });
        let open: Vec<_> = open.collect();
        let in_time = self
            .invalidator
            .invalidate_within(forget, SILENCE, late)
            .await;
        for (inode, ends) in open {
            self.inodes.has_dropped(inode, ends);
        }
        in_time
    }

    /// Returns when changes were missed, or may be.
    pub(super) async fn listen(&self, mut watch: Watch) {
        let mut again = RepeatQueue::default();
        while let Ok(Ok(WatchEvent::Changes(sets))) = timeout(SILENCE, watch.next()).await {
            let mut forget = again.due(Instant::now());
            if !sets.is_empty() {
                forget.extend(self.note_changes(&sets, &mut again));
            }
            if again.0.len() > AGAIN_MAX {
                return;
            }
            forget.extend(self.tracker.evict().into_iter().map(invalidation_of));
            if let Some(free_at) = self.inodes.invalidation_time(inodes_of(&forget)) {
                sleep_until(free_at).await;
            }
            if !self.invalidate_in_time(forget).await {
                return;
            }
            self.tracker.reach(watch.index());
            // Not before: the kernel may have believed that the new name means nothing.
            if self.names_known_directory(&sets) {
                self.directory_moved.notify_one();
            }
            if self.tracker.is_in_doubt() || self.tracker.take_reset() {
                return;
            }
        }
    }

    /// True if a directory that the kernel knows was given a name.
    pub(super) fn names_known_directory(&self, sets: &[ChangeSet]) -> bool {
        sets.iter().flat_map(|set| &set.changes).any(|change| {
            change.kind() == ChangeKind::Named
                && !change.is_of_any_name()
                && self.inodes.last_attributes(InodeId(change.inode)).is_some()
        })
    }

    /// True of an inode that has been open for long: the kernel has it, and so drops by itself what it asked for before it was told to forget.
    pub(super) fn knows_itself(&self, what: &Invalidation) -> bool {
        match what {
            Invalidation::Pages { inode, .. } | Invalidation::Attributes { inode } => {
                self.inodes.is_open_for(*inode, SETTLING)
            }
            Invalidation::PagesOf { .. }
            | Invalidation::Name { .. }
            | Invalidation::SmallerSize { .. } => false,
        }
    }

    /// Makes this mount forget what has changed; returns what the kernel has to.
    pub(super) fn note_changes(
        &self,
        sets: &[ChangeSet],
        again: &mut RepeatQueue,
    ) -> Vec<Invalidation> {
        let changed = RemoteChanges::of(sets.iter());
        for &inode in &changed.pages {
            // Nobody else changes what is this mount's own.
            if self.write_behind.attributes(inode).is_none() {
                self.inodes.invalidate(inode);
            }
        }
        for &inode in &changed.attributes {
            self.inodes.mark_mode_stale(inode);
        }
        // Nobody else changes a delegated directory: whoever is said to waits for it. In doubt changes of our own come, too.
        let by_others = sets.iter().filter(|set| !self.client.is_own_change(set));
        self.write_behind
            .note_recalls(&RemoteChanges::of(by_others).attributes);
        let told = self.tracker.note(&changed.keys());
        for &inode in &changed.pages {
            self.small_files.evict_fetched(Some(inode));
        }
        let now = Instant::now();
        let mut forget = Vec::with_capacity(told.len());
        for (key, at) in told {
            let what = invalidation_of(key);
            if now < at + SETTLING && !self.knows_itself(&what) {
                again.0.push((now + SETTLING, what.clone()));
            }
            forget.push(what);
        }
        for &directory in &changed.all_names {
            forget.extend(
                self.tracker
                    .names_in(directory)
                    .into_iter()
                    .map(invalidation_of),
            );
        }
        // Whatever is open may be in the kernel's cache, however it was opened.
        let open = changed
            .pages
            .iter()
            .filter(|&&inode| self.inodes.file(inode).is_some());
        forget.extend(open.map(|&inode| Invalidation::Pages { inode, from: 0 }));
        forget
    }
}
