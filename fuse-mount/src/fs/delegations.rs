//! Requests, checks and returns exclusive delegations.

use super::permissions::SET_IDS;
use cairn_protocol::messages::common::Attributes;
use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::{Error, OpenFile, Subject, Tenure};
use cairn_protocol::ids::InodeId;
use cairn_protocol::{ErrorCode, Failure};
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::FILES_MAX;
use super::MountedFs;
use super::PAUSE;
use crate::errno::Outcome;
use crate::ledger::Fence;
use crate::write_behind::{Authority, Dirent};

/// Most directories that are returned in one request.
pub(super) const DIRECTORIES_MAX: usize = 1024;

/// Names per page when a delegated directory is listed.
pub(super) const PAGE: u32 = 10_000;

/// Delegations are returned after they have been unused for this long.
pub(super) const IDLE: Duration = Duration::from_secs(600);

pub(super) fn session_over(inode: InodeId) -> Error {
    let message = "the session that held the directory delegations has ended";
    Error::Refused {
        subject: Subject::Inode(inode),
        failure: Failure::new(ErrorCode::SessionExpired, message),
    }
}

/// Entries that are listed before the directory's size is known.
const FIRST_PAGE: u32 = 1024;

/// The result of a request for a delegation.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Adoption {
    Done,
    /// This mount changed the directory while it was listed. It may be requested again.
    Raced,
    /// It has too many names for what this mount has done there so far.
    Deferred,
    Refused,
}

impl MountedFs {
    /// Drops all delegations of a session that has ended, once the flusher has completed its log.
    pub(super) fn lose(&self, session: u64) {
        if self.write_behind.end(session) {
            self.small_files.clear();
            // Other clients may have used the directories since.
            self.tracker.request_reset();
        }
    }

    /// The newest known log index, if the mount may write a journal.
    pub(super) fn journal_index(&self) -> Option<u64> {
        let is_usable = !self.is_journal_barred();
        is_usable.then(|| self.client.applied_index())
    }

    fn is_journal_barred(&self) -> bool {
        self.has_plain_journal && self.client.internal().requires_encryption()
    }

    /// Drops the delegations of an older session, which has ended if `session` exists.
    pub(super) fn lose_former(&self, session: u64) {
        let former = self.write_behind.session();
        if former != 0 && former < session {
            self.lose(former);
        }
    }

    pub(super) async fn run_returns(&self) {
        loop {
            let was_silent = self.was_silent();
            // The return empties the journal.
            if was_silent || (self.is_journal_barred() && self.write_behind.is_journaling()) {
                self.write_behind.request_return();
            }
            if let Some(session) = self.write_behind.begin_return() {
                self.give_back_watched(session).await;
            }
            self.describe();
            if was_silent {
                // What the kernel has cached may be stale by now.
                self.tracker.request_reset();
            }
            self.return_strays().await;
            let _ = timeout(
                Duration::from_secs(1),
                self.write_behind.wanted_back.notified(),
            )
            .await;
        }
    }

    async fn give_back_watched(&self, session: u64) {
        let is_returned = CancellationToken::new();
        let give_back = async {
            self.give_back(session).await;
            is_returned.cancel();
        };
        // A request for strays must complete, or it could overtake a later grant.
        let return_strays = async {
            while is_returned
                .run_until_cancelled(sleep(PAUSE))
                .await
                .is_some()
            {
                self.return_strays().await;
            }
        };
        let watch = is_returned.run_until_cancelled(self.watch_return(session));
        tokio::join!(give_back, return_strays, watch);
    }

    pub(super) async fn give_back(&self, session: u64) {
        tracing::debug!("returning the delegations");
        // There is no timeout, because the recalling client must see the data of closed files.
        self.write_behind.wait_all_flushed().await;
        if !self.client.session_may_live(session) {
            return self.lose(session);
        }
        // Commit open files too, so that their data keeps its locally assigned times.
        drop(self.appends.write().await);
        let open = self.inodes.files().into_iter();
        let own = open.filter(|file| {
            self.write_behind.is_exclusive(file.inode())
                || self.write_behind.has_appends(file.inode())
                || file.has_logged_bytes()
        });
        let began = Instant::now();
        let hurry = self.write_behind.flush_now();
        let stored = stream::iter(own)
            .for_each_concurrent(FILES_MAX, |file| self.commit_for_return(file, began));
        stored.await;
        drop(hurry);
        // Another client may append next.
        for inode in self
            .write_behind
            .take_appended()
            .into_iter()
            .filter(|&it| self.client.is_dirty(it))
        {
            self.ledger.fence(inode, Fence::NextCommit);
        }
        self.write_behind.invalidate(session);
        self.write_behind.wait_all_flushed().await;
        self.publish_all_locks().await;
        let directories = self.write_behind.directories(session);
        for some in directories.chunks(DIRECTORIES_MAX) {
            let some = some.to_vec();
            while let Err(error) = self
                .client
                .delegate(session, Vec::new(), some.clone())
                .await
            {
                if !self.client.session_may_live(session) {
                    return self.lose(session);
                }
                tracing::debug!(%error, "cannot return delegations yet");
                sleep(PAUSE).await;
            }
        }
        let is_stranded = self.write_behind.is_stranded();
        while !self.write_behind.finish_return(session) {
            self.write_behind.wait_all_flushed().await;
        }
        if is_stranded {
            // The caches were filled from the cluster before it had the pending operations.
            self.tracker.request_reset();
        }
        self.small_files.clear();
    }

