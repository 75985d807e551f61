//! Tests of the traffic history.

use cairn_protocol::messages::admin::{DatanodeStatus, NamenodeStatus, StatusReply};
use cairn_protocol::messages::datanode::Traffic;

use super::{TrafficHistory, TrafficSample};

/// A cluster with one live datanode for each count of bytes read.
fn cluster(read_bytes: &[Option<u64>]) -> StatusReply {
    let mut status = StatusReply::default();
    for (id, read_bytes) in read_bytes.iter().enumerate() {
        let mut datanode = DatanodeStatus {
            alive: true,
            traffic: read_bytes.map(|read_bytes| Traffic {
                read_bytes,
                written_bytes: read_bytes * 3,
                requests: read_bytes / 100,
            }),
            ..DatanodeStatus::default()
        };
        datanode.address.datanode = id as u64;
        status.datanodes.push(datanode);
    }
    status
}

/// Records a status, and returns the newest sample.
fn record(history: &mut TrafficHistory, second: u64, status: &StatusReply) -> TrafficSample {
    history.record(Some(status), second * 1000);
    history.samples().pop().unwrap()
}

/// The read rates that result from polls ten seconds apart.
fn read_rates(polls: &[&[Option<u64>]]) -> Vec<Option<f64>> {
    let mut history = TrafficHistory::default();
    for (index, poll) in polls.iter().enumerate() {
        history.record(Some(&cluster(poll)), index as u64 * 10_000);
    }
    history.samples().iter().map(|one| one.read_bytes).collect()
}

#[test]
fn the_rates_of_all_nodes_are_added() {
    let status = |read_bytes: u64, requests: u64| {
        let mut status = cluster(&[Some(read_bytes), Some(read_bytes)]);
        status.namenodes.push(NamenodeStatus {
            reachable: true,
            requests: Some(requests),
            ..NamenodeStatus::default()
        });
        // The last report of an unreachable namenode is out of date.
        status.namenodes.push(NamenodeStatus {
            namenode: 1,
            requests: Some(requests),
            ..NamenodeStatus::default()
        });
        status
    };
    let mut history = TrafficHistory::default();
    let first = record(&mut history, 0, &status(5000, 70));
    assert_eq!((first.read_bytes, first.metadata_requests), (None, None));
    let expected = TrafficSample {
        time_ms: 10_000,
        read_bytes: Some(200.0),
        written_bytes: Some(600.0),
        metadata_requests: Some(0.5),
        data_requests: Some(2.0),
        uncounted_nodes: 0,
    };
    assert_eq!(record(&mut history, 10, &status(6000, 75)), expected);
    let idle = record(&mut history, 20, &status(6000, 75));
    assert_eq!(idle.read_bytes, Some(0.0));
}

#[test]
fn a_restart_is_neither_a_spike_nor_a_zero() {
    let rates = read_rates(&[&[Some(9000)], &[Some(9100)], &[Some(50)], &[Some(150)]]);
    assert_eq!(rates, [None, Some(10.0), None, Some(10.0)]);
}

#[test]
fn a_node_that_joins_or_leaves_does_not_add_or_remove_its_past() {
    let rates = read_rates(&[
        &[Some(0)],
        &[Some(100), Some(1_000_000)],
        &[Some(200), Some(1_000_100)],
        &[Some(300)],
    ]);
    assert_eq!(rates, [None, Some(10.0), Some(20.0), Some(10.0)]);
}

#[test]
fn a_node_without_counters_is_left_out_and_may_not_be_idle() {
    let mut history = TrafficHistory::default();
    record(&mut history, 0, &cluster(&[Some(0), None]));
    let busy = record(&mut history, 10, &cluster(&[Some(100), None]));
    assert_eq!((busy.read_bytes, busy.uncounted_nodes), (Some(10.0), 1));
    let idle = record(&mut history, 20, &cluster(&[Some(100), None]));
    assert_eq!(idle.read_bytes, None);
}

#[test]
fn heartbeats_that_are_rarer_than_polls_give_a_steady_rate() {
    let mut history = TrafficHistory::default();
    for second in (0..120).step_by(10) {
        let heartbeat = second / 30 * 30;
        let mut status = cluster(&[Some(heartbeat * 100)]);
        status.datanodes[0].heartbeat_age_ms = (second - heartbeat) * 1000;
        let sample = record(&mut history, second, &status);
        assert_eq!(sample.read_bytes, (second >= 30).then_some(100.0));
    }
}

#[test]
fn a_silent_datanode_has_no_rate() {
    let mut history = TrafficHistory::default();
    record(&mut history, 0, &cluster(&[Some(0)]));
    let mut status = cluster(&[Some(100)]);
    record(&mut history, 10, &status);
    status.datanodes[0].late = true;
    status.datanodes[0].heartbeat_age_ms = 10_000;
    assert_eq!(record(&mut history, 20, &status).read_bytes, None);
}

#[test]
fn a_failed_poll_a_long_pause_and_a_clock_set_back_leave_gaps() {
    let mut history = TrafficHistory::default();
    let at = |second: u64| cluster(&[Some(second * 100)]);
    record(&mut history, 0, &at(0));
    history.record(None, 10_000);
    for second in [20, 30, 1000, 1010] {
        record(&mut history, second, &at(second));
    }
    let rates: Vec<_> = history.samples().iter().map(|one| one.read_bytes).collect();
    assert_eq!(rates, [None, None, None, Some(100.0), None, Some(100.0)]);
    assert_eq!(record(&mut history, 500, &at(1020)).read_bytes, None);
    assert!(history.samples().is_sorted_by_key(|one| one.time_ms));
}

#[test]
fn one_hour_is_kept_however_often_the_cluster_is_polled() {
    let mut history = TrafficHistory::default();
    let status = cluster(&[Some(0)]);
    for second in 0..=7200 {
        history.record(Some(&status), second * 1000);
    }
    let samples = history.samples();
    assert_eq!((samples.len(), samples[0].time_ms), (361, 3_600_000));
}
