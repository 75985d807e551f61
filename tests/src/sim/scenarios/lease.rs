//! A leader that answers reads alone.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_namenode::config::RaftSettings;
use cairn_protocol::Method;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::query::{QueryKind, QueryReply, QueryRequest, Stat};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::super::cluster::{Cluster, Stop};
use super::super::options::Options;
use super::stage::Stage;

/// A lease that is much longer than a restart and an election.
pub(super) fn options() -> Options {
    let mut options = Options::plain();
    options.raft = RaftSettings {
        read_lease: Duration::from_millis(1500),
        election_timeout_min: Duration::from_millis(3000),
        election_timeout_max: Duration::from_millis(3500),
        ..options.raft
    };
    options
}

/// The leader is cut off, and its followers start anew, knowing nothing of its lease. It answers for a while, and never beside its successor.
pub(super) fn followers_restart(stage: &mut Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let old = stage.cluster.namenodes[leader].name.clone();
    let (answers, stop) = (Rc::new(Cell::new(0)), CancellationToken::new());
    let asking = keep_asking(format!("{old}:9000"), answers.clone(), stop.clone());
    stage.begin(|_| asking);
    stage.pass(500)?;
    stage.cut_off(&old, &[], true);
    let followers = || (0..3).filter(|at| *at != leader);
    for follower in followers() {
        stage.cluster.stop_namenode(follower, Stop::Kill);
    }
    stage.pass(50)?;
    let with_quorum = answers.get();
    stage.cluster.start_all();
    let succeeded = |cluster: &Cluster, _| followers().any(|at| cluster.leads(at));
    let patience = Duration::from_secs(30);
    stage
        .cluster
        .run_until(patience, "a successor", succeeded)?;
    let alone = answers.get();
    ensure!(alone > with_quorum, "{old} made no use of its lease");
    stage.pass(2_000)?;
    ensure!(answers.get() == alone, "{old} answers beside its successor");
    stop.cancel();
    stage.cut_off(&old, &[], false);
    stage.finish()
}

/// Counts the linearizable reads that one namenode answers; a client would turn to another.
async fn keep_asking(
    address: String,
    answers: Rc<Cell<u32>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let peers = Peers::new(Hello::new("client", None, 0), ConnectionOptions::default());
    let (location, follow) = (Location::path("/c0"), false);
    let request = QueryRequest {
        kind: Some(QueryKind::Stat(Stat { location, follow })),
        ..QueryRequest::default()
    };
    while !stop.is_cancelled() {
        let (method, patience) = (Method::Query.into(), Duration::from_millis(200));
        let asked =
            peers.call_typed::<QueryReply>(&address, method, &request, Bytes::new(), patience);
        let is_answered = asked.await.is_ok();
        answers.set(answers.get() + u32::from(is_answered));
        sleep(Duration::from_millis(10)).await;
    }
    Ok(())
}
