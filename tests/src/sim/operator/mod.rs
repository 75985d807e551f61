//! An operator's outages and procedures on up to 15 datanodes, judged by the bytes on the disks.
//!
//! ```text
//! oracle    margins and targets by exhaustive search
//! disks     what the disks hold
//! checks    compares the leader with both
//! seeded    draws a cluster and the operator's steps
//! space     fills the cluster, and deletes
//! stories   fixed sequences of steps
//! ```

mod checks;
mod disks;
mod oracle;
mod seeded;
mod space;
pub(super) mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_client::{BackgroundSettings, Code, FileSystem, Timeouts};
use cairn_namenode::config::RaftSettings;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use self::checks::DETECTION;
use self::disks::Listing;
use self::oracle::{Domains, Margin, Nodes, Shape, indexes};
pub use self::seeded::run_operator;
use super::cluster::{Cluster, Stop, connect};
use super::options::Options;
use super::stripes::policy;
use crate::harness::content;

const REPLICAS: Shape = Shape {
    needed: 1,
    width: 3,
};
/// The longest wait for a request or a datanode.
const TIMEOUT: Duration = Duration::from_secs(300);

type Request = Box<dyn FnOnce(FileSystem) -> LocalBoxFuture<'static, ()>>;

/// A coarse tick makes virtual minutes cheap, and needs longer timeouts than the other runs have.
fn options(hosts: Vec<usize>, racks: Vec<usize>) -> Options {
    Options {
        datanodes: hosts.len(),
        hosts,
        racks,
        tick: Duration::from_millis(40),
        scrubs: false,
        rotate_keys_after: Duration::from_secs(3600),
        datanode_dead_after: Duration::from_secs(5),
        session_ttl: Duration::from_secs(60),
        timeouts: Timeouts::default(),
        raft: RaftSettings {
            heartbeat_interval: Duration::from_millis(500),
            election_timeout_min: Duration::from_millis(1500),
            election_timeout_max: Duration::from_millis(2500),
            ..RaftSettings::default()
        },
        ..Options::patient()
    }
}

struct Operator<'a> {
    cluster: &'a mut Cluster,
    /// The operator's client runs these one at a time, and ends when the sender is dropped.
    requests: mpsc::Sender<Request>,
    domains: Domains,
    targets: BTreeMap<(Shape, Nodes), Option<Margin>>,
    disks: Vec<Listing>,
    ids: Vec<DatanodeId>,
    running: Nodes,
    /// The datanodes that are not leaving.
    members: Nodes,
    in_maintenance: Nodes,
    /// The time by which the leader must know of the last fault.
    detected: Duration,
    /// The policy of `/cold`, and all that it has had.
    policy: Shape,
    shapes: BTreeSet<Shape>,
    files: Vec<(String, Bytes)>,
    /// All that was added to data files.
    written_bytes: u64,
    /// When each data file of each datanode last grew.
    written_at: BTreeMap<(usize, ChunkId), Duration>,
}

impl<'a> Operator<'a> {
    /// Fills a founded cluster with replicated files in `/hot`, and files of this shape in `/cold`.
    fn new(cluster: &'a mut Cluster, shape: Shape) -> Result<Self> {
        let (requests, mut queue) = mpsc::channel::<Request>(1);
        let config = cluster.client_config("operator");
        cluster.client("operator", async move {
            let fs = connect(&config, 10).await?;
            while let Some(request) = queue.recv().await {
                request(fs.clone()).await;
            }
            Ok(())
        });
        let count = cluster.datanodes.len();
        let all = (1 << count) - 1;
        let mut operator = Self {
            domains: Domains::new(&cluster.options.hosts, &cluster.options.racks),
            cluster,
            requests,
            targets: BTreeMap::new(),
            disks: vec![Listing::default(); count],
            ids: vec![DatanodeId(0); count],
            running: all,
            members: all,
            in_maintenance: 0,
            detected: Duration::ZERO,
            policy: REPLICAS,
            shapes: [REPLICAS].into(),
            files: Vec::new(),
            written_bytes: 0,
            written_at: BTreeMap::new(),
        };
        (0..count).try_for_each(|index| operator.wait_ready(index))?;
        operator.call(async |fs| {
            let mut slow = BackgroundSettings::default();
            (slow.bandwidth, slow.copies_per_datanode) = (Some(1 << 20), Some(1));
            fs.set_background_settings(slow).await?;
            fs.mkdir("/hot", 0o755).await?;
            fs.mkdir("/cold", 0o755).await
        })??;
        operator.write("/cold", 3 << 20)?;
        operator.set_policy(shape)?;
        operator.write("/hot", 2_200_000)?;
        operator.settle()?;
        Ok(operator)
    }

