//! The client's side of shared delegations: requests directories, returns them when they are
//! recalled, and keeps the lease under which they may be relied on.
//!
//! This file does the requests and `table` makes the decisions. `docs/design/delegations.md`
//! explains why the lease is safe.

mod table;
#[cfg(test)]
mod tests;
mod unlogged;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::{OperationKind, OutcomeKind, Share, Shared};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;

use self::table::{Poll, Table};
use crate::error::{Error, Result, Subject};
use crate::fs::FileSystem;
use crate::mutex::lock;
use crate::rpc::namenode::CallError;
use crate::session::Answer;
use crate::session::Fence;

/// Pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a poll waits while no delegation is in use. The leader forgets a holder after 60 s.
const DORMANT_WAIT: Duration = Duration::from_secs(20);

/// How long [`SharedDelegations::release_all`] tries. The leader revokes what is left.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// The shared delegations of a [`FileSystem`]'s session. A file system and its clones may have only
/// one of these, because it assumes that it sends all of the session's `Share` operations.
#[derive(Debug)]
pub struct SharedDelegations {
    fs: FileSystem,
    /// Never held across an await.
    table: Mutex<Table>,
    /// Held during a `Share`, so that they take effect in the order of their replies.
    sharing: tokio::sync::Mutex<()>,
    /// Wakes `share_loop`.
    share_due: Notify,
    /// Wakes `poll_loop`.
    poll_due: Notify,
    /// Ends a dormant poll.
    resumed: Notify,
    /// Signals the outcome of each `Share`.
    answered: Notify,
    /// The session whose delegations the leader keeps in memory; 0 for none.
    unlogged_session: AtomicU64,
    /// Numbers the requests for those.
    sequence: AtomicU64,
}

impl SharedDelegations {
    /// Creates an empty table. Nothing is requested before [`Self::run`] is polled.
    pub fn new(fs: FileSystem) -> Self {
        Self {
            fs,
            table: Mutex::default(),
            sharing: tokio::sync::Mutex::default(),
            share_due: Notify::new(),
            poll_due: Notify::new(),
            resumed: Notify::new(),
            answered: Notify::new(),
            unlogged_session: AtomicU64::new(0),
            sequence: AtomicU64::new(0),
        }
    }

    /// Sends all requests, and never returns. Call it once; if it is dropped, the lease expires.
    pub async fn run(&self) {
        tokio::join!(self.share_loop(), self.poll_loop());
    }

    /// Queues a request for the directory, unless it is held or queued, or was refused or recalled
    /// in the last 30 s. Does not block.
    pub fn request(&self, directory: InodeId) {
        if self.active_table().request(directory) {
            self.share_due.notify_one();
        }
    }

    /// Requests the directories, and returns those that are granted. This recalls nothing. The
    /// caller sets a timeout. Cancel-safe.
    pub async fn acquire(&self, mut directories: Vec<InodeId>) -> Vec<InodeId> {
        directories
            .iter()
            .for_each(|&directory| self.request(directory));
        loop {
            let answered = self.answered.notified();
            {
                let table = lock(&self.table);
                if !directories.iter().any(|&it| table.is_requested(it)) {
                    directories.retain(|&it| table.is_granted(it));
                    return directories;
                }
            }
            answered.await;
        }
    }

    /// Returns a log index after which no other session has changed the directory or its covered
    /// files, if none can do so before a recall. A cache that follows the change feed is current
    /// for the directory once it has processed that index.
    pub fn held(&self, directory: InodeId) -> Option<u64> {
        let (session, index) = self.active_table().held(directory)?;
        self.fs.core().sessions.is_alive(session).then_some(index)
    }

    /// The number of the last request, for [`Self::succeed`] in the next process.
    #[doc(hidden)]
    pub fn sequence(&self) -> u64 {
        self.sequence.load(Ordering::SeqCst)
    }

    /// Returns the delegations that the previous process of this session held.
    #[doc(hidden)]
    pub fn succeed(&self, sequence: u64) {
        // That process may send a few more requests before it stops.
        self.sequence.store(sequence + (1 << 20), Ordering::SeqCst);
        let session = self.fs.session();
        if session != 0 {
            lock(&self.table).inherit(session);
        }
    }

