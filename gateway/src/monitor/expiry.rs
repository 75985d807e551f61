//! Counts the expiry rules that need attention, for the metrics and the console. The same poll
//! exports the times of the backup jobs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cairn_client::Error;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use utoipa::ToSchema;

use super::Monitor;
use crate::error::GatewayError;

const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A pause is this many times as long as the poll before it, which reads every rule on the leader.
const PAUSE_FACTOR: u32 = 50;

/// How many directories have expiry rules. `dfs expire ls` names them.
#[derive(Clone, Copy, Debug, Default, Serialize, ToSchema)]
pub(crate) struct ExpiryCounts {
    pub(crate) all: u32,
    /// Their rules do not apply.
    pub(crate) suspended: u32,
    /// Their rules apply, but have had no complete run for two days.
    pub(crate) overdue: u32,
}

#[derive(Default)]
pub(crate) struct ExpiryWatch {
    /// From the last poll that succeeded. The lock is held for a copy.
    counts: Mutex<Option<ExpiryCounts>>,
    /// A console has asked since the last poll.
    is_watched: AtomicBool,
}

impl ExpiryWatch {
    pub(super) fn counts(&self) -> Option<ExpiryCounts> {
        self.is_watched.store(true, Ordering::Relaxed);
        *self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Polls until `stop`. A datanode polls only while a console is open on it.
    pub(crate) async fn run(
        monitor: Arc<Monitor>,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        let polling = async {
            let (watch, mut pause) = (&monitor.expiry, PAUSE_MIN);
            loop {
                sleep(pause).await;
                let is_watched = watch.is_watched.swap(false, Ordering::Relaxed);
                let (is_namenode, start) = (monitor.leads().is_some(), Instant::now());
                if (is_watched || is_namenode)
                    && let Ok(counts) = poll(&monitor).await
                {
                    if is_namenode {
                        monitor.cluster_metrics().set_expiry(counts);
                    }
                    *watch.counts.lock().unwrap_or_else(PoisonError::into_inner) = Some(counts);
                    pause = (start.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
                }
            }
        };
        stop.run_until_cancelled(polling).await;
        Ok(())
    }
}

async fn poll(monitor: &Monitor) -> Result<ExpiryCounts, Error> {
    let (fs, mut counts) = (monitor.fs().await?, ExpiryCounts::default());
    for status in fs.internal().list_expiry(0..=u64::MAX).await? {
        let is_suspended = !status.suspension.is_empty();
        counts.all += 1;
        counts.suspended += u32::from(is_suspended);
        counts.overdue += u32::from(status.is_overdue && !is_suspended);
    }
    if monitor.leads().is_some() {
        monitor
            .cluster_metrics()
            .set_backup_jobs(&fs.internal().backup_jobs().await?);
    }
    Ok(counts)
}
