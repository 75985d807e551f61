//! What this gateway has seen of the cluster over time: since when something is at risk, how fast it is mended, how space is used.
//! Soft state, lost with the process. It looks from time to time by itself, and as often as somebody watches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    BackgroundStatus, Error, FindingCode, Health, Mirror, Severity, SpaceBreakdown,
    datanodes_in_service, is_awaited, note_answers,
};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus, StatusReply};
use cairn_protocol::messages::datanode::VolumeSpace;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use utoipa::ToSchema;

use super::{Monitor, cluster_status};
use crate::error::GatewayError;
use crate::monitor::traffic::{TrafficHistory, TrafficSample};

/// What was seen so lately is not asked for again.
const FRESH: Duration = Duration::from_millis(900);

/// The shortest time between two polls while answers are not reused: see [`Seen::poll_time`].
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Between looks while somebody watches, in a small cluster.
const WATCHED: Duration = Duration::from_secs(2);

/// The shortest time between polls while no page is open: see [`unwatched_pause`].
const UNWATCHED_MIN: Duration = Duration::from_secs(10);

/// Space is noted so often, and kept for a day.
const SAMPLE_EVERY_MS: u64 = 60_000;
const SAMPLES_MAX: usize = 1440;

/// Balancing that pauses for longer counts as a new run.
const PROGRESS_KEPT: Duration = Duration::from_secs(300);

/// A sample of the cluster's space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct SpaceSample {
    /// Milliseconds since 1970.
    pub(crate) time_ms: u64,
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) available_bytes: u64,
}

#[derive(Clone, Copy)]
struct Since {
    ms: u64,
    /// Else it has been so for longer.
    is_seen: bool,
}

/// The most that there was to do of the work that runs: progress is measured from there.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peaks {
    /// Chunks that lacked replicas.
    pub(crate) lacking: u64,
    /// Replicas of each datanode that leaves.
    pub(crate) leaving: BTreeMap<u64, u64>,
    /// See [`spread_permille`].
    pub(crate) spread_permille: u64,
}

/// How much fuller the fullest datanode is than the emptiest.
pub(crate) fn spread_permille(status: &StatusReply) -> u64 {
    let counts = &status.counts;
    counts
        .fill_max_permille
        .saturating_sub(counts.fill_min_permille)
        .into()
}

/// What is known now.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// As last heard.
    pub(crate) status: Option<Arc<StatusReply>>,
    /// The breakdown of that status.
    pub(crate) stored: SpaceBreakdown,
    /// The background work of that status.
    pub(crate) background: Option<BackgroundStatus>,
    /// The mirrors that a leader reported last.
    pub(crate) mirrors: Arc<[Mirror]>,
    /// Why the last question was not answered.
    pub(crate) failure: Option<String>,
    /// Since when there is the trouble that is told first, or none, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// Whether the change was seen; else it has been so for longer.
    pub(crate) since_seen: bool,
    /// Time until all replicas are there, at the speed of the last minutes.
    pub(crate) mended_in: Option<Duration>,
    pub(crate) peaks: Peaks,
    /// In order of time.
    pub(crate) samples: Vec<SpaceSample>,
    /// The last hour, oldest first.
    pub(crate) traffic: Vec<TrafficSample>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Lookout {
    /// Held while asking, so that all who look share an answer.
    seen: Mutex<Seen>,
    datanodes: std::sync::atomic::AtomicUsize,
}

#[derive(Default)]
struct Seen {
    at: Option<Instant>,
    status: Option<Arc<StatusReply>>,
    stored: SpaceBreakdown,
    background: Option<BackgroundStatus>,
    mirrors: Arc<[Mirror]>,
    /// When the poll began that ended at `at`.
    asked_at: Option<Instant>,
    failure: Option<String>,
    /// When each current finding appeared.
    findings: BTreeMap<FindingCode, Since>,
    /// When the worst finding appeared, or the last one ended.
    since: Option<Since>,
    peaks: Peaks,
    /// When balancing was last seen.
    balanced_at: Option<Instant>,
    /// Of now.
    space: SpaceSample,
    samples: VecDeque<SpaceSample>,
    traffic: TrafficHistory,
}

