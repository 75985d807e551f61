//! Decides how much of the Raft log is kept, so that a member that was away needs no snapshot.
//!
//! Every member keeps `raft.log_retention` bytes behind its snapshot, because any of them may lead
//! next. The leader keeps more while a member is catching up. Both end when disk space is tight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::group::{GroupOptions, RaftHandle};
use super::log_store::LogReader;
use super::room::Room;
use super::types::NodeId;

/// For a member that is catching up, the log may grow to this multiple of the retention.
const HOLD_FACTOR: u64 = 8;
/// A member that accepts no entry for this long is not catching up.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The component that purges the log.
pub(super) struct Retention {
    pub raft: RaftHandle,
    pub log: LogReader,
    pub room: Arc<Room>,
    pub options: GroupOptions,
}

impl Retention {
    pub async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let (mut followers, mut start) = (Followers::default(), 0);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                () = sleep(self.options.heartbeat_interval) => {}
            }
            let wanted = self.first_to_keep(&mut followers, start);
            if wanted > start {
                start = wanted;
                // It fails only if the library has stopped, which `watch_leadership` reports.
                let _ = self.raft.trigger().purge_log(start - 1).await;
            }
        }
    }

    /// The purge of the entries before `start` has been requested already.
    fn first_to_keep(&self, followers: &mut Followers, start: u64) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.membership().nodes().count() == 1;
        let bytes = if is_alone || self.room.is_tight() {
            0
        } else {
            self.options.log_retention_bytes
        };
        let may_hold = bytes > 0 && !self.log.exceeds(bytes.saturating_mul(HOLD_FACTOR));
        self.room.allow_log_hold(may_hold);

        let end = metrics.snapshot.map_or(0, |it| it.index + 1);
        let by_count = end.saturating_sub(self.options.entries_kept);
        let wanted = self.log.start_of_last(bytes, end).min(by_count);
        let matched = metrics.replication.iter().flatten();
        followers.update(matched.filter_map(|(id, it)| Some((*id, it.as_ref()?.index + 1))));
        let is_needed = followers
            .advancing()
            .any(|next| (start..wanted).contains(&next));
        if may_hold && is_needed { start } else { wanted }
    }
}

/// The next entry that each member needs, and since when it has needed it.
#[derive(Default)]
struct Followers(BTreeMap<NodeId, (u64, Instant)>);

impl Followers {
    fn update(&mut self, needs: impl IntoIterator<Item = (NodeId, u64)>) {
        let before = std::mem::take(&mut self.0);
        for (id, next) in needs {
            let unchanged = before.get(&id).copied().filter(|it| it.0 == next);
            self.0
                .insert(id, unchanged.unwrap_or((next, Instant::now())));
        }
    }

    /// The next entries of the members that have not stalled.
    fn advancing(&self) -> impl Iterator<Item = u64> {
        let members = self.0.values();
        members
            .filter(|(_, since)| since.elapsed() < STALL_TIMEOUT)
            .map(|(next, _)| *next)
    }
}

#[cfg(test)]
mod tests {
    use super::{Followers, STALL_TIMEOUT};

    #[tokio::test(start_paused = true)]
    async fn a_member_that_stalls_or_leaves_holds_no_entries() {
        let mut followers = Followers::default();
        followers.update([(1, 10), (2, 20)]);
        tokio::time::advance(STALL_TIMEOUT).await;
        followers.update([(1, 10), (2, 21)]);
        assert_eq!(Vec::from_iter(followers.advancing()), [21]);
        followers.update([(1, 11)]);
        assert_eq!(Vec::from_iter(followers.advancing()), [11]);
    }
}
