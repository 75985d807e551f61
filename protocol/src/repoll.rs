//! Keeps a task that wakes itself on its thread.
//!
//! Joined parts that talk through channels wake their own task, and so does `FuturesUnordered`.
//! Tokio takes that for a yield, and wakes another worker to steal the task. Polling again at once
//! costs far less. Real yields are unaffected, because Tokio defers their wake-ups.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// Polls in a row, after which other tasks get their turn.
const POLLS_MAX: usize = 8;

const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Relay {
    flags: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.flags.fetch_or(WOKEN, SeqCst) & POLLING == 0 {
            self.task.wake();
        }
    }
}

/// Runs the future of a task, and polls it again if it was woken during a poll.
pub fn repolled<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let (mut future, relay) = (Box::pin(future), Arc::<Relay>::default());
    let waker = Waker::from(relay.clone());
    poll_fn(move |context| {
        relay.task.register(context.waker());
        for _ in 0..POLLS_MAX {
            relay.flags.swap(POLLING, SeqCst);
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            if polled.is_ready() || relay.flags.swap(0, SeqCst) & WOKEN == 0 {
                return polled;
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn waking_itself(mut times: usize) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let Some(left) = times.checked_sub(1) else {
                return Poll::Ready(());
            };
            times = left;
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    #[tokio::test]
    async fn a_few_wake_ups_are_absorbed_and_none_is_lost() {
        assert!(
            repolled(waking_itself(POLLS_MAX - 1))
                .now_or_never()
                .is_some()
        );
        assert!(repolled(waking_itself(POLLS_MAX)).now_or_never().is_none());
        repolled(waking_itself(10 * POLLS_MAX)).await;
        assert_eq!(
            repolled(tokio::task::spawn_blocking(|| 7)).await.unwrap(),
            7
        );
    }
}
