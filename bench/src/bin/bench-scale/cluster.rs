//! Starts the namenodes and the fake datanodes, and observes the leader.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_daemon::clock::Clock;
use cairn_namenode::preload::Preload;
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::maintenance::SetPausedRequest;
use cairn_protocol::messages::session::ClusterInfo;
use cairn_protocol::rpc::{self, ServerOptions};
use cairn_protocol::{Method, net};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::datanode::Datanode;
use crate::layout::Size;
use crate::link::Link;
use crate::namenodes::Namenodes;
use crate::options::Options;
use crate::replicas::Replicas;
use crate::report::{Goal, Report};
use crate::state::InitialState;

pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Cluster {
    pub options: Options,
    pub size: Size,
    pub namenodes: Namenodes,
    pub datanodes: Arc<[Arc<Datanode>]>,
    /// How many datanodes were declared dead while they were stopped.
    pub true_deaths: usize,
    admin: Link,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    pub index: usize,
    pub term: u64,
}

impl Cluster {
    /// Starts a cluster with the generated state, and waits until every datanode is verified.
    pub async fn start(options: &Options, size: Size, tables: &[PathBuf]) -> Result<Self> {
        let (started, now_ns) = (Instant::now(), Clock::system().now_ns());
        let mut namenodes = Namenodes::new(options, now_ns / 1_000_000)?;
        let (mut tasks, mut datanodes) = (JoinSet::new(), Vec::new());
        for (id, chunks) in (1..).zip(size.chunks_by_datanode()) {
            let listener = net::listen("127.0.0.1:0").await?;
            let address = listener.local_addr()?.to_string();
            let link = Link::new(namenodes.addresses.clone(), 0, "datanode", id);
            let replicas = Replicas::new(size, id, chunks, options.copy_time());
            let datanode = Arc::new(Datanode::new(id, address, link, replicas));
            datanodes.push(datanode.clone());
            let server = rpc::serve(
                listener,
                datanode,
                ServerOptions::default(),
                CancellationToken::new(),
            );
            tasks.spawn(async { server.await.expect("a server runs until it is cancelled") });
        }

        let state = InitialState {
            options,
            size,
            datanodes: datanodes.iter().map(|it| it.record()).collect(),
            now_ns,
        };
        let voters = Vec::from_iter((1..).zip(namenodes.addresses.iter().cloned()));
        let preload = Preload {
            voters: &voters,
            tables,
            found: &|txn, index| state.write(txn, index),
        };
        for (index, (id, _)) in voters.iter().enumerate() {
            preload.create(*id, &namenodes.directory(index)).await?;
        }
        (0..voters.len()).try_for_each(|index| namenodes.start(index))?;

        for datanode in &datanodes {
            tasks.spawn(datanode.clone().run());
        }
        let mut cluster = Self {
            options: options.clone(),
            size,
            admin: Link::new(namenodes.addresses.clone(), 0, "client", 0),
            namenodes,
            datanodes: datanodes.into(),
            true_deaths: 0,
            _tasks: tasks,
        };
        cluster.wait_verified().await?;
        println!(
            "  started in {:.0?}, with logs in {}",
            started.elapsed(),
            cluster.namenodes.root.display()
        );
        Ok(cluster)
    }

    /// A new client connection, to the last known leader.
    pub fn link(&self) -> Link {
        Link::new(
            self.namenodes.addresses.clone(),
            self.admin.target(),
            "client",
            0,
        )
    }

    pub async fn leader(&mut self) -> Result<Leader> {
        loop {
            self.namenodes.check_running()?;
            // Only the leader answers the first request.
            if self.admin.try_call(Method::Space, &()).await.is_ok()
                && let Ok(reply) = self.admin.try_call(Method::ClusterInfo, &()).await
            {
                let ClusterInfo { term, .. } = reply.decode()?;
                return Ok(Leader {
                    index: self.admin.target(),
                    term,
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn require_leader(&mut self, leader: Leader) -> Result<()> {
        ensure!(
            self.leader().await? == leader,
            "the leader changed during the measurement"
        );
        Ok(())
    }

    pub async fn background(&self) -> Result<BackgroundStatus> {
        let status: BackgroundStatus = self.admin.call(Method::Background, &()).await?.decode()?;
        // Every fake datanode that sends heartbeats also answers at its data port.
        let marked = &status.unreachable;
        anyhow::ensure!(
            marked.is_empty(),
            "healthy datanodes are marked: {marked:?}"
        );
        Ok(status)
    }

    pub async fn set_paused(&self, paused: bool) -> Result<()> {
        let request = SetPausedRequest {
            paused,
            ..SetPausedRequest::default()
        };
        self.admin.call(Method::SetPaused, &request).await?;
        Ok(())
    }

    /// How many cores the leader keeps busy during the next `window`.
    pub async fn leader_load(&mut self, window: Duration) -> Result<f64> {
        let leader = self.leader().await?;
        let (started, before) = (Instant::now(), self.namenodes.cpu_seconds(leader.index)?);
        sleep(window).await;
        let cpu = self.namenodes.cpu_seconds(leader.index)? - before;
        Ok(cpu / started.elapsed().as_secs_f64())
    }

    /// Waits until the leader has received and processed a report from every datanode.
    pub async fn wait_verified(&mut self) -> Result<()> {
        loop {
            let Leader { term, .. } = self.leader().await?;
            let have_reported = self.datanodes.iter().all(|it| it.reported_term() == term);
            if have_reported && self.has_processed_reports().await? {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn has_processed_reports(&mut self) -> Result<bool> {
        let status = self.background().await?;
        Ok(status.reports_pending == 0 && !status.is_scanning)
    }

    pub fn report_health(&self, report: &mut Report) -> Result<()> {
        let memory_mib = (self.namenodes.peak_memory_kib() >> 10) as f64;
        report.raise(
            "peak memory of a namenode, MiB",
            memory_mib,
            Goal::AtMost(4096.0),
        );
        let deaths = self
            .namenodes
            .declared_deaths()?
            .saturating_sub(self.true_deaths);
        report.raise(
            "live datanodes declared dead",
            deaths as f64,
            Goal::AtMost(0.0),
        );
        Ok(())
    }

    pub async fn print_diagnosis(&self) {
        if let Ok(reply) = self.admin.try_call(Method::Background, &()).await
            && let Ok(status) = reply.decode::<BackgroundStatus>()
        {
            println!("  {status:?}");
        }
    }
}
