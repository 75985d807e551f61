//! Finds the datanodes that send heartbeats but cannot exchange data (ADR 56).
//!
//! A complaint only makes a datanode a suspect. Other datanodes, the witnesses, then probe it and
//! each other, so neither a sick client nor a sick witness gets a healthy datanode excluded.
//! An idle cluster has no complaints, so a patrol also suspects every datanode in turn.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::datanode::InstructRequest;
use cairn_protocol::messages::reachability::{UnreachableDatanode, is_network_failure};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use rand::seq::{IteratorRandom, SliceRandom};
use tokio::time::{Instant, sleep};

use super::Datanodes;
use super::datanode::Datanode;
use super::probes::{Finding, Probes, choose_witnesses};
use crate::controllers::term::lock;
use crate::store::StoreError;

/// The witnesses and the timeout of the first round, which clears most suspects.
const FIRST_ROUND: (usize, Duration) = (2, Duration::from_secs(2));
const SECOND_ROUND: (usize, Duration) = (4, Duration::from_secs(4));

/// The time for a datanode to report its probes.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two checks of one datanode.
const PAUSE: Duration = Duration::from_secs(3);

/// The pause between two steps of the patrol.
const PATROL_PAUSE: Duration = Duration::from_secs(5);
/// The patrol visits every datanode within this many steps.
const PATROL_STEPS: usize = 60;

const CHECKS_MAX: usize = 32;
const NAMED_MAX: usize = 100;

#[derive(Debug)]
struct Suspect {
    /// A complaint has arrived since its last check began.
    is_accused: bool,
    /// `None` during a check.
    next_check: Option<Instant>,
    finding: Option<Finding>,
}

/// The datanodes with a recent complaint or a failed check.
#[derive(Debug, Default)]
pub(super) struct Suspects(BTreeMap<DatanodeId, Suspect>);

impl Suspects {
    fn take_due(&mut self, now: Instant, limit: usize) -> Vec<DatanodeId> {
        let is_due = |it: &Suspect| it.next_check.is_some_and(|at| at <= now);
        self.0
            .retain(|_, it| !is_due(it) || it.is_accused || it.finding.is_some());
        let mut due = Vec::from_iter(self.0.iter_mut().filter(|it| is_due(it.1)));
        due.sort_by_key(|it| it.1.next_check);
        Vec::from_iter(due.into_iter().take(limit).map(|(id, suspect)| {
            (suspect.is_accused, suspect.next_check) = (false, None);
            *id
        }))
    }

    fn findings(&self) -> BTreeMap<DatanodeId, Finding> {
        let all = self.0.iter();
        all.filter_map(|(id, it)| Some((*id, it.finding?)))
            .collect()
    }
}

impl Datanodes {
    /// Has a datanode checked soon.
    pub fn suspect(&self, id: DatanodeId) {
        if self.with(|registry| registry.get(id).is_some_and(Datanode::is_alive)) {
            let new = Suspect {
                is_accused: true,
                next_check: Some(Instant::now()),
                finding: None,
            };
            lock(&self.suspects).0.entry(id).or_insert(new).is_accused = true;
        }
    }

    /// The datanodes whose last check failed, whoever is at fault.
    pub fn failing_probes(&self) -> BTreeSet<DatanodeId> {
        lock(&self.suspects).findings().into_keys().collect()
    }

    /// Some of the datanodes that fail probes.
    pub fn unreachable(&self) -> Vec<UnreachableDatanode> {
        let findings = lock(&self.suspects).findings();
        self.with(|registry| {
            let describe = |(id, finding): (DatanodeId, Finding)| {
                let (datanode, mut status) = (registry.get(id)?, UnreachableDatanode::default());
                (status.datanode, status.address) = (id.0, datanode.record.address.clone());
                status.reason = finding.reason().to_owned();
                status.is_excluded = datanode.unreachable_since.is_some();
                Some(status)
            };
            let all = findings.into_iter().filter_map(describe);
            all.take(NAMED_MAX).collect()
        })
    }

    /// The address of a datanode in whose check no datanode has answered the leader.
    pub fn unanswered_address(&self) -> Option<String> {
        let findings = lock(&self.suspects).findings();
        let unanswered = findings.into_iter().filter(|it| it.1 == Finding::NoReply);
        // Any one of them may be closed to the other namenodes too.
        let (id, _) = unanswered.choose(&mut *self.term.rng())?;
        self.with(|registry| Some(registry.get(id)?.record.address.clone()))
    }
}