impl Lookout {
    /// How things are now.
    pub(crate) async fn look(&self, shared: &Monitor) -> View {
        let arrived = Instant::now();
        let mut seen = self.seen.lock().await;
        if let Some(poll_time) = seen.poll_time(arrived) {
            if poll_time > arrived {
                sleep_until(poll_time).await;
            }
            let asked_at = Instant::now();
            let status = cluster_status(shared).await.map(|(report, stored)| {
                seen.stored = stored;
                seen.background = report.background;
                if !report.status.local {
                    seen.mirrors = report.mirrors.into();
                }
                let metrics = shared.cluster_metrics();
                metrics.set_mirrors(&seen.mirrors, report.status.time_ms);
                report.status
            });
            seen.asked_at = Some(asked_at);
            seen.note(status, Instant::now(), shared.now_ms());
            match (&seen.failure, &seen.status) {
                (None, Some(status)) => shared.cluster_metrics().seen(
                    status,
                    seen.background.as_ref(),
                    &seen.space,
                    seen.stored,
                ),
                _ => shared.cluster_metrics().silent(),
            }
            let count = seen
                .status
                .as_ref()
                .map_or(0, |status| status.datanodes.len());
            self.datanodes
                .store(count, std::sync::atomic::Ordering::Relaxed);
        }
        seen.view()
    }

    /// How often those who watch look.
    pub(crate) fn pace(&self) -> Duration {
        // A status of a thousand datanodes is a few hundred kilobytes.
        WATCHED * (1 + self.known_datanodes() / 100)
    }

    fn known_datanodes(&self) -> u32 {
        let count = self.datanodes.load(std::sync::atomic::Ordering::Relaxed);
        u32::try_from(count).unwrap_or(u32::MAX)
    }

    /// Looks from time to time, until `stop`.
    pub(crate) async fn keep(
        shared: Arc<Monitor>,
        stop: CancellationToken,
    ) -> Result<(), GatewayError> {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                _ = shared.lookout().look(&shared) => {}
            }
            let pause =
                unwatched_pause(shared.lookout().known_datanodes(), shared.leads().is_some());
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                () = sleep(pause) => {}
            }
        }
    }
}

/// Alerts rely on the namenodes' metrics, so those stay fresh. All datanodes together poll once a
/// second, however many they are.
fn unwatched_pause(datanodes: u32, is_namenode: bool) -> Duration {
    match is_namenode {
        true => UNWATCHED_MIN * (1 + datanodes / 500),
        false => UNWATCHED_MIN.max(Duration::from_secs(datanodes.into())),
    }
}

/// Why the last poll of the status failed.
pub(crate) struct NoStatus(pub(crate) String);

/// The cluster's status, at most a second old: who asks need not say who they are, and however many ask, the leader is asked once.
pub(crate) async fn recent_status(shared: &Monitor) -> Result<Arc<StatusReply>, NoStatus> {
    current_status(shared.lookout().look(shared).await)
}

/// The view's status, unless the last poll failed.
pub(crate) fn current_status(view: View) -> Result<Arc<StatusReply>, NoStatus> {
    match (view.status, view.failure) {
        (Some(status), None) => Ok(status),
        (_, failure) => {
            let code = ErrorCode::Unavailable;
            let text = failure.unwrap_or_else(|| code.text().to_owned());
            Err(NoStatus(text))
        }
    }
}

impl Seen {
    /// When to poll for a request that arrived at `arrived`; `None` if the last answer serves it.
    ///
    /// An answer that lacks datanodes serves only the requests that arrived before its poll began.
    /// The datanodes may have registered since, and the caller may know that from `dfs up`.
    fn poll_time(&self, arrived: Instant) -> Option<Instant> {
        let Some(at) = self.at.filter(|at| arrived < *at + FRESH) else {
            return Some(arrived);
        };
        let answer = self.status.as_deref().filter(|_| self.failure.is_none());
        let is_older = self.asked_at.is_none_or(|asked_at| asked_at < arrived);
        (is_older && answer.is_some_and(lacks_datanodes)).then_some(at + POLL_INTERVAL_MIN)
    }

