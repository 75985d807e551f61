//! Background tasks, which end when the last `Context` is dropped.

use std::future::Future;
use std::sync::{Arc, Mutex};

use cairn_protocol::repoll::repolled;
use cairn_protocol::trace;
use tokio::task::{AbortHandle, JoinSet};

use crate::mutex::lock;

/// Dropping the set aborts its tasks. Locked to add a task or to take all of them.
pub(crate) type Tasks = Mutex<JoinSet<()>>;

/// Starts tasks that outlive their operation: write-back, returning chunks, reports.
///
/// The reference is weak, so a task that holds it does not keep the tasks alive.
#[derive(Clone, Default)]
pub(crate) struct Background(std::sync::Weak<Tasks>);

impl Background {
    pub(crate) fn new(tasks: &Arc<Tasks>) -> Self {
        Self(Arc::downgrade(tasks))
    }

    /// Runs `future` until it ends or the file system is dropped, in the current request's trace.
    pub(crate) fn spawn(
        &self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Option<AbortHandle> {
        self.spawn_for_all(trace::within(trace::current(), future))
    }

    /// The same outside any trace, for work that many requests share.
    pub(crate) fn spawn_for_all(
        &self,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Option<AbortHandle> {
        // A writer may be dropped outside a runtime. The cluster then cleans up when the session
        // expires.
        tokio::runtime::Handle::try_current().ok()?;
        let tasks = self.0.upgrade()?;
        let mut tasks = lock(&tasks);
        while tasks.try_join_next().is_some() {}
        Some(tasks.spawn(repolled(future)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::task::JoinSet;

    use super::Background;
    use crate::mutex::lock;

    #[test]
    fn what_begins_where_no_runtime_is_is_left_out() {
        let tasks = Arc::new(Mutex::new(JoinSet::new()));
        Background::new(&tasks).spawn(async {});
        assert!(lock(&tasks).is_empty());
    }
}
