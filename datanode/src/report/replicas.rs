//! The full report: pages that cover all chunk ids, so that the leader also learns what is missing.
//!
//! Heartbeats continue during a long report. After each one the remaining pages are built anew:
//! an older page could call a replica intact that the heartbeat has just reported as bad.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_protocol::digest::report_pages;
use cairn_protocol::messages::datanode::{RangeDigest, ReplicaReportReply};
use cairn_protocol::{Failure, Method};
use tokio::time::Instant;

use super::Leader;
use crate::cluster::Identity;
use crate::replicas::Replicas;

/// The report in progress, and at most one that was requested since.
#[derive(Default)]
pub(crate) struct Reports {
    pending: VecDeque<Report>,
    has_completed: bool,
}

struct Report {
    digests: Vec<RangeDigest>,
    /// The leader has acknowledged the pages below this id.
    next_chunk: u64,
}

impl Reports {
    /// A report in progress ends first. The leader repeats its request when a report is slow, so
    /// one that started over each time might never end.
    pub(super) fn request(&mut self, digests: &[RangeDigest]) {
        self.pending.retain(|report| report.next_chunk > 0);
        self.pending.push_back(Report {
            digests: digests.to_vec(),
            next_chunk: 0,
        });
    }

    pub(super) fn cancel(&mut self) {
        self.pending.clear();
    }

    /// Whether a leader has acknowledged a whole report of this process.
    pub(super) fn has_completed(&self) -> bool {
        self.has_completed
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Sends pages for about `duration`. The next call continues, or retries the page that failed.
    pub(super) async fn send(
        &mut self,
        leader: &mut Leader,
        identity: Identity,
        boot_nonce: &[u8],
        replicas: &Replicas,
        duration: Duration,
    ) -> Result<(), Failure> {
        let Some(report) = self.pending.front_mut() else {
            return Ok(());
        };
        let mut remaining = replicas.list().await;
        remaining.retain(|it| it.chunk >= report.next_chunk);
        report
            .digests
            .retain(|it| it.first_chunk >= report.next_chunk);
        let deadline = Instant::now() + duration;
        for mut page in report_pages(&remaining, &report.digests) {
            page.datanode = identity.datanode.0;
            page.boot_nonce = boot_nonce.to_vec();
            page.first_chunk = report.next_chunk;
            let sent = leader.call::<ReplicaReportReply>(Method::ReplicaReport, &page);
            if let Err(error) = sent.await {
                // The leader has asked again, and may have given up on this report.
                if self.pending.len() > 1 {
                    self.pending.pop_front();
                }
                return Err(error.failure);
            }
            report.next_chunk = page.last_chunk.saturating_add(1);
            if page.last_chunk < u64::MAX && Instant::now() >= deadline {
                return Ok(());
            }
        }
        self.pending.pop_front();
        self.has_completed = true;
        Ok(())
    }
}