    fn note(&mut self, status: Result<StatusReply, Error>, now: Instant, now_ms: u64) {
        let since = Since {
            ms: now_ms,
            is_seen: self.at.is_some(),
        };
        self.at = Some(now);
        let of_leader = status.as_ref().ok().filter(|status| !status.local);
        self.traffic.record(of_leader, now_ms);
        let health = match status {
            Ok(status) => {
                let health = Health::of(&status, self.background.as_ref());
                self.failure = None;
                self.sample(&status, now_ms);
                self.progress(&status, now);
                self.status = Some(Arc::new(status));
                health
            }
            Err(error) => {
                self.failure = Some(error.to_string());
                if let Some(status) = &mut self.status {
                    note_answers(Arc::make_mut(status), &BTreeMap::new());
                }
                Health::without_answer("")
            }
        };
        let was_healthy = self.findings.is_empty();
        let serious = health.findings.iter();
        let serious = serious.filter(|it| it.severity > Severity::Notice);
        let codes: BTreeSet<FindingCode> = serious.map(|it| it.code).collect();
        let keeps_others = codes.iter().any(|it| it.hides_others());
        self.findings
            .retain(|code, _| codes.contains(code) || (keeps_others && !code.hides_others()));
        for &code in &codes {
            self.findings.entry(code).or_insert(since);
        }
        self.since = Some(match codes.first() {
            Some(worst) => self.findings[worst],
            None => self.since.filter(|_| was_healthy).unwrap_or(since),
        });
    }

    fn sample(&mut self, status: &StatusReply, time_ms: u64) {
        let of = |which: fn(&DatanodeStatus) -> bool| {
            let datanodes = status.datanodes.iter().filter(|one| which(one));
            VolumeSpace::of(datanodes.flat_map(|one| {
                let host = one.address.host.as_str();
                one.volumes.iter().map(move |volume| (host, volume))
            }))
        };
        let all = of(|_| true);
        let sample = SpaceSample {
            time_ms,
            capacity_bytes: all.capacity_bytes,
            used_bytes: all.used_bytes,
            // Nobody can write to one that is dead.
            available_bytes: of(|one| one.alive).available_bytes,
        };
        self.space = sample;
        // A leader that has just been elected has not heard yet how large disks are.
        if sample.capacity_bytes == 0 {
            return;
        }
        // The last one is that of now; those before it are a minute apart.
        let settled = self.samples.iter().rev().nth(1);
        let replaces = settled.is_some_and(|settled| {
            self.samples.len() > 1 && time_ms.saturating_sub(settled.time_ms) < SAMPLE_EVERY_MS
        });
        if replaces {
            self.samples.pop_back();
        }
        self.samples.push_back(sample);
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
    }

    fn progress(&mut self, status: &StatusReply, now: Instant) {
        let lacking = status.counts.chunks_under_replicated;
        self.peaks.lacking = match lacking {
            0 => 0,
            _ => self.peaks.lacking.max(lacking),
        };
        if status.counts.moves_running > 0 {
            let before = self.balanced_at.replace(now);
            let goes_on = before.is_some_and(|at| now - at <= PROGRESS_KEPT);
            let known = if goes_on {
                self.peaks.spread_permille
            } else {
                0
            };
            self.peaks.spread_permille = known.max(spread_permille(status));
        }
        let mut leaving = BTreeMap::new();
        for datanode in &status.datanodes {
            if datanode.state == DatanodeAdminState::Decommissioning as i32 {
                let id = datanode.address.datanode;
                let known = self.peaks.leaving.get(&id).copied().unwrap_or(0);
                leaving.insert(id, known.max(datanode.replica_count));
            }
        }
        self.peaks.leaving = leaving;
    }

    fn mended_in(&self) -> Option<Duration> {
        let mut jobs = self.background.iter().flat_map(|it| &it.jobs);
        let repair = jobs.find(|job| job.kind == "repair")?;
        repair.seconds_left().map(Duration::from_secs)
    }

    fn view(&self) -> View {
        let since = self.since;
        View {
            status: self.status.clone(),
            stored: self.stored,
            background: self.background.clone(),
            mirrors: self.mirrors.clone(),
            failure: self.failure.clone(),
            since_ms: since.map_or(0, |since| since.ms),
            since_seen: since.is_some_and(|since| since.is_seen),
            mended_in: self.mended_in(),
            peaks: self.peaks.clone(),
            samples: self.samples.iter().copied().collect(),
            traffic: self.traffic.samples(),
        }
    }
}

