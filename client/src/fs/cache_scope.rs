//! A watch of only those inodes that the client has used. Where no subscription is possible, it
//! reads the whole change feed, from the oldest change that it may have left out.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::caching::{InodeGroup, SubscribeReply, SubscribeRequest};
use cairn_protocol::{ErrorCode, Method};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::FileSystem;
use super::watch::{WAIT, WatchEvent, WatchOptions};
use crate::error::{Result, Subject};
use crate::rpc::interest::Interest;

/// How long additions are collected before they interrupt a waiting poll.
const LINGER: Duration = Duration::from_millis(2);
/// The same for inodes that this client has created, whose changes arrive in the meantime.
const CREATION_LINGER: Duration = Duration::from_millis(50);
/// How long a poll with batched directories waits. Each mount that caches a busy directory costs
/// the leader one poll in this time.
const BATCH_WAIT: Duration = Duration::from_millis(50);
/// How long a watch reads the whole feed after a namenode has refused its subscription.
const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

/// The inodes that a [`FileSystem`] and its clones have named by number or received attributes of.
/// The directories in the middle of a path are not among them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CacheScope {
    fs: FileSystem,
    interest: Arc<watch::Sender<Interest>>,
}

/// The changes within a [`CacheScope`]. It may repeat changes, and report others too.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScopedWatch {
    scope: CacheScope,
    options: WatchOptions,
    index: u64,
    /// 0 while there is none.
    subscription: u64,
    refused_at: Option<Instant>,
    /// The last call of `next` returned an event.
    has_delivered: bool,
    /// Sent with each poll.
    template: SubscribeRequest,
    /// The reply that brought the last event, without its changes.
    pushed: SubscribeReply,
}

impl CacheScope {
    /// Starts to record the inodes that `fs` uses.
    pub fn new(fs: &FileSystem) -> Self {
        Self {
            fs: fs.clone(),
            interest: fs.core().namenode.interests.register(),
        }
    }

    /// Watches for changes of whatever is read after this call. A scope has one watch at a time.
    ///
    /// Without `others_only`, the watch reports every change in the cluster, because no reply
    /// names the inodes of a mutation whose outcome is unknown.
    pub async fn watch(&self, others_only: bool) -> Result<ScopedWatch> {
        let options = WatchOptions {
            others_only,
            ..WatchOptions::default()
        };
        let index = self.fs.watch(options).await?.index();
        Ok(self.watch_after(others_only, index))
    }

    /// Like [`Self::watch`], for a cache that is current up to this log index.
    #[doc(hidden)]
    pub fn watch_after(&self, others_only: bool, index: u64) -> ScopedWatch {
        self.interest.send_modify(|it| it.restart(index));
        ScopedWatch {
            scope: self.clone(),
            options: WatchOptions {
                others_only,
                ..WatchOptions::default()
            },
            index,
            subscription: 0,
            refused_at: None,
            has_delivered: false,
            template: SubscribeRequest::default(),
            pushed: SubscribeReply::default(),
        }
    }

    /// Adds inodes that another process has cached. Call this before the watch starts.
    #[doc(hidden)]
    pub fn extend(&self, inodes: impl Iterator<Item = u64>) {
        self.interest
            .send_modify(|it| inodes.for_each(|inode| it.add(InodeGroup::of(inode, 0))));
    }

    /// The highest log index for which [`Self::is_complete`] holds.
    #[doc(hidden)]
    pub fn complete_upto(&self) -> u64 {
        self.interest.borrow().complete_upto()
    }

    /// Makes the watch advance to this log index now, even if no change concerns it.
    pub fn hurry(&self, index: u64) {
        self.interest.send_if_modified(|it| {
            let is_later = index > it.wanted;
            it.wanted = it.wanted.max(index);
            is_later
        });
    }

    /// Whether a watch at this log index has also caught up for the inodes that were added lately.
    pub fn is_complete(&self, index: u64) -> bool {
        self.interest.borrow().complete_upto() >= index
    }

    /// Waits until [`Self::is_complete`] holds. Cancel-safe.
    pub async fn wait_complete(&self, index: u64) {
        self.wait_for(|it| it.complete_upto() >= index).await;
    }

    async fn wait_for(&self, condition: impl FnMut(&Interest) -> bool) {
        // This scope owns the sender, so the wait cannot fail.
        let _ = self.interest.subscribe().wait_for(condition).await;
    }

    /// Returns when a poll that waits at this log index should give way to another.
    async fn interruption(&self, index: u64) {
        let lingered = async {
            self.wait_for(Interest::has_additions).await;
            let _ = timeout(CREATION_LINGER, self.wait_for(|it| it.is_urgent)).await;
            sleep(LINGER).await;
        };
        tokio::select! {
            biased;
            () = self.wait_for(|it| it.wanted > index.min(it.complete_upto())) => {}
            () = lingered => {}
        }
    }
}

