//! Keeps a node from serving with less security than its operator has chosen (ADR 70).

use std::net::ToSocketAddrs;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use cairn_daemon::config::GatewaySettings;
use cairn_daemon::disk::RealDisk;
use cairn_daemon::identity::Identity;
use cairn_daemon::{Tasks, blocking};
use cairn_protocol::config::{Auth, SecuritySettings};
use cairn_protocol::net::Tls;

/// Lies in the directories of a node that has refused connections without TLS.
const MARK: &str = "SECURED";

/// Fails if these settings would let strangers in by oversight. Blocks.
pub(crate) fn check(
    security: &SecuritySettings,
    gateway: &GatewaySettings,
    listen: &str,
    directories: &[PathBuf],
) -> anyhow::Result<()> {
    security.check()?;
    if security.auth == Auth::Tokens {
        return Ok(());
    }
    ensure!(
        gateway.certificate.is_empty() && gateway.key.is_empty(),
        "gateway.certificate and gateway.key need auth = \"tokens\" in [security]"
    );
    if let Some(mark) = directories
        .iter()
        .map(|it| it.join(MARK))
        .find(|it| it.exists())
    {
        bail!(
            "this node has run with auth = \"tokens\", and its settings now lack that in [security]: restore \
             them. To open the cluster to everyone instead, delete {} and the same file on all other disks and nodes",
            mark.display()
        );
    }
    if security.auth == Auth::Local {
        let mut addresses = listen
            .to_socket_addrs()
            .with_context(|| format!("listen on {listen}"))?;
        ensure!(
            addresses.all(|it| it.ip().to_canonical().is_loopback()),
            "this node would listen on {listen} without authentication: run `sudo dfs setup` for a new cluster, or \
             `sudo dfs join` for an existing one. To let anyone who reaches the node act as the superuser, set \
             auth = \"simple\" in [security]"
        );
    }
    Ok(())
}

/// Marks the node's directories as soon as it refuses connections without TLS.
pub(crate) fn mark_when_closed(tls: &Tls, directories: Vec<PathBuf>, tasks: &Tasks) {
    for directory in directories {
        let (tls, stop) = (tls.clone(), tasks.shutdown_token());
        tasks.request("security mark", async move {
            let marked = async {
                tls.closed().await;
                blocking(move || {
                    let mark = directory.join(MARK);
                    // The directory of a missing disk must stay empty.
                    match mark.exists() || Identity::is_absent(&RealDisk, &directory) {
                        true => Ok(()),
                        false => crate::authority::write(&mark, "", 0o644),
                    }
                })
                .await
            };
            stop.run_until_cancelled(marked).await.unwrap_or(Ok(()))
        });
    }
}
