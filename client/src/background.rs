//! Background tasks, which end when the last `Context` is dropped.

use std::future::Future;
use std::sync::{Arc, Mutex};

use cairn_protocol::repoll::repolled;
use cairn_protocol::trace;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::task::TaskTracker;

use crate::mutex::lock;

/// Dropping the set aborts its tasks. Locked to add a task or to take all of them.
pub(crate) type Tasks = Mutex<JoinSet<()>>;

/// Starts tasks that outlive their operation: write-back, returning chunks, reports.
///
/// The reference is weak, so a task that holds it does not keep the tasks alive.
#[derive(Clone, Default)]
pub(crate) struct Background {
    tasks: std::sync::Weak<Tasks>,
    /// The tasks that only maintain a cache.
    sweepers: TaskTracker,
}

impl Background {
    pub(crate) fn new(tasks: &Arc<Tasks>) -> Self {
        Self {
            tasks: Arc::downgrade(tasks),
            sweepers: TaskTracker::new(),
        }
    }

    /// Starts a task that only maintains a cache.
    pub(crate) fn spawn_sweeper(&self, future: impl Future<Output = ()> + Send + 'static) {
        let sweepers = self.sweepers.clone();
        self.spawn(async move { sweepers.track_future(future).await });
    }

    /// Whether all tasks have ended, except sweepers.
    pub(crate) fn is_idle(&self) -> bool {
        self.tasks.upgrade().is_none_or(|tasks| {
            let mut tasks = lock(&tasks);
            while tasks.try_join_next().is_some() {}
            tasks.len() == self.sweepers.len()
        })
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
        let tasks = self.tasks.upgrade()?;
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
