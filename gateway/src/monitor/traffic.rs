//! The cluster's bytes and requests per second over the last hour, from the nodes' counters.
//!
//! Counters are cumulative per process, so each node's rate is computed separately and the rates
//! are added. A node that has just joined or restarted, or that reports no counters, has no rate:
//! it is left out of the sum instead of causing a spike.

use std::collections::{BTreeMap, VecDeque};

use cairn_client::is_awaited;
use cairn_protocol::messages::admin::StatusReply;
use serde::Serialize;
use utoipa::ToSchema;

/// The shortest time between two samples. With [`KEPT_MS`], it bounds their number.
const SAMPLE_EVERY_MS: u64 = 10_000;
const KEPT_MS: u64 = 3_600_000;

/// Longer than any regular pause between polls: the gateway was not running in between.
const GAP_MS: u64 = 360_000;

/// Two readings that are closer than this may stem from the same heartbeat.
const SPAN_MIN_MS: u64 = 5_000;

/// The cluster's average rates since the previous sample. A rate is null if it is not known.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct TrafficSample {
    /// Milliseconds since 1970.
    time_ms: u64,
    /// Bytes per second that datanodes sent to readers, including other datanodes.
    #[schema(required)]
    read_bytes: Option<f64>,
    /// Bytes per second that datanodes received on write streams. Each replica counts.
    #[schema(required)]
    written_bytes: Option<f64>,
    /// Queries and mutations per second that namenodes received.
    #[schema(required)]
    metadata_requests: Option<f64>,
    /// Reads and appends per second that datanodes served.
    #[schema(required)]
    data_requests: Option<f64>,
    /// Live nodes that the rates leave out: they have just started, or report no counters.
    uncounted_nodes: usize,
}

/// The samples of the last hour, and the counters from which the next one is computed.
#[derive(Default)]
pub(crate) struct TrafficHistory {
    samples: VecDeque<TrafficSample>,
    /// Requests.
    namenodes: Meters<1>,
    /// Bytes read, bytes written and requests.
    datanodes: Meters<3>,
}

impl TrafficHistory {
    /// Adds a sample if one is due. `status` is `None` if the leader did not answer.
    pub(crate) fn record(&mut self, status: Option<&StatusReply>, now_ms: u64) {
        let previous = self.samples.back();
        match previous.and_then(|sample| now_ms.checked_sub(sample.time_ms)) {
            Some(0..SAMPLE_EVERY_MS) => return,
            Some(SAMPLE_EVERY_MS..GAP_MS) => {}
            // After a gap, or after the clock was set back, the earlier readings are useless.
            _ => {
                self.namenodes.nodes.clear();
                self.datanodes.nodes.clear();
            }
        }
        let namenodes = status.map_or_else(Vec::new, |status| namenode_readings(status, now_ms));
        let datanodes = status.map_or_else(Vec::new, |status| datanode_readings(status, now_ms));
        self.namenodes.update(namenodes);
        self.datanodes.update(datanodes);
        let [metadata_requests] = self.namenodes.totals();
        let [read_bytes, written_bytes, data_requests] = self.datanodes.totals();
        let kept = now_ms.saturating_sub(KEPT_MS)..now_ms;
        self.samples.retain(|sample| kept.contains(&sample.time_ms));
        self.samples.push_back(TrafficSample {
            time_ms: now_ms,
            read_bytes,
            written_bytes,
            metadata_requests,
            data_requests,
            uncounted_nodes: self.namenodes.uncounted + self.datanodes.uncounted,
        });
    }

    /// The samples, oldest first.
    pub(crate) fn samples(&self) -> Vec<TrafficSample> {
        self.samples.iter().copied().collect()
    }
}

/// The values of one node's counters at one time.
#[derive(Clone, Copy)]
struct Reading<const N: usize> {
    time_ms: u64,
    counters: [u64; N],
}

/// The id of each live node, with its reading if it has a current one.
type Readings<const N: usize> = Vec<(u64, Option<Reading<N>>)>;

fn namenode_readings(status: &StatusReply, now_ms: u64) -> Readings<1> {
    let live = status.namenodes.iter().filter(|one| one.reachable);
    live.map(|one| {
        let reading = one.requests.map(|requests| Reading {
            time_ms: now_ms,
            counters: [requests],
        });
        (one.namenode, reading)
    })
    .collect()
}

fn datanode_readings(status: &StatusReply, now_ms: u64) -> Readings<3> {
    let datanodes = status.datanodes.iter();
    let live = datanodes.filter(|one| one.alive || is_awaited(one));
    live.map(|one| {
        let traffic = one.traffic.filter(|_| !one.late);
        let heartbeat_ms = now_ms.checked_sub(one.heartbeat_age_ms);
        let reading = traffic.zip(heartbeat_ms).map(|(traffic, time_ms)| Reading {
            time_ms,
            counters: [traffic.read_bytes, traffic.written_bytes, traffic.requests],
        });
        (one.address.datanode, reading)
    })
    .collect()
}

/// One node's last reading, and its rates per second up to that reading.
#[derive(Clone, Copy)]
struct Meter<const N: usize> {
    reading: Reading<N>,
    rates: Option<[f64; N]>,
}

impl<const N: usize> Meter<N> {
    fn new(reading: Reading<N>) -> Self {
        Self {
            reading,
            rates: None,
        }
    }

    fn advanced(self, reading: Reading<N>) -> Self {
        let (old, new) = (self.reading.counters, reading.counters);
        let has_restarted = old.iter().zip(&new).any(|(old, new)| new < old);
        if has_restarted {
            return Self::new(reading);
        }
        let span_ms = reading.time_ms.saturating_sub(self.reading.time_ms);
        if span_ms < SPAN_MIN_MS {
            return self;
        }
        let rate = |index: usize| (new[index] - old[index]) as f64 * 1000.0 / span_ms as f64;
        Self {
            reading,
            rates: Some(std::array::from_fn(rate)),
        }
    }
}

/// The meters of the live nodes of one role.
#[derive(Default)]
struct Meters<const N: usize> {
    nodes: BTreeMap<u64, Meter<N>>,
    /// Live nodes without rates.
    uncounted: usize,
}

impl<const N: usize> Meters<N> {
    /// Advances the meters, and forgets every node that has no reading.
    fn update(&mut self, readings: Readings<N>) {
        let previous = std::mem::take(&mut self.nodes);
        self.uncounted = 0;
        for (id, reading) in readings {
            let meter = reading.map(|reading| match previous.get(&id) {
                Some(meter) => meter.advanced(reading),
                None => Meter::new(reading),
            });
            self.uncounted += usize::from(meter.is_none_or(|meter| meter.rates.is_none()));
            self.nodes.extend(meter.map(|meter| (id, meter)));
        }
    }

    /// The sum of each rate, to two decimals. A sum of zero is only known if every node counts.
    fn totals(&self) -> [Option<f64>; N] {
        let is_complete = self.uncounted == 0 && !self.nodes.is_empty();
        std::array::from_fn(|index| {
            let rates = self.nodes.values().filter_map(|meter| meter.rates);
            let total: f64 = rates.map(|rates| rates[index]).sum();
            (is_complete || total > 0.0).then_some((total * 100.0).round() / 100.0)
        })
    }
}

#[cfg(test)]
mod tests;
