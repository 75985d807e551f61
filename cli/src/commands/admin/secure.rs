//! `dfs admin secure`: begins and finishes the switch of an open cluster to TLS and tokens (ADR 70).

use std::io::Write;
use std::time::Duration;

use anyhow::ensure;
use cairn_protocol::level;
use cairn_protocol::messages::security::SecurityAction;
use cairn_protocol::rpc::{Connection, ConnectionOptions, Hello};
use cairn_roles::machine::{self, NodeOptions};
use clap::Args;
use futures::StreamExt;
use tokio::time::{Instant, sleep};

use crate::session::Session;

/// The agents of a cluster that is being secured ask every few seconds.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(30);
const PROBES_AT_ONCE: usize = 64;

/// Secure an open cluster while it serves.
///
/// Run this as root on a namenode's machine. It creates the cluster's CA, and prints a token with
/// which each other machine runs `dfs join`. The cluster accepts connections with and without TLS
/// until you run it again with --finish.
#[derive(Debug, Args)]
pub(super) struct Secure {
    /// A further name or address under which other machines reach this one.
    #[arg(long = "host", value_name = "NAME", conflicts_with = "finish")]
    hosts: Vec<String>,
    /// How long the certificate of a machine is valid, 6s to 8760h. Machines renew it themselves.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = machine::certificate_lifetime, conflicts_with = "finish")]
    certificate_lifetime: Duration,
    /// Refuse connections without TLS from now on.
    #[arg(long)]
    finish: bool,
    /// Finish even though some peers still use no TLS. They lose their access.
    #[arg(long, requires = "finish")]
    force: bool,
}

impl Secure {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let status = session.fs.status().await?;
        let namenodes = Vec::from_iter(status.namenodes.into_iter().map(|it| it.address));
        if !self.finish {
            ensure!(
                status.level >= level::V0_6,
                "the cluster is at feature level {}: run `dfs admin upgrade` first",
                status.level
            );
            ensure!(
                status.open.is_some(),
                "the cluster is not open to other machines"
            );
            let node = NodeOptions {
                hosts: self.hosts,
                volumes: Vec::new(),
            };
            return machine::begin_securing(namenodes, &node, self.certificate_lifetime).await;
        }
        ensure!(
            session.is_authenticated,
            "run this as root on a namenode's machine, once all namenodes have joined and restarted"
        );
        session
            .fs
            .change_security(SecurityAction::Close(self.force))
            .await?;
        let datanodes = status.datanodes.into_iter().map(|it| it.address.address);
        let (mut open, began) = (
            Vec::from_iter(namenodes.into_iter().chain(datanodes)),
            Instant::now(),
        );
        loop {
            let probes = futures::stream::iter(open)
                .map(if_open)
                .buffered(PROBES_AT_ONCE);
            open = probes.filter_map(std::future::ready).collect().await;
            if open.is_empty() {
                return Ok(writeln!(
                    session.out,
                    "the cluster refuses connections without TLS; keys to the datanodes that were handed out while it \
                     was open end in about 20 minutes"
                )?);
            }
            ensure!(
                began.elapsed() < CLOSING_TIMEOUT,
                "the namenodes refuse connections without TLS, but {} still accept them: join their machines and restart them, or stop them",
                open.join(", ")
            );
            sleep(Duration::from_millis(500)).await;
        }
    }
}

/// The address, if a node there accepts a connection without TLS.
async fn if_open(address: String) -> Option<String> {
    let connected = Connection::connect(
        &address,
        Hello::new("client", None, 0),
        ConnectionOptions::default(),
    )
    .await;
    connected.is_ok().then_some(address)
}