    /// Returns directories before their pending operations are flushed, so that those operations
    /// cannot remove a name there.
    pub(super) async fn return_early(&self, session: u64, directories: Vec<InodeId>) {
        if directories.is_empty() {
            return;
        }
        let give_back = || self.client.return_after_replay(session, &directories);
        while let Err(error) = give_back().await
            && self.client.session_may_live(session)
        {
            tracing::debug!(%error, "cannot return delegations yet");
            sleep(PAUSE).await;
        }
    }

    pub(super) async fn return_strays(&self) {
        let (strays, session) = (self.write_behind.strays(), self.client.session());
        if strays.is_empty() || session == 0 {
            return;
        }
        let some = strays.clone();
        match self.client.delegate(session, Vec::new(), some).await {
            Ok(()) => self.write_behind.strays_returned(&strays),
            Err(error) => tracing::debug!(%error, "cannot return delegations yet"),
        }
    }

    /// Returns all delegations and waits until that is done.
    pub(super) async fn return_all(&self) -> Outcome<()> {
        let given_back = async {
            while self.write_behind.request_return() {
                let settled = self.write_behind.settled.notified();
                let _ = timeout(PAUSE, settled).await;
            }
        };
        self.with_timeout(given_back).await
    }

    /// Requests a return if the delegations have been unused for [`IDLE`].
    pub(super) fn return_idle(&self) {
        let idle = self.write_behind.idle_since();
        if idle.is_some_and(|since| since.elapsed() > IDLE) {
            self.write_behind.request_return();
        }
    }

    /// Whether this mount is authoritative for an inode, or for the names in a directory. `changes`
    /// says that the caller is about to modify it.
    pub(super) async fn is_local(&self, inode: InodeId, changes: bool) -> Outcome<bool> {
        match self.write_behind.authority(inode, changes) {
            Authority::Cluster => Ok(false),
            Authority::Pending => Ok(true),
            Authority::Local(tenure) if self.client.tenure() == tenure => Ok(true),
            Authority::Local(_) | Authority::Busy => {
                Box::pin(self.wait_for_authority(inode, changes)).await
            }
        }
    }

    /// The slow path of [`Self::is_local`]: waits until the authority is certain.
    pub(super) async fn wait_for_authority(&self, inode: InodeId, changes: bool) -> Outcome<bool> {
        let decide = async {
            loop {
                match self.write_behind.authority(inode, changes) {
                    Authority::Cluster => return false,
                    Authority::Pending => return true,
                    Authority::Local(tenure) if self.client.tenure() == tenure => return true,
                    Authority::Local(_) if self.was_silent() => {
                        self.write_behind.request_return();
                        let _ = timeout(PAUSE, self.write_behind.settled.notified()).await;
                    }
                    Authority::Local(tenure) if self.client.session_may_live(tenure.session) => {
                        // Confirm at once: after a suspend, do not wait for the next renewal.
                        if self.client.confirm_session(tenure.session).await.is_err() {
                            sleep(PAUSE).await;
                        }
                    }
                    Authority::Local(tenure) => {
                        self.lose(tenure.session);
                    }
                    Authority::Busy => {
                        let _ = timeout(PAUSE, self.write_behind.settled.notified()).await;
                    }
                }
            }
        };
        self.await_log(decide).await
    }

    /// Whether the cluster has revoked this mount's delegations because the mount was silent. Other
    /// clients may have used the directories since, so the mount flushes, returns everything and
    /// starts over.
    pub(super) fn was_silent(&self) -> bool {
        let (known, now) = (self.write_behind.tenure(), self.client.tenure());
        known.session != 0 && known.session == now.session && known != now
    }

