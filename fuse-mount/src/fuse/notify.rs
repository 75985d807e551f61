//! Runs the threads that write invalidations to the kernel.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::mpsc;
use std::thread;

use super::convert::node_id;
use super::size::raise_size;
use crate::coherence::invalidate::{Invalidation, InvalidationQueue, InvalidationRequest};
use cairn_protocol::ids::InodeId;
use fuser::Notifier;

/// Dispatches invalidations until every invalidator is dropped. Names, sizes and each file range
/// have their own threads, because `notify` may block until a later invalidation is done or a page
/// has been read.
pub(crate) fn pass_on(mut forgets: InvalidationQueue, notify: impl Fn(InvalidationRequest) + Sync) {
    let (names, of_names) = mpsc::channel::<InvalidationRequest>();
    let (sizes, of_sizes) = mpsc::channel::<InvalidationRequest>();
    let (notify, mut parts) = (&notify, forgets.parts());
    thread::scope(|scope| {
        scope.spawn(move || {
            while let Some(forget) = parts.blocking_recv() {
                scope.spawn(move || notify(forget));
            }
        });
        scope.spawn(move || of_names.iter().for_each(notify));
        scope.spawn(move || of_sizes.iter().for_each(notify));
        while let Some(forget) = forgets.next_blocking() {
            // The receiving threads outlive these senders, so a send cannot fail.
            match forget.what {
                Invalidation::Name { .. } | Invalidation::RemovedName { .. } => {
                    drop(names.send(forget))
                }
                Invalidation::SmallerSize { .. } => drop(sizes.send(forget)),
                Invalidation::Pages { .. }
                | Invalidation::PagesOf { .. }
                | Invalidation::Attributes { .. } => notify(forget),
            }
        }
        drop((names, sizes));
    });
}

pub(crate) fn notify(
    forget: InvalidationRequest,
    notifier: &Notifier,
    device: &OwnedFd,
    root: InodeId,
) {
    let sent = match &forget.what {
        Invalidation::Pages { inode, from } => {
            let from = i64::try_from(*from).unwrap_or(i64::MAX);
            notifier.inval_inode(node_id(*inode, root), from, 0)
        }
        Invalidation::PagesOf { inode, from, to } => {
            let length = to.saturating_sub(*from);
            match (i64::try_from(*from), i64::try_from(length)) {
                // A length of 0 would mean the rest of the file.
                (Ok(from), Ok(length @ 1..)) => {
                    notifier.inval_inode(node_id(*inode, root), from, length)
                }
                _ => Ok(()),
            }
        }
        // A negative offset invalidates no pages.
        Invalidation::Attributes { inode } => notifier.inval_inode(node_id(*inode, root), -1, 0),
        // Expire the entry, so that its next use looks it up again. Dropping it would take the path
        // away from a program whose working directory it is, even if the name still refers to the
        // same inode. Kernels before 6.2 can only drop it, so they get this only for the names that an
        // older version has given them.
        Invalidation::Name { parent, name } => {
            let (parent, name) = (node_id(*parent, root), OsStr::from_bytes(name));
            match notifier.expire_entry(parent, name) {
                Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => {
                    notifier.inval_entry(parent, name)
                }
                sent => sent,
            }
        }
        Invalidation::RemovedName { parent, name } => {
            notifier.inval_entry(node_id(*parent, root), OsStr::from_bytes(name))
        }
        // This mount may have truncated the file by now.
        Invalidation::SmallerSize { .. } if !forget.is_wanted() => Ok(()),
        Invalidation::SmallerSize { inode, size } => {
            raise_size(device, node_id(*inode, root).0, *size)
        }
    };
    if let Err(error) = sent {
        // The mount is gone, and all caches with it.
        tracing::debug!(what = ?forget.what, %error, "cannot notify the kernel");
    }
    forget.done();
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use cairn_protocol::ids::InodeId;

    use super::pass_on;
    use crate::coherence::invalidate::{Invalidation, Invalidator};

    #[tokio::test]
    async fn who_looks_for_data_does_not_wait_for_pages_of_other_files() {
        let (caches, forgets) = Invalidator::new();
        let (sender, receiver) = mpsc::channel();
        let receiver = std::sync::Mutex::new(receiver);
        let kernel = tokio::task::spawn_blocking(move || {
            pass_on(forgets, |forget| {
                if let Invalidation::Pages { .. } = forget.what {
                    // Simulates a read of one of the pages that waits for a datanode.
                    let waited = receiver.lock().unwrap();
                    let waited = waited.recv_timeout(Duration::from_secs(60));
                    waited.expect("the range is invalidated meanwhile");
                } else {
                    sender.send(()).unwrap();
                }
                forget.done();
            });
        });
        caches.invalidate_soon(Invalidation::Pages {
            inode: InodeId(2),
            from: 0,
        });
        caches.write_back(InodeId(3), 0, 4096).await;
        drop(caches);
        kernel.await.unwrap();
    }

    #[tokio::test]
    async fn pages_do_not_wait_for_a_name() {
        let (caches, forgets) = Invalidator::new();
        let (pages_gone, are_gone) = mpsc::sync_channel(1);
        let are_gone = std::sync::Mutex::new(are_gone);
        let kernel = tokio::task::spawn_blocking(move || {
            pass_on(forgets, |forget| {
                match forget.what {
                    // Simulates an operation in the directory that waits for the pages.
                    Invalidation::Name { .. } => {
                        let waited = are_gone.lock().unwrap();
                        let waited = waited.recv_timeout(Duration::from_secs(60));
                        waited.expect("the pages are forgotten meanwhile");
                    }
                    _ => {
                        pages_gone.send(()).unwrap();
                    }
                }
                forget.done();
            });
        });
        let name = Invalidation::Name {
            parent: InodeId(1),
            name: b"name"[..].into(),
        };
        let pages = Invalidation::Pages {
            inode: InodeId(2),
            from: 0,
        };
        caches.invalidate(vec![name, pages]).await;
        drop(caches);
        kernel.await.unwrap();
    }
}
