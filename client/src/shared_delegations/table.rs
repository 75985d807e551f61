//! What the client holds, has requested and must return, and until when its lease lasts. No I/O.
//!
//! The leader revokes all of a session's directories when the session keeps one that was recalled.
//! The lease is therefore renewed only when every recall so far has been seen and answered. After
//! any doubt about that, the table forgets everything and starts a new round.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::{SHARE_DIRECTORIES_MAX, SHARED_COOLDOWN, SHARED_LEASE};
use cairn_protocol::messages::caching::RecallsReply;
use cairn_protocol::messages::operation::{Share, Shared};
use lru::LruCache;
use tokio::time::Instant;

use crate::boot_time::Moment;
use crate::session::Fence;

/// Most directories in each table.
const DIRECTORIES_MAX: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();

/// How long a poll waits for a recall.
const POLL_WAIT: Duration = Duration::from_millis(500);

/// A lease of this age is renewed by a poll that does not wait.
const RENEW_AT_ONCE: Duration = Duration::from_millis(750);

/// The lease may lapse when no delegation was used or requested for this long.
const DORMANT_AFTER: Duration = Duration::from_secs(30);

/// All delegations are returned when none was used or requested for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Table {
    /// `None` until a `Share` with `give_back_all` has established that the session holds nothing.
    round: Option<Round>,
    /// The session in which a round was abandoned, until its delegations have been returned.
    abandoned_session: Option<u64>,
    /// Requests that have not been sent.
    queued: BTreeSet<InodeId>,
    /// The `Share` whose outcome is not known yet.
    in_flight: Option<InFlight>,
    /// When each directory was last refused or recalled.
    cooldowns: LruCache<InodeId, Instant>,
    last_used: Option<Instant>,
    is_closed: bool,
}

/// The delegations of one shared round of one session.
#[derive(Debug)]
struct Round {
    session: u64,
    number: u64,
    /// Each directory with the changed index as of its grant.
    held: LruCache<InodeId, u64>,
    /// Recalled and evicted directories whose return has not been sent. It holds at most one poll's
    /// recalls, and shrinks with each `Share` by as many as that can evict.
    returns: BTreeSet<InodeId>,
    /// When the poll that last renewed the lease was sent.
    renewed_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct InFlight {
    take: BTreeSet<InodeId>,
    has_returns: bool,
    starts_round: bool,
}

/// One request for recalls.
#[derive(Debug)]
pub(super) struct Poll {
    pub(super) session: u64,
    pub(super) wait: Duration,
    pub(super) round: u64,
    sent_at: Moment,
}

impl Round {
    fn is_renewed_within(&self, limit: Duration, now: Moment) -> bool {
        self.renewed_at.is_some_and(|at| at.is_within(limit, now))
    }

    /// Whether the namenodes list the session for no directory, apart from a `Share` in flight.
    fn is_empty(&self) -> bool {
        self.held.is_empty() && self.returns.is_empty()
    }
}

impl Default for Table {
    fn default() -> Self {
        Self {
            round: None,
            abandoned_session: None,
            queued: BTreeSet::new(),
            in_flight: None,
            cooldowns: LruCache::sparse(DIRECTORIES_MAX),
            last_used: None,
            is_closed: false,
        }
    }
}

impl Table {
    pub(super) fn is_dormant(&self) -> bool {
        self.last_used
            .is_some_and(|at| at.elapsed() >= DORMANT_AFTER)
    }

    /// Ends dormancy, and returns whether the table was dormant.
    pub(super) fn resume(&mut self) -> bool {
        let was_dormant = self.is_dormant();
        if was_dormant {
            self.last_used = Some(Instant::now());
        }
        was_dormant
    }

    /// Returns whether the request was queued by this call.
    pub(super) fn request(&mut self, directory: InodeId) -> bool {
        let now = Instant::now();
        self.last_used = Some(now);
        let is_held = |round: &Round| round.held.contains(&directory);
        let is_sent = |share: &InFlight| share.take.contains(&directory);
        let cooldown = self.cooldowns.peek(&directory);
        let is_skipped = self.is_closed
            || self.round.as_ref().is_some_and(is_held)
            || self.in_flight.as_ref().is_some_and(is_sent)
            || cooldown.is_some_and(|&since| now < since + SHARED_COOLDOWN)
            || self.queued.len() >= DIRECTORIES_MAX.get();
        !is_skipped && self.queued.insert(directory)
    }

    /// Whether a request for the directory has no outcome yet.
    pub(super) fn is_requested(&self, directory: InodeId) -> bool {
        self.queued.contains(&directory)
            || self
                .in_flight
                .as_ref()
                .is_some_and(|it| it.take.contains(&directory))
    }

    /// Whether the directory was granted, whatever the state of the lease.
    pub(super) fn is_granted(&self, directory: InodeId) -> bool {
        self.round
            .as_ref()
            .is_some_and(|it| it.held.contains(&directory))
    }

    /// The session and the changed index of a directory that is held under a valid lease.
    pub(super) fn held(&mut self, directory: InodeId) -> Option<(u64, u64)> {
        let round = self.round.as_ref()?;
        let index = *round.held.peek(&directory)?;
        let now = Moment::now();
        self.last_used = Some(now.at);
        let is_valid = round.is_renewed_within(SHARED_LEASE, now);
        is_valid.then_some((round.session, index))
    }

    /// Forgets everything for good. Returns the session that may still hold delegations.
    pub(super) fn close(&mut self) -> Option<u64> {
        self.is_closed = true;
        self.abandon_round();
        self.abandoned_session.take()
    }

