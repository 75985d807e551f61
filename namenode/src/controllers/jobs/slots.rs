//! The limits of each datanode: concurrent jobs, bandwidth, and space that jobs will use.
//!
//! There is no limit for the cluster, so background rates grow with the number of datanodes.
//! A job is charged when it starts and runs at full speed: the bandwidth holds on average.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::background::BackgroundSettings;
use tokio::time::Instant;

/// A job may start while the debt is below the bandwidth of this part of a second.
const BURST_DIVISOR: u64 = 4;
/// By then a heartbeat has reported the space that a finished job used.
const SPACE_REPORT_DELAY: Duration = Duration::from_secs(2);

/// One direction of a datanode's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    From(DatanodeId),
    To(DatanodeId),
}

/// How much of a link a job may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// A free slot, whatever the bandwidth: data is at risk.
    Urgent,
    Normal,
    /// Only an idle link, because more important work is waiting.
    Yielding,
}

/// The bytes that a job expects to move over each link.
pub(super) type Reservation = BTreeMap<Link, u64>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    jobs: u32,
    /// Charged bytes that the bandwidth has not paid for yet.
    debt: u64,
    /// The bytes of jobs that are running or have just finished.
    recent_bytes: u64,
}

/// The usage of all links that are not idle.
#[derive(Debug, Default)]
pub(super) struct Slots {
    settings: BackgroundSettings,
    links: BTreeMap<Link, Usage>,
    advanced: Option<Instant>,
    finished: VecDeque<(Instant, Reservation)>,
}

impl Slots {
    /// Pays debts for the time since the last call. New settings apply at once.
    pub fn advance(&mut self, settings: BackgroundSettings, now: Instant) {
        self.settings = settings;
        while let Some((_, reservation)) = self.finished.pop_front_if(|it| it.0 <= now) {
            for (link, bytes) in reservation {
                self.links.entry(link).or_default().recent_bytes -= bytes;
            }
        }
        let elapsed = now - self.advanced.replace(now).unwrap_or(now);
        let paid = (elapsed.as_secs_f64() * settings.bandwidth() as f64) as u64;
        self.links.retain(|_, usage| {
            usage.debt = usage.debt.saturating_sub(paid);
            *usage != Usage::default()
        });
    }

    fn usage(&self, link: Link) -> Usage {
        self.links.get(&link).copied().unwrap_or_default()
    }

    pub fn is_busy(&self, link: Link, admission: Admission) -> bool {
        let Usage { jobs, debt, .. } = self.usage(link);
        let is_full = jobs >= self.settings.copies_per_datanode();
        match admission {
            Admission::Urgent => is_full,
            Admission::Normal => is_full || debt > self.settings.bandwidth() / BURST_DIVISOR,
            Admission::Yielding => jobs > 0 || debt > 0,
        }
    }

    pub fn jobs(&self, link: Link) -> u32 {
        self.usage(link).jobs
    }

    /// The bytes that jobs write to a datanode, and that its heartbeats may not show yet.
    pub fn incoming_bytes(&self, datanode: DatanodeId) -> u64 {
        self.usage(Link::To(datanode)).recent_bytes
    }

    pub fn reserve(&mut self, reservation: &Reservation, admission: Admission) {
        for (link, bytes) in reservation {
            let usage = self.links.entry(*link).or_default();
            usage.jobs += 1;
            usage.recent_bytes += bytes;
            // Urgent jobs make others wait, but do not pile up debt that outlasts them.
            usage.debt = match admission {
                Admission::Urgent => usage.debt.max(*bytes),
                Admission::Normal | Admission::Yielding => usage.debt + bytes,
            };
        }
    }

    /// Ends a job that wrote `written_bytes` to its targets, and refunds the rest of its charge.
    /// The bytes that it moved count `weight` times against the bandwidth.
    pub fn release(
        &mut self,
        reservation: Reservation,
        written_bytes: u64,
        weight: u64,
        now: Instant,
    ) {
        let targets = reservation.iter().filter(|it| matches!(it.0, Link::To(_)));
        let expected = targets.map(|it| it.1).sum::<u64>().max(1);
        let unused = expected.saturating_sub(written_bytes) as f64 / expected as f64;
        for (link, bytes) in &reservation {
            let usage = self.links.entry(*link).or_default();
            usage.jobs -= 1;
            let refund = (*bytes as f64 * unused) as u64;
            usage.debt =
                (usage.debt + bytes.saturating_sub(refund) * (weight - 1)).saturating_sub(refund);
        }
        self.finished
            .push_back((now + SPACE_REPORT_DELAY, reservation));
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Admission, BackgroundSettings, DatanodeId, Duration, Instant, Link, Reservation, Slots,
    };

    const LINK: Link = Link::To(DatanodeId(1));

    #[test]
    fn a_link_carries_the_bandwidth_in_force_except_for_urgent_jobs() {
        let (mut slots, mut now) = (Slots::default(), Instant::now());
        let mut settings = BackgroundSettings::default();
        for (bandwidth, admission, weight, expected) in [
            (1000, Admission::Normal, 1, 100),
            (4000, Admission::Normal, 1, 400),
            (4000, Admission::Normal, 4, 100),
            (1000, Admission::Urgent, 1, 1000),
            (1000, Admission::Normal, 1, 100),
        ] {
            settings.bandwidth = Some(bandwidth);
            let mut jobs = 0_u32;
            for _ in 0..1000 {
                now += Duration::from_millis(100);
                slots.advance(settings, now);
                if !slots.is_busy(LINK, admission) {
                    let reservation = Reservation::from([(LINK, 1000)]);
                    slots.reserve(&reservation, admission);
                    slots.release(reservation, 1000, weight, now);
                    jobs += 1;
                }
            }
            assert!(jobs.abs_diff(expected) <= 2, "{jobs} for {expected}");
        }
        slots.advance(settings, now + Duration::from_secs(9));
        assert!(slots.links.is_empty());
    }

    #[test]
    fn yielding_work_leaves_all_slots_but_one() {
        let mut slots = Slots::default();
        for (admission, count) in [
            (Admission::Yielding, 1),
            (Admission::Normal, 4),
            (Admission::Urgent, 4),
        ] {
            while !slots.is_busy(LINK, admission) {
                slots.reserve(&Reservation::from([(LINK, 1)]), admission);
            }
            assert_eq!(slots.jobs(LINK), count);
        }
    }
}