    fn active_table(&self) -> MutexGuard<'_, Table> {
        let mut table = lock(&self.table);
        if table.resume() {
            self.resumed.notify_one();
        }
        table
    }

    /// Returns all delegations and ignores further requests. For shutdown; gives up after 3 s.
    pub async fn release_all(&self) {
        let Some(session) = lock(&self.table).close() else {
            return;
        };
        let release = async {
            let _sharing = self.sharing.lock().await;
            let share = Share {
                give_back_all: true,
                ..Share::default()
            };
            self.share(Fence::Only(session), share).await
        };
        if !matches!(timeout(RELEASE_TIMEOUT, release).await, Ok(Ok(_))) {
            debug!("cannot return the shared delegations");
        }
    }

    async fn share_loop(&self) {
        loop {
            let sharing = self.sharing.lock().await;
            let next = lock(&self.table).next_share();
            let Some((fence, share)) = next else {
                drop(sharing);
                self.share_due.notified().await;
                continue;
            };
            self.poll_due.notify_one();
            let result = self.share(fence, share).await;
            drop(sharing);
            match result {
                Ok((session, shared)) => {
                    let index = self.fs.changed_index();
                    lock(&self.table).share_succeeded(session, &shared, index);
                }
                Err(error) => {
                    debug!(%error, "cannot request or return shared delegations");
                    lock(&self.table).share_failed();
                    sleep(RETRY_PAUSE).await;
                }
            }
            self.poll_due.notify_one();
            self.answered.notify_waiters();
        }
    }

    /// Only a session's first round starts in the log. That entry tells later
    /// leaders to wait for the session's lease.
    async fn share(&self, fence: Fence, share: Share) -> Result<(u64, Shared)> {
        let mut session = match fence {
            Fence::Only(session) => session,
            _ => self.fs.core().sessions.current_id(),
        };
        if session == 0 || session != self.unlogged_session.load(Ordering::SeqCst) {
            let logged = self.share_logged(fence, share.clone()).await?;
            if !share.give_back_all {
                return Ok(logged);
            }
            session = logged.0;
            self.unlogged_session.store(session, Ordering::SeqCst);
        }
        Ok((session, self.share_unlogged(session, share).await?))
    }

    /// Asks until the outcome is known or the session is over. An abandoned `Share` could take
    /// effect after a later one and return a directory that the table lists as held.
    async fn share_logged(&self, fence: Fence, share: Share) -> Result<(u64, Shared)> {
        let (sessions, subject) = (&self.fs.core().sessions, Subject::Cluster);
        let operation = OperationKind::Share(share);
        let sent = sessions.mutate_or_keep(&subject, operation, self.fs.caller(), fence);
        let (session, outcome) = match sent.await {
            Ok(answered) => answered,
            Err(failed) => {
                let Some(unanswered) = failed.unanswered else {
                    return Err(failed.error);
                };
                loop {
                    match sessions.ask_again(&subject, &unanswered).await {
                        Answer::Known(outcome) => break (unanswered.session(), outcome?),
                        Answer::SessionOver => return Err(failed.error),
                        Answer::None(_) => sleep(RETRY_PAUSE).await,
                    }
                }
            }
        };
        match outcome {
            OutcomeKind::Shared(shared) => Ok((session, shared)),
            _ => Err(Error::unexpected(&subject)),
        }
    }

    async fn poll_loop(&self) {
        loop {
            let next = lock(&self.table).next_poll();
            let Some(poll) = next else {
                // The table may have found itself idle, and have delegations to return.
                self.share_due.notify_one();
                self.poll_due.notified().await;
                continue;
            };
            if !self.fs.session_may_live(poll.session) {
                lock(&self.table).session_ended(poll.session);
                continue;
            }
            match self.poll(&poll).await {
                Ok(()) => self.share_due.notify_one(),
                Err(error) => {
                    debug!(error = %error.failure, "cannot poll for recalls");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn poll(&self, poll: &Poll) -> std::result::Result<(), CallError> {
        let is_dormant = lock(&self.table).is_dormant();
        let wait = if is_dormant { DORMANT_WAIT } else { poll.wait };
        let reply = tokio::select! {
            biased;
            () = self.resumed.notified(), if is_dormant => return Ok(()),
            reply = self.poll_unlogged(poll.session, poll.round, wait) => reply?,
        };
        lock(&self.table).note_recalls(poll, &reply);
        Ok(())
    }
}