impl ScopedWatch {
    /// The log index up to which changes were reported; see also [`CacheScope::is_complete`].
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The following polls take `with_attributes` and `batched` from this.
    #[cfg(feature = "internal")]
    pub fn template_mut(&mut self) -> &mut SubscribeRequest {
        &mut self.template
    }

    /// What the namenode sent along with the last event.
    #[cfg(feature = "internal")]
    pub fn pushed(&self) -> &SubscribeReply {
        &self.pushed
    }

    /// Confirms that the previous event has been processed, and waits for the next. Cancel-safe.
    ///
    /// # Errors
    /// If no namenode answers within the client's patience. Another call continues.
    pub async fn next(&mut self) -> Result<WatchEvent> {
        if std::mem::take(&mut self.has_delivered) {
            self.scope.interest.send_modify(Interest::confirm);
        }
        self.pushed = SubscribeReply::default();
        let event = match self.next_subscribed().await? {
            Some(event) => event,
            None => self.next_unfiltered().await?,
        };
        self.scope.fs.core().namenode.feed.answered(0, self.index);
        self.has_delivered = true;
        Ok(event)
    }

    /// Returns `None` if the whole feed must be read instead.
    async fn next_subscribed(&mut self) -> Result<Option<WatchEvent>> {
        let fs = &self.scope.fs;
        let namenode = &fs.core().namenode;
        let timeouts = namenode.timeouts();
        let mut may_wait = true;
        let is_batched = !self.template.batched.is_empty();
        let longest_wait = if is_batched { BATCH_WAIT } else { WAIT };
        // A short poll confirms additions soon enough, unless it must start to report their changes.
        let can_carry =
            is_batched && self.subscription != 0 && !self.scope.interest.borrow().is_urgent;
        while let Some(add) = self.additions() {
            let waits = std::mem::take(&mut may_wait)
                && (add.is_empty() || can_carry)
                && self.scope.interest.borrow().wanted <= self.index;
            let wait = if waits { longest_wait } else { Duration::ZERO };
            let request = SubscribeRequest {
                caller: fs.caller(),
                subscription: self.subscription,
                after_index: self.index,
                without_session: namenode.feed.session(),
                add,
                wait_ms: wait.as_millis() as u32,
                ..self.template.clone()
            };
            let call = namenode.call_within(
                Method::Subscribe,
                &request,
                wait + timeouts.request,
                timeouts.patience,
            );
            let reply = tokio::select! {
                biased;
                reply = call => reply,
                () = self.scope.interruption(self.index), if waits => continue,
            };
            let mut reply: SubscribeReply = match reply {
                Ok(reply) => reply,
                Err(error) if error.failure.code == ErrorCode::TooLarge => {
                    tracing::warn!(error = %error.failure, "cannot subscribe; following all changes");
                    self.refused_at = Some(Instant::now());
                    break;
                }
                Err(error) => return Err(error.into_error(&Subject::Cluster, timeouts.patience)),
            };
            let subscription = reply.subscription;
            let mut changes = std::mem::take(&mut reply.changes);
            if changes.lost || (subscription == 0 && self.subscription == 0) {
                break;
            }
            self.subscription = subscription;
            if subscription != 0 {
                self.index = changes.upto_index;
                self.pushed = reply;
                changes.sets.retain(|set| !fs.is_own_change(set));
                return Ok(Some(WatchEvent::Changes(changes.sets)));
            }
        }
        Ok(None)
    }

    /// The inodes to add with the next poll, or `None` if no subscription is possible.
    fn additions(&self) -> Option<Vec<InodeGroup>> {
        let is_possible = self.options.others_only
            && self
                .refused_at
                .is_none_or(|at| at.elapsed() > REFUSAL_PAUSE);
        let mut additions = None;
        self.scope.interest.send_modify(|it| {
            if is_possible && !it.has_overflowed {
                it.filtered.end = u64::MAX;
                additions = Some(it.send((self.subscription == 0).then_some(self.index)));
            }
        });
        additions
    }

    async fn next_unfiltered(&mut self) -> Result<WatchEvent> {
        self.subscription = 0;
        self.scope.interest.send_modify(|it| {
            it.send(None);
            self.index = self.index.min(it.complete_upto());
            it.filtered.end = it.filtered.end.min(self.index);
        });
        let mut watch = self.scope.fs.watch_after(self.options.clone(), self.index);
        let event = watch.next().await?;
        self.index = watch.index();
        Ok(event)
    }
}