/// Suspects the next few datanodes at each step. While probes fail and no datanode is clearly at
/// fault, the fault may be a general one, so it takes as many as can be checked at once.
pub(crate) async fn patrol(datanodes: &Datanodes) -> Result<!, StoreError> {
    let mut last = DatanodeId(0);
    loop {
        sleep(PATROL_PAUSE).await;
        let findings = lock(&datanodes.suspects).findings();
        let mut ids = datanodes.with(|registry| {
            let heard = registry.iter().filter(|it| it.heard_process().is_some());
            Vec::from_iter(heard.map(Datanode::id))
        });
        let count = match findings.values().all(|it| it.is_conclusive()) {
            true => ids.len().div_ceil(PATROL_STEPS),
            false => CHECKS_MAX,
        };
        let visited = ids.partition_point(|id| *id <= last);
        ids.rotate_left(visited);
        for id in ids.into_iter().take(count) {
            datanodes.suspect(id);
            last = id;
        }
    }
}

/// Checks the suspects, and excludes those that are at fault.
pub(crate) async fn run(datanodes: &Datanodes) -> Result<!, StoreError> {
    let mut checks = FuturesUnordered::new();
    loop {
        let due = lock(&datanodes.suspects).take_due(Instant::now(), CHECKS_MAX - checks.len());
        let start = |id| async move { (id, check(datanodes, id).await) };
        checks.extend(due.into_iter().map(start));
        let (id, finding) = tokio::select! {
            biased;
            Some(ended) = checks.next() => ended,
            () = sleep(datanodes.term.options.interval) => continue,
        };
        let mut suspects = lock(&datanodes.suspects);
        let suspect = suspects.0.get_mut(&id).expect("it stays during its check");
        suspect.next_check = Some(Instant::now() + PAUSE);
        if std::mem::replace(&mut suspect.finding, finding).is_some() || finding.is_some() {
            let mut findings = suspects.findings();
            drop(suspects);
            findings.retain(|_, it| it.is_conclusive());
            let failed = BTreeSet::from_iter(findings.into_keys());
            datanodes.with(|registry| registry.set_unreachable(&failed, Instant::now()));
        }
    }
}

/// Finds nothing in a datanode that stops sending heartbeats: its timeout deals with that.
async fn check(datanodes: &Datanodes, suspect: DatanodeId) -> Option<Finding> {
    let process = datanodes.with(|it| Some(it.get(suspect)?.heard_process()?.to_vec()))?;
    let known = lock(&datanodes.suspects).findings();
    let first = round(datanodes, suspect, &known, FIRST_ROUND).await;
    if first.clear_the_suspect() {
        return None;
    }
    if first.finding().is_some_and(Finding::is_conclusive) && known.contains_key(&suspect) {
        return first.finding();
    }
    next_heartbeat(datanodes, suspect, &process).await?;
    let finding = round(datanodes, suspect, &known, SECOND_ROUND)
        .await
        .finding()?;
    next_heartbeat(datanodes, suspect, &process).await?;
    Some(finding)
}

/// Returns `None` if the process is late instead, or was replaced.
async fn next_heartbeat(datanodes: &Datanodes, id: DatanodeId, process: &[u8]) -> Option<()> {
    let began = Instant::now();
    loop {
        let heard = datanodes.with(|registry| {
            let datanode = registry.get(id)?;
            (datanode.heard_process()? == process).then_some(datanode.heard)
        })?;
        if heard > began {
            return Some(());
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Has the suspect and some witnesses probe each other.
async fn round(
    datanodes: &Datanodes,
    suspect: DatanodeId,
    known: &BTreeMap<DatanodeId, Finding>,
    (witnesses, timeout): (usize, Duration),
) -> Probes {
    let members: Vec<(DatanodeId, String)> = datanodes.with(|registry| {
        let Some(suspect) = registry.get(suspect) else {
            return Vec::new();
        };
        let heard = registry
            .iter()
            .filter(|it| it.id != suspect.id && it.heard_process().is_some());
        let mut others = Vec::from_iter(heard);
        others.retain(|it| !known.get(&it.id).is_some_and(|it| it.is_conclusive()));
        others.shuffle(&mut *datanodes.term.rng());
        let others = choose_witnesses(suspect, others, witnesses, |it| {
            (&it.place.rack, &it.place.host)
        });
        let all = std::iter::once(suspect).chain(others);
        all.map(|it| (it.id, it.record.address.clone())).collect()
    });
    let members = &members;
    let rows = members.iter().enumerate().map(|(index, it)| async move {
        let mut request = InstructRequest {
            probes: members.iter().map(|it| it.1.clone()).collect(),
            ..InstructRequest::default()
        };
        request.probes.remove(index);
        request.probe_timeout_ms = timeout.as_millis() as u32;
        let call = datanodes.call(it.0, request, bytes::Bytes::new(), timeout + REPLY_TIMEOUT);
        let mut row = match call.await {
            Ok(reply) => reply.probes,
            Err(error) if is_network_failure(error.code()) => return None,
            Err(_) => Vec::new(),
        };
        // A refusal says nothing about the other datanodes.
        row.resize(members.len() - 1, true);
        row.insert(index, true);
        Some(row)
    });
    Probes(join_all(rows).await)
}