    /// Whether names in a directory can be changed locally. Requests the delegation if this mount
    /// works in the directory.
    pub(super) async fn can_change(&self, directory: InodeId) -> Outcome<bool> {
        Ok(self.is_local(directory, true).await?
            || Box::pin(self.request_exclusive(directory)).await)
    }

    /// Whether this mount holds an exclusive delegation of the directory.
    pub fn is_delegated(&self, directory: InodeId) -> bool {
        self.write_behind.is_delegated(directory)
    }

    /// Flushes the inode's pending operations and makes the namenode authoritative for it again.
    /// Call this before an operation that the mount cannot apply locally.
    pub(super) async fn downgrade(&self, inode: InodeId) -> Outcome<()> {
        let downgraded = async {
            // Commit data first: a later commit would overwrite times that were set after the
            // write.
            if (self.write_behind.attributes(inode).is_some() || self.has_logged_bytes(inode))
                && let Some(file) = self.client.opened_file(inode)
            {
                let _hurry = self.write_behind.flush_now();
                file.try_commit().await;
            }
            self.write_behind.release_inode(inode).await;
            self.small_files.evict(inode);
            self.write_behind.wait_pending(inode).await;
        };
        self.await_log(downgraded).await
    }

    /// Counts a change in a directory that is not delegated, and requests the directory if this
    /// mount works in it. True if it is delegated now.
    async fn request_exclusive(&self, directory: InodeId) -> bool {
        let tree = self.top_level(directory);
        if !self.tracker.is_subscribed() || !self.write_behind.note_change_in(directory, tree) {
            return false;
        }
        let Ok(_grant) = self.with_timeout(self.grants.lock()).await else {
            return false;
        };
        // Its return could overtake this request.
        if self.write_behind.is_stray(directory) {
            return false;
        }
        let tenure = self.client.tenure();
        if tenure.session == 0 || self.write_behind.is_delegated(directory) {
            // Another request may have got it in the meantime.
            return self.is_local(directory, true).await == Ok(true);
        }
        let taken = self
            .client
            .delegate(tenure.session, vec![directory], Vec::new())
            .await
            .map_err(|error| error.code());
        let adopted = self.adopt_or_return(tenure, directory, taken.is_ok()).await;
        if taken == Err(ErrorCode::PreconditionFailed) {
            self.write_behind.back_off(directory);
        } else if adopted == Adoption::Refused {
            self.write_behind.contend(directory);
        }
        if adopted == Adoption::Done {
            self.write_behind.note_grant(tree);
            self.delegate_ahead(tenure, directory).await;
        }
        adopted == Adoption::Done
    }

    /// Completes a request for a directory. The caller holds `grants`.
    pub(super) async fn adopt_or_return(
        &self,
        tenure: Tenure,
        directory: InodeId,
        is_taken: bool,
    ) -> Adoption {
        let adopted = match is_taken {
            true => self
                .adopt(tenure, directory)
                .await
                .unwrap_or(Adoption::Refused),
            false => Adoption::Refused,
        };
        if adopted != Adoption::Done {
            // It may be delegated nevertheless, because a reply can be lost.
            self.write_behind.stray(Some(directory.0));
        }
        adopted
    }

    /// The highest known ancestor of a directory below the root, or the directory itself.
    fn top_level(&self, directory: InodeId) -> InodeId {
        self.known_ancestors(directory)
            .take_while(|&it| it != self.root())
            .last()
            .unwrap_or(directory)
    }

    /// An inode and the directories in which it and they were last found.
    pub(super) fn known_ancestors(&self, inode: InodeId) -> impl Iterator<Item = InodeId> {
        // Renames by other clients can leave a cycle in the known parents.
        std::iter::successors(Some(inode), |&below| {
            self.inodes.parent(below).filter(|_| below != self.root())
        })
        .take(64)
    }

    /// Whether an inode can be changed locally. Requests the delegation of its directory if this
    /// mount works there.
    pub(super) async fn can_change_file(&self, inode: InodeId) -> Outcome<bool> {
        if self.is_local(inode, true).await? {
            return Ok(true);
        }
        Ok(self.request_parent(inode).await && self.is_local(inode, true).await?)
    }

    /// Counts a change of a file whose directory is not delegated. True if it is delegated now.
    pub(super) async fn request_parent(&self, inode: InodeId) -> bool {
        let is_file = self.inodes.last_attributes(inode).is_none();
        let parent = self
            .inodes
            .parent(inode)
            .filter(|&parent| is_file && !self.write_behind.is_delegated(parent));
        match parent {
            Some(parent) => Box::pin(self.request_exclusive(parent)).await,
            None => false,
        }
    }