/// Whether the leader knows too few live datanodes, as it does while a cluster starts.
fn lacks_datanodes(status: &StatusReply) -> bool {
    let too_few = datanodes_in_service(status) < status.replication.max(1) as usize;
    !status.local && (too_few || status.datanodes.iter().any(is_awaited))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_client::{Error, Subject};
    use cairn_protocol::messages::admin::{DatanodeStatus, StatusReply};
    use cairn_protocol::messages::datanode::VolumeReport;
    use cairn_protocol::{ErrorCode, Failure};
    use tokio::time::Instant;

    use super::{FRESH, POLL_INTERVAL_MIN, SAMPLES_MAX, Seen};

    fn status(lacking: u64) -> StatusReply {
        let mut status = StatusReply::default();
        status.counts.chunks = 100;
        status.counts.chunks_under_replicated = lacking;
        let volume = VolumeReport {
            capacity_bytes: 1000,
            ..VolumeReport::default()
        };
        status.datanodes.push(DatanodeStatus {
            alive: true,
            volumes: vec![volume],
            ..DatanodeStatus::default()
        });
        status
    }

    #[test]
    fn it_remembers_when_a_repair_began_and_how_large_it_was() {
        let mut seen = Seen::default();
        let start = Instant::now();
        seen.note(Ok(status(0)), start, 1_000);
        assert!(!seen.view().since_seen, "nobody saw the beginning");
        seen.note(Ok(status(40)), start + Duration::from_secs(10), 11_000);
        seen.note(Ok(status(30)), start + Duration::from_secs(20), 21_000);
        let view = seen.view();
        assert_eq!((view.since_ms, view.since_seen), (11_000, true));
        assert_eq!(view.peaks.lacking, 40);
        seen.note(Ok(status(0)), start + Duration::from_secs(30), 31_000);
        assert_eq!(seen.view().since_ms, 31_000);
        assert_eq!(seen.view().peaks.lacking, 0);
    }

    #[test]
    fn an_answer_from_before_the_datanodes_registered_is_not_reused() {
        let start = Instant::now();
        let later = start + Duration::from_millis(1);
        let mut seen = Seen {
            asked_at: Some(start),
            ..Seen::default()
        };
        assert_eq!(seen.poll_time(start), Some(start));
        seen.note(Ok(StatusReply::default()), start, 1_000);
        assert_eq!(seen.poll_time(later), Some(start + POLL_INTERVAL_MIN));
        assert_eq!(seen.poll_time(start), None, "waiting requests share a poll");
        seen.note(Ok(status(0)), start, 1_000);
        assert_eq!(seen.poll_time(later), None);
        assert_eq!(seen.poll_time(start + FRESH), Some(start + FRESH));
    }

    #[test]
    fn each_trouble_has_its_own_time() {
        let mut seen = Seen::default();
        let mut time_ms = 0;
        let mut since = |status: StatusReply| {
            time_ms += 1_000;
            seen.note(Ok(status), Instant::now(), time_ms);
            seen.view().since_ms
        };
        let full = |lacking| {
            let mut status = status(lacking);
            status.datanodes[0].full = true;
            status
        };
        let mut new_leader = status(0);
        new_leader.datanodes[0].alive = false;
        new_leader.datanodes[0].heartbeat_age_ms = u64::MAX;
        let told = [
            status(0),
            status(3),
            new_leader,
            status(2),
            full(1),
            full(0),
            status(0),
        ];
        let times = [1_000, 2_000, 3_000, 2_000, 2_000, 5_000, 7_000];
        assert_eq!(told.map(&mut since), times);
    }

    #[test]
    fn a_cluster_that_does_not_answer_is_in_danger_and_not_forgotten() {
        let mut seen = Seen::default();
        let start = Instant::now();
        seen.note(Ok(status(0)), start, 1_000);
        let silent = Error::Refused {
            subject: Subject::Cluster,
            failure: Failure::from(ErrorCode::Unavailable),
        };
        seen.note(Err(silent), start + Duration::from_secs(1), 2_000);
        let view = seen.view();
        assert!(view.failure.is_some() && view.status.is_some());
        assert_eq!((view.since_ms, view.since_seen), (2_000, true));
        seen.note(Ok(status(0)), start + Duration::from_secs(2), 3_000);
        assert_eq!(seen.view().failure, None);
    }

    #[test]
    fn space_is_noted_each_minute_for_a_day() {
        let mut seen = Seen::default();
        for second in 0..(SAMPLES_MAX as u64 + 60) * 60 {
            if second % 7 == 0 {
                seen.sample(&status(0), second * 1000);
            }
        }
        let samples = seen.view().samples;
        assert_eq!(samples.len(), SAMPLES_MAX);
        let apart: Vec<u64> = samples
            .windows(2)
            .map(|pair| pair[1].time_ms - pair[0].time_ms)
            .collect();
        let (_, settled) = apart.split_last().unwrap();
        let minute = 50_000..=70_000;
        assert!(settled.iter().all(|apart| minute.contains(apart)));
    }
}
