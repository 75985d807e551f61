//! Predicts whether the cluster will accept what the mount acknowledges before it is committed.
//!
//! `mv` deletes its source once `close` has succeeded. When the cluster is nearly full, the mount
//! therefore commits before it replies, so that the program gets the error.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::messages::query::FilesystemSpace;
use tokio::time::Instant;

/// An older report is refreshed before it is used.
pub(crate) const REPORT_TTL: Duration = Duration::from_secs(2);

/// Space left for other clients' writes since the report: 1 % of the capacity, up to this.
pub(crate) const MARGIN_MAX: u64 = 4 << 30;

/// The cluster's last report of its free space, and what this mount has written since.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace {
    /// All bytes ever written through the mount.
    written: AtomicU64,
    estimate: Mutex<Estimate>,
}

#[derive(Debug, Default)]
pub(crate) struct Estimate {
    report: Option<FilesystemSpace>,
    requested_at: Option<Instant>,
    /// When the cluster last refused this mount's data for lack of space.
    refused_at: Option<Instant>,
    /// The count of written bytes when the report arrived.
    written_at_report: u64,
    /// The count at the previous report. A report lags behind the writes, so only these bytes are
    /// assumed to be included in it.
    written_and_reported: u64,
}

impl FreeSpace {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Estimate> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn count_written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns whether the caller is to request a new report.
    pub(crate) fn begin_refresh(&self) -> bool {
        let mut estimate = self.lock();
        let is_due = estimate
            .requested_at
            .is_none_or(|at| at.elapsed() >= REPORT_TTL);
        if is_due {
            estimate.requested_at = Some(Instant::now());
        }
        is_due
    }

    pub(crate) fn set_report(&self, report: FilesystemSpace) {
        let mut estimate = self.lock();
        estimate.report = Some(report);
        estimate.written_and_reported = estimate.written_at_report;
        estimate.written_at_report = self.written.load(Ordering::Relaxed);
    }

    pub(crate) fn has_quotas(&self) -> bool {
        self.lock().report.as_ref().is_some_and(|it| it.has_quotas)
    }

    pub(crate) fn note_refusal(&self) {
        self.lock().refused_at = Some(Instant::now());
    }

    /// Whether the last report leaves no space for data with this replication, or may not yet show
    /// the cause of a refusal.
    pub(crate) fn is_exhausted(&self, replication: u32) -> bool {
        let (estimate, index) = (self.lock(), replication.saturating_sub(1) as usize);
        let (report, refused_at) = (estimate.report.as_ref(), estimate.refused_at);
        refused_at.is_some_and(|it| it.elapsed() < 2 * REPORT_TTL)
            || report.is_some_and(|it| it.writable_bytes.get(index) == Some(&0))
    }

    /// Whether the last report leaves less than the smallest grant of a chunk.
    pub(crate) fn is_nearly_full(&self, replication: u32) -> bool {
        const GRANT_BYTES_MIN: u64 = 4 << 20;
        let (estimate, index) = (self.lock(), replication.saturating_sub(1) as usize);
        let writable = estimate
            .report
            .as_ref()
            .and_then(|it| it.writable_bytes.get(index));
        writable.is_some_and(|bytes| *bytes < GRANT_BYTES_MIN)
    }

    pub(crate) fn accepts_names(&self) -> bool {
        !self
            .lock()
            .report
            .as_ref()
            .is_some_and(|it| it.namenodes_full)
    }

    /// Whether a file's data is likely to fit. `dirty` is what the file still has to commit, which
    /// may have been written long ago.
    pub(crate) fn accepts_data(&self, replication: u32, dirty: u64) -> bool {
        let estimate = self.lock();
        let Some(report) = estimate.report.as_ref().filter(|it| !it.namenodes_full) else {
            return false;
        };
        let replication = replication.max(1);
        let writable = match report.writable_bytes.get(replication as usize - 1) {
            Some(&writable) => writable,
            None => report.available_bytes / u64::from(replication),
        };
        let unreported = self.written.load(Ordering::Relaxed) - estimate.written_and_reported;
        // Times the replication, because datanodes on one machine may share a disk.
        let needed = unreported.max(dirty).saturating_mul(replication.into());
        let margin = (report.capacity_bytes / 100).min(MARGIN_MAX);
        needed.saturating_add(margin) < writable
    }
}

#[cfg(test)]
mod tests {
    use super::{FilesystemSpace, FreeSpace};

    fn report(writable_bytes: &[u64]) -> FilesystemSpace {
        FilesystemSpace {
            capacity_bytes: 10_000,
            available_bytes: 3000,
            writable_bytes: writable_bytes.to_vec(),
            ..FilesystemSpace::default()
        }
    }

    #[test]
    fn data_must_fit_at_its_own_replication() {
        let space = FreeSpace::default();
        assert!(!space.accepts_data(1, 1), "no report yet");
        space.set_report(report(&[2000, 1000, 0]));
        assert!(space.accepts_data(1, 1899) && !space.accepts_data(1, 1900));
        assert!(space.accepts_data(2, 449) && !space.accepts_data(2, 450));
        assert!(!space.accepts_data(3, 1));
        // From an older namenode.
        space.set_report(report(&[]));
        assert!(space.accepts_data(3, 299) && !space.accepts_data(3, 300));
    }

    #[test]
    fn writes_count_until_the_second_report_after_them() {
        let space = FreeSpace::default();
        space.set_report(report(&[2000]));
        space.count_written(1900);
        assert!(!space.accepts_data(1, 1));
        space.set_report(report(&[2000]));
        assert!(!space.accepts_data(1, 1));
        space.set_report(report(&[2000]));
        assert!(space.accepts_data(1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_counts_until_the_reports_can_show_it() {
        let space = FreeSpace::default();
        space.note_refusal();
        space.set_report(report(&[2000]));
        assert!(space.is_exhausted(1));
        tokio::time::advance(2 * super::REPORT_TTL).await;
        assert!(!space.is_exhausted(1));
    }

    #[test]
    fn full_namenodes_accept_nothing() {
        let space = FreeSpace::default();
        space.set_report(FilesystemSpace {
            namenodes_full: true,
            ..report(&[2000])
        });
        assert!(!space.accepts_names() && !space.accepts_data(1, 1));
    }
}
