//! Decides from probes whether one member of a pipeline is much slower than all others. No I/O.
//!
//! Members are only compared with each other, so uniformly slow disks or links yield no outlier.

use std::time::Duration;

use tokio::time::Instant;

/// An outlier takes this many times as long as every other member.
const FACTOR: u32 = 4;
/// A quicker reply is never late.
const LATE_MIN: Duration = Duration::from_millis(10);
/// By how many the rounds in which a member stands out must outnumber the others.
const STRIKES: u32 = 3;

/// The result of one probe.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) latency: Duration,
    /// The probe timed out.
    pub(super) is_silent: bool,
    /// The stream's disk time so far.
    pub(super) disk: Option<Duration>,
    /// The datanode is on the writer's host.
    pub(super) is_local: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outlier {
    /// The position in the pipeline.
    pub(super) index: usize,
    pub(super) is_silent: bool,
}

#[derive(Default)]
pub(super) struct Detector {
    previous: Option<(Instant, Vec<Sample>)>,
    strikes: Vec<u32>,
}

impl Detector {
    /// Takes a round of probes, one for each member.
    pub(super) fn observe(&mut self, now: Instant, samples: Vec<Sample>) -> Option<Outlier> {
        let late = stands_out(
            &Vec::from_iter(samples.iter().map(|it| it.latency)),
            LATE_MIN,
        );
        if let Some(index) = late.filter(|&index| samples[index].is_silent) {
            return Some(Outlier {
                index,
                is_silent: true,
            });
        }
        // The only remote member cannot be told from a slow network.
        let remote_count = samples.iter().filter(|it| !it.is_local).count();
        let late = late.filter(|&index| samples[index].is_local || remote_count > 1);
        let slow = self.slow_disk(now, &samples).or(late);
        self.strikes.resize(samples.len(), 0);
        for (index, strikes) in self.strikes.iter_mut().enumerate() {
            *strikes = strikes.saturating_add_signed(if slow == Some(index) { 1 } else { -1 });
        }
        self.previous = Some((now, samples));
        let index = slow.filter(|&index| self.strikes[index] >= STRIKES)?;
        Some(Outlier {
            index,
            is_silent: false,
        })
    }

    fn slow_disk(&self, now: Instant, samples: &[Sample]) -> Option<usize> {
        let (then, previous) = self.previous.as_ref()?;
        let busy = samples
            .iter()
            .zip(previous)
            .map(|(new, old)| Some(new.disk?.saturating_sub(old.disk?)));
        stands_out(&busy.collect::<Option<Vec<_>>>()?, (now - *then) / 2)
    }
}

fn stands_out(times: &[Duration], least: Duration) -> Option<usize> {
    let (index, &longest) = times.iter().enumerate().max_by_key(|it| it.1)?;
    let others = times.iter().enumerate().filter(|it| it.0 != index);
    let second = others.map(|it| *it.1).max()?;
    (longest >= least.max(second.saturating_mul(FACTOR))).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten rounds, 100 ms apart. Each member is its latency and its disk time per round, in ms.
    /// The first member is local.
    fn detect(members: &[(u64, u64)]) -> Option<(usize, bool)> {
        let (mut detector, start, ms) =
            (Detector::default(), Instant::now(), Duration::from_millis);
        let outlier = (0..10).find_map(|round| {
            let samples = members
                .iter()
                .enumerate()
                .map(|(index, &(latency, disk))| Sample {
                    latency: ms(latency),
                    is_silent: latency >= 500,
                    disk: Some(ms(disk * round)),
                    is_local: index == 0,
                });
            detector.observe(start + ms(100 * round), samples.collect())
        });
        outlier.map(|it| (it.index, it.is_silent))
    }

    #[test]
    fn a_frozen_process_a_slow_one_and_a_slow_disk_stand_out() {
        assert_eq!(detect(&[(1, 5), (500, 0), (1, 0)]), Some((1, true)));
        assert_eq!(detect(&[(40, 5), (1, 5), (2, 5)]), Some((0, false)));
        assert_eq!(detect(&[(1, 10), (1, 9), (1, 100)]), Some((2, false)));
    }

    #[test]
    fn uniformly_slow_disks_and_links_do_not() {
        assert_eq!(detect(&[(1, 100), (1, 80), (1, 60)]), None);
        assert_eq!(detect(&[(1, 1), (200, 1), (150, 1)]), None);
        assert_eq!(detect(&[(1, 1), (500, 1), (500, 1)]), None);
        assert_eq!(detect(&[(1, 1), (80, 1)]), None);
        assert_eq!(detect(&[(500, 100)]), None);
    }

    #[test]
    fn a_slower_disk_that_is_mostly_idle_does_not() {
        assert_eq!(detect(&[(1, 2), (1, 30), (1, 2)]), None);
    }
}
