//! A configurable limit on the requests that wait at once.

use cairn_protocol::ErrorCode;
use cairn_protocol::rpc::RpcError;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) struct Limit {
    setting: &'static str,
    code: ErrorCode,
    count_max: u32,
    permits: Semaphore,
}

impl Limit {
    pub(super) fn polls(count_max: u32) -> Self {
        Self::new("polls_max", ErrorCode::Overloaded, count_max)
    }

    pub(super) fn recall_waiters(count_max: u32) -> Self {
        Self::new("recall_waiters_max", ErrorCode::Unavailable, count_max)
    }

    fn new(setting: &'static str, code: ErrorCode, count_max: u32) -> Self {
        Self {
            setting,
            code,
            count_max,
            permits: Semaphore::new(count_max as usize),
        }
    }

    pub(super) fn admit(&self) -> Result<SemaphorePermit<'_>, RpcError> {
        self.permits.try_acquire().map_err(|_| {
            let (count, setting) = (self.count_max, self.setting);
            let message = format!(
                "the namenode's limit of {count} waiting requests is reached (`{setting}`)"
            );
            RpcError::new(self.code, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Limit;

    #[test]
    fn a_refusal_names_its_setting() {
        for (limit, setting) in [
            (Limit::polls(1), "`polls_max`"),
            (Limit::recall_waiters(1), "`recall_waiters_max`"),
        ] {
            let first = limit.admit().unwrap();
            assert!(limit.admit().unwrap_err().failure.message.contains(setting));
            drop(first);
            assert!(limit.admit().is_ok());
        }
    }
}
