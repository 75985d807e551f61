//! Chooses the Hadoop RPC ports of `dfs up`. Unless they were asked for, they never keep it from starting.

use anyhow::{Context, bail};
use cairn_protocol::net;

use super::layout::{Layout, loopback, port_of};
use cairn_client::discovery::DEFAULT_PORT;

/// HDFS's own, for a cluster on the default port.
const HDFS_PORT: u16 = 8020;

/// For other clusters: between the ports of the namenodes and those of the datanodes.
const PORT_OFFSET: u16 = 5;

/// One address for each namenode, or none.
pub(super) async fn choose(asked: Option<u16>, layout: &Layout) -> anyhow::Result<Vec<String>> {
    let from = |first: u16| {
        (first..)
            .take(layout.namenodes.len())
            .map(loopback)
            .collect::<Vec<_>>()
    };
    let preferred = match asked {
        Some(1..) if layout.secure => {
            bail!(
                "--hdfs: hdfs:// has no TLS, so `dfs up --secure` serves swebhdfs:// only; a deployed cluster can set `gateway.hdfs_protection`"
            )
        }
        Some(port @ 1..) => return Ok(from(port)),
        None if !layout.secure => {
            match port_of(layout.namenodes.first().context("up.toml: no namenode")?)? {
                DEFAULT_PORT => from(HDFS_PORT),
                port => from(port + PORT_OFFSET),
            }
        }
        _ => return Ok(Vec::new()),
    };
    free_or_other(preferred, layout).await
}

/// The preferred addresses, with any free port in place of each that is taken.
pub(super) async fn free_or_other(
    preferred: Vec<String>,
    layout: &Layout,
) -> anyhow::Result<Vec<String>> {
    // All stay open until the end, so that none is given twice.
    let mut listeners = Vec::new();
    for address in preferred {
        let is_ours = layout.addresses().any(|taken| taken == address);
        listeners.push(match net::listen(&address).await {
            Ok(listener) if !is_ours => listener,
            _ => listen_outside(layout).await.context("find a free port")?,
        });
    }
    listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()))
        .collect()
}

/// Listens on a free port that the layout does not use.
async fn listen_outside(layout: &Layout) -> std::io::Result<net::TcpListener> {
    // Rejected listeners stay open, so that the kernel offers another port.
    let mut rejected = Vec::new();
    loop {
        let listener = net::listen(&loopback(0)).await?;
        let address = listener.local_addr()?.to_string();
        if layout.addresses().all(|taken| taken != address) {
            return Ok(listener);
        }
        rejected.push(listener);
    }
}
