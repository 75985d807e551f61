//! Orders the pieces of an append with `O_DIRECT`.
//!
//! The kernel may send all pieces of a large write at once, and several threads receive them. Each
//! is appended wherever the file ends, so they must take turns. They carry the offsets that the
//! kernel assumes, and it sends one append to a file at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::errno::{Errno, Outcome};

/// How long a piece beyond the end waits for those before it. None comes after a remote truncate.
const GAP_WAIT: Duration = Duration::from_secs(2);
/// The same before the end, where the kernel has missed another client's append.
const STALE_WAIT: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct AppendOrder {
    /// Has an entry while a piece waits or runs. Never held across a wait.
    files: Mutex<BTreeMap<InodeId, Pieces>>,
    ended: Notify,
}

#[derive(Default)]
struct Pieces {
    offsets: BTreeSet<u64>,
    /// The kernel's offset after the last piece that succeeded.
    next: Option<u64>,
    /// The later pieces must not follow a gap.
    failure: Option<Errno>,
}

struct Turn<'a> {
    order: &'a AppendOrder,
    inode: InodeId,
    offset: u64,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut files = self.order.lock();
        let pieces = files.entry(self.inode).or_default();
        pieces.offsets.remove(&self.offset);
        if pieces.offsets.is_empty() {
            files.remove(&self.inode);
        }
        self.order.ended.notify_waiters();
    }
}

impl AppendOrder {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, Pieces>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `append` after the pieces before it. `size` returns the file's size as the mount knows it.
    pub(super) async fn run(
        &self,
        inode: InodeId,
        (offset, length): (u64, u64),
        size: impl Fn() -> u64,
        append: impl Future<Output = Outcome<()>>,
    ) -> Outcome<()> {
        self.lock().entry(inode).or_default().offsets.insert(offset);
        let (order, arrived) = (self, Instant::now());
        let turn = Turn {
            order,
            inode,
            offset,
        };
        loop {
            let (ended, size) = (self.ended.notified(), size());
            let wait = {
                let mut files = self.lock();
                let pieces = files.entry(inode).or_default();
                pieces.failure.map_or(Ok(()), Err)?;
                match offset {
                    _ if pieces.offsets.first().is_some_and(|it| *it < offset) => None,
                    _ if pieces.next.unwrap_or(size) == offset => break,
                    _ if pieces.next.unwrap_or(size) < offset => Some(GAP_WAIT),
                    _ => Some(STALE_WAIT),
                }
            };
            match wait.map(|it| arrived + it) {
                Some(deadline) if deadline <= Instant::now() => break,
                Some(deadline) => tokio::select! {
                    biased;
                    () = ended => {}
                    () = sleep_until(deadline) => {}
                },
                None => ended.await,
            }
        }
        let result = append.await;
        if let Some(pieces) = self.lock().get_mut(&inode) {
            (pieces.next, pieces.failure) = (Some(offset + length), result.err());
        }
        drop(turn);
        result
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Pieces of one byte arrive `gap_ms` apart at a file of `size` bytes. Returns the appended ones.
    async fn append(size: u64, arrivals: &[u64], gap_ms: u64, failing: u64) -> Vec<u64> {
        let (order, file) = (&AppendOrder::default(), &RefCell::new(Vec::new()));
        join_all(arrivals.iter().zip(0..).map(|(&offset, index)| async move {
            sleep(Duration::from_millis(index * gap_ms)).await;
            let append = async {
                sleep(Duration::from_millis(50)).await;
                if offset == failing {
                    return Err(Errno::ENOSPC);
                }
                file.borrow_mut().push(offset);
                Ok(())
            };
            let size = || size + file.borrow().len() as u64;
            order.run(InodeId(2), (offset, 1), size, append).await
        }))
        .await;
        assert!(order.lock().is_empty());
        file.take()
    }

    #[tokio::test(start_paused = true)]
    async fn pieces_are_appended_in_order_whatever_size_the_kernel_assumes() {
        assert_eq!(
            append(10, &[13, 11, 12, 10], 300, 0).await,
            [10, 11, 12, 13]
        );
        for size in [0, 99] {
            assert_eq!(
                append(size, &[12, 10, 13, 11], 5, 0).await,
                [10, 11, 12, 13]
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_piece_follows_one_that_failed() {
        assert_eq!(append(10, &[12, 10, 13, 11], 5, 11).await, [10]);
    }
}
