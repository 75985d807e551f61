//! The last requests that took long, for those who wonder why. Gateways tell each other through the leader, with the question after the
//! cluster's status that they ask anyway: so every console knows all of them, and a new leader learns them within seconds.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use cairn_daemon::audit::milliseconds;
use cairn_protocol::messages::admin::SlowRequest as Told;
use serde::Serialize;
use utoipa::ToSchema;

use crate::request::Who;

/// Longer is slow. Time until the answer began.
pub(crate) const SLOW: Duration = Duration::from_secs(1);

/// Uploads, whose answer comes at their end, and waits for locks are as slow as their clients want.
const LEFT_OUT: [&str; 3] = ["CREATE", "APPEND", "POST /api/v1/locks"];

/// A slow gateway request, or a slow mutation by another client.
#[derive(Clone, Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct SlowRequest {
    /// When it began, in milliseconds since 1970.
    time_ms: u64,
    /// The gateway that answered, `host:port`, or the client that asked, such as `dfs mount 4711@host`.
    asked_through: String,
    operation: String,
    path: String,
    user: String,
    /// The HTTP status; 0 for other clients and for cancelled requests.
    status: u32,
    duration_ms: f64,
}

impl From<&Told> for SlowRequest {
    fn from(told: &Told) -> Self {
        Self {
            time_ms: told.time_ms,
            asked_through: told.asked_through.clone(),
            operation: told.operation.clone(),
            path: told.path.clone(),
            user: told.user.clone(),
            status: told.status,
            duration_ms: milliseconds(Duration::from_micros(told.duration_us)),
        }
    }
}

/// The last ones, of all gateways as far as they are known here.
#[derive(Default)]
pub(crate) struct SlowRequests(Mutex<Vec<Told>>);

/// What a request was.
pub(crate) struct Asked {
    pub(crate) gateway: String,
    pub(crate) operation: String,
    pub(crate) path: String,
    pub(crate) user: String,
}

impl SlowRequests {
    /// A request was answered at `now_ms`, after `took`.
    pub(crate) fn note(&self, asked: Asked, status: u16, now_ms: u64, took: Duration) {
        if took < SLOW || LEFT_OUT.contains(&asked.operation.as_str()) {
            return;
        }
        let number = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
        self.learn([Told {
            time_ms: now_ms.saturating_sub(number(took.as_millis())),
            asked_through: asked.gateway,
            operation: asked.operation,
            path: asked.path.chars().take(Told::PATH_CHARS_MAX).collect(),
            user: asked.user,
            status: status.into(),
            duration_us: number(took.as_micros()),
        }]);
    }

    /// What others know.
    pub(crate) fn learn(&self, told: impl IntoIterator<Item = Told>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Told::merge(&mut known, told);
    }

    /// What to tell others.
    pub(crate) fn known(&self) -> Vec<Told> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone()
    }

    /// Those that somebody may see: paths are nobody else's business.
    pub(crate) fn seen_by(&self, who: &Who) -> Vec<SlowRequest> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (all, uid) = (who.caller.uid == 0, who.caller.uid.to_string());
        let is_own = |one: &&Told| one.user == who.name || one.user == uid;
        let scope = who.caller.scope.as_ref();
        let is_in_scope = |one: &&Told| scope.is_none_or(|it| it.covers(one.path.as_bytes()));
        let seen = known
            .iter()
            .filter(|one| (all || is_own(one)) && is_in_scope(one));
        seen.map(SlowRequest::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_protocol::messages::admin::SlowRequest as Told;
    use cairn_protocol::messages::common::Caller;

    use super::{Asked, SlowRequests};
    use crate::request::Who;

    fn who(name: &str, uid: u32) -> Who {
        let name = name.to_owned();
        let caller = Caller {
            uid,
            ..Caller::default()
        };
        Who {
            name,
            caller,
            by_proxy: false,
            real_user: None,
            token: Default::default(),
        }
    }

    fn asked(operation: &str, user: &str) -> Asked {
        Asked {
            gateway: "h:1".to_owned(),
            operation: operation.to_owned(),
            path: "/a".to_owned(),
            user: user.to_owned(),
        }
    }

    #[test]
    fn what_was_slow_is_kept_for_those_who_may_know() {
        let slow = SlowRequests::default();
        let long = Duration::from_secs(2);
        slow.note(
            asked("LISTSTATUS", "ada"),
            200,
            5_000,
            Duration::from_millis(3),
        );
        slow.note(asked("CREATE", "ada"), 201, 5_000, long);
        slow.note(asked("RENAME", "ada"), 200, 5_000, long);
        slow.note(asked("DELETE", "bob"), 403, 6_000, long);
        let all = slow.seen_by(&who("root", 0));
        assert_eq!(all.len(), 2);
        assert_eq!(
            (all[0].operation.as_str(), all[0].time_ms),
            ("DELETE", 4_000)
        );
        let hers = slow.seen_by(&who("ada", 1000));
        assert_eq!((hers.len(), hers[0].operation.as_str()), (1, "RENAME"));
    }

    #[test]
    fn gateways_that_tell_each_other_know_the_same_last_ones() {
        let (one, other) = (SlowRequests::default(), SlowRequests::default());
        let long = Duration::from_secs(2);
        for number in 0..Told::KEPT as u64 {
            one.note(asked("RENAME", "ada"), 200, 5_000 + 2 * number, long);
            other.note(asked("DELETE", "ada"), 200, 5_001 + 2 * number, long);
        }
        for _ in 0..2 {
            other.learn(one.known());
            one.learn(other.known());
        }
        assert_eq!(one.known(), other.known());
        assert_eq!(one.known().len(), Told::KEPT);
        let last = one.seen_by(&who("ada", 1000)).remove(0);
        assert_eq!(last.time_ms, 3_001 + 2 * (Told::KEPT as u64 - 1));
    }
}