    fn call<T: 'static>(&mut self, work: impl AsyncFnOnce(FileSystem) -> T + 'static) -> Result<T> {
        let (reply, mut result) = oneshot::channel();
        let request: Request = Box::new(|fs| Box::pin(async { drop(reply.send(work(fs).await)) }));
        ensure!(
            self.requests.try_send(request).is_ok(),
            "the operator's client has ended"
        );
        self.wait("a reply", |_| result.try_recv().ok())
    }

    fn wait<T>(&mut self, what: &str, mut poll: impl FnMut(&Cluster) -> Option<T>) -> Result<T> {
        let deadline = self.cluster.now() + TIMEOUT;
        loop {
            if let Some(result) = poll(self.cluster) {
                return Ok(result);
            }
            ensure!(
                self.cluster.now() < deadline,
                "timed out waiting for {what}"
            );
            self.tick()?;
        }
    }

    fn pass(&mut self, time: Duration) -> Result<()> {
        let end = self.cluster.now() + time;
        self.wait("time", |cluster| (cluster.now() >= end).then_some(()))
    }

    fn wait_ready(&mut self, index: usize) -> Result<()> {
        self.ids[index] = self.wait("readiness", |cluster| {
            let running = cluster.datanodes[index].running.borrow();
            let ready = running.as_ref().filter(|it| it.check_ready().is_ok())?;
            ready.registered().now_or_never()
        })?;
        Ok(())
    }

    fn write(&mut self, directory: &str, len: usize) -> Result<()> {
        let number = self.files.len();
        let (path, bytes) = (format!("{directory}/{number}"), content(number as u64, len));
        self.files.push((path.clone(), bytes.clone()));
        self.call(async move |fs| {
            fs.write_file(path.as_str(), bytes, &Default::default())
                .await
        })??;
        Ok(())
    }

    fn set_policy(&mut self, shape: Shape) -> Result<()> {
        self.cluster.trace.event(format!("policy {shape:?}"));
        self.policy = shape;
        self.shapes.insert(shape);
        let code = (shape != REPLICAS).then_some(Code {
            data: shape.needed,
            parity: shape.width - shape.needed,
        });
        Ok(self.call(async move |fs| fs.set_storage_policy("/cold", Some(policy(code))).await)??)
    }

    fn stop(&mut self, nodes: Nodes) {
        for index in indexes(nodes & self.running) {
            self.cluster.stop_datanode(index, Stop::Kill);
            self.detected = self.cluster.now() + DETECTION;
        }
        self.running &= !nodes;
    }

    fn start(&mut self, nodes: Nodes) {
        for index in indexes(nodes & !self.running) {
            self.cluster.start_machine(&format!("datanode-{index}"));
        }
        self.running |= nodes;
    }

    /// Restarts a datanode with an empty disk, and waits until it is ready.
    fn replace_disk(&mut self, index: usize) -> Result<()> {
        self.stop(1 << index);
        self.cluster.trace.event(format!("wipe datanode-{index}"));
        self.cluster.trace.tally("disks replaced");
        self.cluster.datanodes[index].disk.wipe();
        self.disks[index] = Listing::default();
        self.members |= 1 << index;
        self.in_maintenance &= !(1 << index);
        self.detected = self.cluster.now() + DETECTION;
        self.start(1 << index);
        self.wait_ready(index)
    }
}