    /// Records that the session may hold delegations that this table does not know.
    pub(super) fn inherit(&mut self, session: u64) {
        self.abandoned_session = Some(session);
    }

    pub(super) fn session_ended(&mut self, session: u64) {
        self.round.take_if(|round| round.session == session);
    }

    fn abandon_round(&mut self) {
        if let Some(round) = self.round.take() {
            self.abandoned_session = Some(round.session);
        }
    }

    fn start_cooldown(&mut self, directory: InodeId) {
        self.cooldowns.put(directory, Instant::now());
        self.queued.remove(&directory);
    }

    /// The next `Share` to send, if any. The caller reports its outcome before it asks again.
    pub(super) fn next_share(&mut self) -> Option<(Fence, Share)> {
        if self.is_closed {
            return None;
        }
        let Some(round) = &mut self.round else {
            // This requests nothing, because polls must know the session before its first grant.
            let fence = match self.abandoned_session {
                _ if !self.queued.is_empty() => Fence::Any,
                session => Fence::Only(session?),
            };
            self.in_flight = Some(InFlight {
                starts_round: true,
                ..InFlight::default()
            });
            let share = Share {
                give_back_all: true,
                ..Share::default()
            };
            return Some((fence, share));
        };
        let (take, give_back) = (
            drain_batch(&mut self.queued),
            drain_batch(&mut round.returns),
        );
        if take.is_empty() && give_back.is_empty() {
            return None;
        }
        let share = Share {
            take: take.iter().map(|directory| directory.0).collect(),
            give_back: give_back.iter().map(|directory| directory.0).collect(),
            give_back_all: false,
        };
        self.in_flight = Some(InFlight {
            take,
            has_returns: !give_back.is_empty(),
            starts_round: false,
        });
        Some((Fence::Only(round.session), share))
    }

    pub(super) fn share_succeeded(&mut self, session: u64, shared: &Shared, changed_index: u64) {
        let Some(mut sent) = self.in_flight.take().filter(|_| !self.is_closed) else {
            return;
        };
        if sent.starts_round {
            self.abandoned_session = None;
            self.round = Some(Round {
                session,
                number: shared.round,
                held: LruCache::sparse(DIRECTORIES_MAX),
                returns: BTreeSet::new(),
                renewed_at: None,
            });
            return;
        }
        // Without a round, the next `Share` returns these grants with all others.
        let Some(round) = &mut self.round else { return };
        if round.number != shared.round {
            round.number = shared.round;
            round.held.clear();
        }
        for directory in shared.granted.iter().copied().map(InodeId) {
            // A recall can overtake the reply with the grant.
            if sent.take.remove(&directory) && !round.returns.contains(&directory) {
                let displaced = round.held.push(directory, changed_index);
                let evicted = displaced.map(|it| it.0).filter(|it| *it != directory);
                round.returns.extend(evicted);
            }
        }
        for refused in sent.take {
            self.start_cooldown(refused);
        }
    }

    /// The `Share` has not taken effect and never will, or its session is over.
    pub(super) fn share_failed(&mut self) {
        let sent = self.in_flight.take().unwrap_or_default();
        let mut refused = sent.take;
        if sent.starts_round {
            // The leader revokes what the session still holds.
            self.abandoned_session = None;
            refused = std::mem::take(&mut self.queued);
        } else {
            self.abandon_round();
        }
        for directory in refused {
            self.start_cooldown(directory);
        }
    }

    /// The next poll to send; `None` while no directory is held or requested, and while a pending
    /// return would keep the reply from renewing the lease.
    pub(super) fn next_poll(&mut self) -> Option<Poll> {
        let now = Moment::now();
        let round = self.round.as_ref()?;
        if (round.is_empty() && self.in_flight.is_none()) || self.has_returns() {
            return None;
        }
        if self.last_used.is_some_and(|at| now.at >= at + IDLE_TIMEOUT) {
            self.abandon_round();
            return None;
        }
        let is_urgent = !round.is_renewed_within(RENEW_AT_ONCE, now);
        Some(Poll {
            session: round.session,
            wait: if is_urgent { Duration::ZERO } else { POLL_WAIT },
            round: round.number,
            sent_at: now,
        })
    }

    /// Whether a return is waiting to be sent or to be confirmed.
    fn has_returns(&self) -> bool {
        self.in_flight.as_ref().is_some_and(|it| it.has_returns)
            || self.round.as_ref().is_some_and(|it| !it.returns.is_empty())
    }

    pub(super) fn note_recalls(&mut self, poll: &Poll, reply: &RecallsReply) {
        // A reply with recalls may end before later ones, so only an empty reply renews the lease.
        let renews = reply.directories.is_empty() && !self.has_returns();
        let is_current = |it: &&mut Round| (it.session, it.number) == (poll.session, poll.round);
        let Some(round) = self.round.as_mut().filter(is_current) else {
            return;
        };
        if reply.revoked {
            return self.abandon_round();
        }
        if renews {
            round.renewed_at = Some(poll.sent_at);
        }
        let recalled = reply.directories.iter().copied().map(InodeId);
        for directory in recalled.clone() {
            round.held.pop(&directory);
            round.returns.insert(directory);
        }
        for directory in recalled {
            self.start_cooldown(directory);
        }
    }
}

/// Removes as many directories as fit into one `Share`.
fn drain_batch(directories: &mut BTreeSet<InodeId>) -> BTreeSet<InodeId> {
    let all = std::iter::from_fn(|| directories.pop_first());
    all.take(SHARE_DIRECTORIES_MAX).collect()
}
