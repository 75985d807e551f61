//! Changes that took long, for the console; what comes over HTTP its gateways tell (`gateway/src/monitor/slow.rs`).

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use cairn_protocol::messages::session::MutateRequest;
use cairn_protocol::rpc::RpcError;
use tokio::time::Instant;

/// Longer is slow.
const SLOW: Duration = Duration::from_secs(1);

/// Changes that are remembered until they are asked for again.
const WAITING_MAX: usize = 1024;

/// Session and sequence number: the same each time that a change is asked for.
type Change = (u64, u64);

/// Since when changes are asked for that were only told to ask again. Held for a look-up.
#[derive(Debug, Default)]
pub(super) struct Waiting(Mutex<BTreeMap<Change, Instant>>);

impl Waiting {
    /// A change is asked for, perhaps not for the first time.
    pub fn begin(&self, request: &MutateRequest) -> (Change, Instant) {
        let change = (request.session, request.sequence);
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = waiting.get(&change).copied();
        (change, since.unwrap_or_else(Instant::now))
    }

    /// How long it took, if it has its answer and that was long.
    pub fn end(
        &self,
        (change, since): (Change, Instant),
        failure: Option<&RpcError>,
    ) -> Option<Duration> {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if failure.is_some_and(|error| error.code().is_retryable()) {
            if waiting.len() >= WAITING_MAX {
                // Of clients that went away, for the most part.
                waiting.clear();
            }
            waiting.insert(change, since);
            return None;
        }
        if !waiting.is_empty() {
            waiting.remove(&change);
        }
        Some(since.elapsed()).filter(|took| *took >= SLOW)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_protocol::ErrorCode;
    use cairn_protocol::messages::session::MutateRequest;
    use cairn_protocol::rpc::RpcError;
    use tokio::time::advance;

    use super::Waiting;

    #[tokio::test(start_paused = true)]
    async fn a_change_takes_as_long_as_it_is_asked_for() {
        let waiting = Waiting::default();
        let request = |sequence| MutateRequest {
            session: 1,
            sequence,
            ..MutateRequest::default()
        };
        let again = RpcError::new(ErrorCode::Unavailable, "ask again");
        for _ in 0..3 {
            let begun = waiting.begin(&request(1));
            advance(Duration::from_millis(400)).await;
            assert_eq!(waiting.end(begun, Some(&again)), None);
        }
        let quick = waiting.begin(&request(2));
        assert_eq!(waiting.end(quick, None), None);
        let slow = waiting.begin(&request(1));
        let took = waiting.end(slow, None);
        assert_eq!(took, Some(Duration::from_millis(1200)));
        let next = waiting.begin(&request(1));
        assert_eq!(waiting.end(next, None), None, "it had its answer");
    }
}
