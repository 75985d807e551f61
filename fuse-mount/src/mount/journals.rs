//! Replays the journals of earlier processes at a mount point, and starts this process's own.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Handle;

use super::mountinfo::is_listed;
use crate::config::MountConfig;
use crate::fs::MountedFs;
use crate::journal::store::{Journal, JournalStore};
use crate::write_behind::replay::replay;

/// How often, and at what interval, to try the lock of a process that may be exiting.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(30);

/// Returns the journals that were replayed. The caller removes them once it serves the mount, so
/// that after another crash they do not seem lost. A takeover replays nothing. Blocks.
pub(super) fn start(
    fs: &MountedFs,
    config: &MountConfig,
    (is_takeover, is_recovery): (bool, bool),
    runtime: &Handle,
) -> anyhow::Result<Vec<Journal>> {
    let Some(parent) = &config.journal else {
        return Ok(Vec::new());
    };
    let writes = config.delegations && !config.read_only;
    let warn = |error: io::Error| {
        tracing::warn!(%error, directory = ?parent, "cannot use a journal, so the mount commits at each close");
    };
    let opened = if writes {
        JournalStore::create(parent)
    } else {
        JournalStore::open(parent)
    };
    let store = match opened {
        Ok(store) => store.probed(),
        Err(error) => {
            if writes || error.kind() != ErrorKind::NotFound {
                warn(error);
            }
            return Ok(Vec::new());
        }
    };
    let (user, _) = runtime.block_on(fs.principal())?;
    let earlier = if is_takeover {
        Vec::new()
    } else {
        find_earlier(fs, config, &store, user)?
    };
    for journal in &earlier {
        let replayed = runtime.block_on(replay(&fs.client, journal)).with_context(|| {
            format!("replay the journal {:?}, where the changes of an earlier mount still wait (-o journal=none mounts without them)", journal.path())
        })?;
        // Only the programs of a recovered mount can still be running.
        runtime.block_on(fs.record_loss(replayed.failed, is_recovery));
        if replayed.report.is_some() {
            fs.ledger.record_error(fs.root(), false);
        }
    }
    for path in store.reports()? {
        tracing::warn!(
            ?path,
            "some changes did not take effect; read report.txt there, then remove the directory"
        );
    }
    if writes {
        fs.start_journal(&store, user, &config.mountpoint)
            .unwrap_or_else(warn);
    }
    Ok(earlier)
}

/// Locks this mount's earlier journals, and removes the empty ones of mounts that are gone.
fn find_earlier(
    fs: &MountedFs,
    config: &MountConfig,
    store: &JournalStore,
    user: u32,
) -> io::Result<Vec<Journal>> {
    let mut earlier = Vec::new();
    for journal in store.journals()? {
        let Ok(journal) = journal.inspect_err(|error| tracing::warn!("{error}")) else {
            continue;
        };
        let is_related = journal.belongs_to(fs.client.cluster_id(), user);
        let (path, is_here) = (journal.path(), journal.mountpoint() == config.mountpoint);
        if is_related && is_here {
            if lock_patiently(&journal)? {
                earlier.push(journal);
            } else if journal.pending_count()? > 0 {
                tracing::warn!(
                    ?path,
                    "another process has yet to commit changes of this mount point"
                );
            }
        } else if journal.try_lock()? {
            if journal.pending_count()? == 0 {
                // A read-only disk keeps it, which does no harm.
                let _ = remove_if_unused(&journal);
            } else if is_related || is_here {
                tracing::warn!(
                    ?path,
                    "changes of another mount wait in a journal; see `dfs mount --pending`"
                );
            }
        }
    }
    Ok(earlier)
}

fn lock_patiently(journal: &Journal) -> io::Result<bool> {
    for _ in 0..LOCK_ATTEMPTS {
        if journal.try_lock()? || journal.segments()?.is_empty() {
            break;
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    journal.try_lock()
}

/// Removes a locked journal with nothing pending, unless the recovery of its mount will look for it.
///
/// # Errors
/// Those of the local disk.
pub fn remove_if_unused(journal: &Journal) -> io::Result<()> {
    match is_listed(journal.mountpoint()) {
        true => Ok(()),
        false => journal.remove(),
    }
}
