//! Runs many operations at once, within a limit.

use std::future::Future;

use cairn_protocol::trace;
use tokio::task::JoinSet;

/// Operations on small things in flight at once.
pub(crate) const MANY: usize = 64;

/// Runs operations at once, a limited number of them. Dropping it ends them.
pub(crate) struct Crew<T> {
    tasks: JoinSet<T>,
    limit: usize,
}

impl<T: Send + 'static> Crew<T> {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            tasks: JoinSet::new(),
            limit: limit.max(1),
        }
    }

    /// Starts one more. If all hands are busy, waits for one and gives its result.
    pub(crate) async fn start(
        &mut self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let finished = if self.tasks.len() >= self.limit {
            self.next().await
        } else {
            None
        };
        // With one type of future, the task machinery is compiled once for each result.
        let work = futures::FutureExt::boxed(work);
        self.tasks.spawn(trace::within(trace::current(), work));
        finished
    }

    /// The next result; `None` when all are done. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<T> {
        match self.tasks.join_next().await? {
            Ok(result) => Some(result),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // Nobody aborts single tasks; the runtime does when all of this goes.
            Err(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::Crew;

    #[tokio::test]
    async fn a_crew_keeps_its_limit_and_returns_every_result() {
        let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let mut crew = Crew::new(3);
        let mut results = Vec::new();
        for number in 0..20 {
            let (running, most) = (running.clone(), most.clone());
            let work = async move {
                let now = running.fetch_add(1, Ordering::SeqCst) + 1;
                most.fetch_max(now, Ordering::SeqCst);
                tokio::task::yield_now().await;
                running.fetch_sub(1, Ordering::SeqCst);
                number
            };
            results.extend(crew.start(work).await);
        }
        while let Some(result) = crew.next().await {
            results.push(result);
        }
        results.sort_unstable();
        assert_eq!(results, (0..20).collect::<Vec<_>>());
        assert!(most.load(Ordering::SeqCst) <= 3);
    }
}