    /// Loads the names and files of a directory that was just delegated.
    async fn adopt(&self, tenure: Tenure, directory: InodeId) -> Result<Adoption, Error> {
        let seq = self.tracker.seq();
        let first_page = self
            .client
            .list_page(directory, Vec::new(), FIRST_PAGE, true);
        let (attributes, mut page) =
            tokio::try_join!(self.client.stat_link(directory), first_page)?;
        let acls = Box::pin(self.fetch_acls(&attributes)).await?;
        let mut entries = std::mem::take(&mut page.entries);
        while page.more
            && let Some(last) = entries.last()
        {
            // This is asked for each page, because a recall changes the answer.
            if !self.write_behind.admit_names(directory, attributes.size) {
                return Ok(Adoption::Deferred);
            }
            page = self
                .client
                .list_page(directory, last.name.clone(), PAGE, true)
                .await?;
            page.more &= !page.entries.is_empty();
            entries.append(&mut page.entries);
        }
        self.walk().add(directory, &entries);
        self.lose_former(tenure.session);
        // The directory's own times may be of any age.
        self.write_behind
            .advance_clock(self.client.past_cluster_time_ms().saturating_mul(1_000_000));
        let owner = self.write_behind.actor().map(|actor| actor.caller.uid);
        let mut names = BTreeMap::new();
        let (mut covered, mut files) = (Vec::new(), Vec::new());
        // A change that this mount finishes from here on finds the directory delegated.
        let guard = self.tracker.guard(seq);
        if !guard.is_unchanged_by_self(directory) {
            self.write_behind.note_wasted_load(directory);
            return Ok(Adoption::Raced);
        }
        for entry in entries {
            let (inode, kind) = (InodeId(entry.inode), entry.kind);
            names.insert(entry.name.into_boxed_slice(), Dirent { inode, kind });
            // The cluster must be certain to accept the changes that are made locally.
            let is_plain = |file: &Attributes| {
                !file.has_acl
                    && file.mode & SET_IDS == 0
                    && (owner == Some(0) || owner == Some(file.uid))
            };
            let is_covered = |file: &Attributes| {
                entry.covered && is_plain(file) && guard.is_unchanged_by_self(inode)
            };
            let Some(file) = entry.attributes.filter(is_covered) else {
                continue;
            };
            covered.push(inode);
            if let Some(open) = self.client.opened_file(inode) {
                open.begin_coverage();
            }
            let is_idle = !self.write_behind.has_pending(inode) && self.inodes.is_settled(&file);
            files.extend(Some(file).filter(|it| is_idle && self.inodes.see(it.clone()).is_some()));
        }
        if !self
            .write_behind
            .adopt((tenure, self.journal_index()), (&attributes, acls), names)
        {
            return Ok(Adoption::Refused);
        }
        self.write_behind.adopt_files(directory, &covered, &files);
        drop(guard);
        self.note_local_change(directory, None);
        for file in &files {
            let inode = InodeId(file.inode);
            self.attach_custodian(inode);
            // A write may have begun before the custodian was in place.
            if !self.inodes.is_settled(file) {
                self.write_behind.changed_elsewhere(inode);
            }
        }
        Ok(Adoption::Done)
    }

    /// Commits an open file. Local appends cannot be committed after the return, so it waits for
    /// them unless the cluster is full or has revoked the delegations.
    async fn commit_for_return(&self, file: OpenFile, began: Instant) {
        let patience = self.client.patience();
        // The leader replays synced bytes before it revokes the delegations or ends the session.
        let session = self.write_behind.session();
        while file.has_logged_bytes() && !self.was_silent() && self.client.session_may_live(session)
        {
            let _ = timeout(patience, file.try_commit()).await;
            if file.has_logged_bytes() {
                sleep(PAUSE).await;
            }
        }
        if !self.write_behind.has_appends(file.inode()) {
            let _ = timeout(patience.saturating_sub(began.elapsed()), file.try_commit()).await;
            return;
        }
        // A handle of its own, so that the program's handle still reports any loss.
        let file = file.open_again();
        while let Err(error) = file.flush().await
            && file.is_dirty()
        {
            let is_full = error.code() == ErrorCode::NoSpace && began.elapsed() >= patience;
            if is_full
                || self.was_silent()
                || !self.client.session_may_live(self.write_behind.session())
            {
                return;
            }
            sleep(PAUSE).await;
        }
        self.write_behind.appends_committed(file.inode());
    }
}
