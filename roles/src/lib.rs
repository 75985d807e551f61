//! The roles of a cluster as processes: a namenode, a datanode, and all of them together for a laptop.

pub mod authority;
pub mod datanode;
mod expiry;
mod exposure;
mod hdfs_ports;
mod layout;
pub mod machine;
pub mod namenode;
mod processes;
mod s3_ports;
mod security;
pub mod settings;
pub mod traces;
pub mod up;
mod usage;

use std::time::Duration;

use anyhow::Context;
use cairn_client::discovery::host_name;
use cairn_client::{ClusterConfig, Timeouts};
use cairn_daemon::Tasks;
use cairn_daemon::telemetry::init_logs;
use cairn_gateway::HttpListener;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::net::Tls;
use rustix::process::{Resource, getrlimit, setrlimit};

pub use self::usage::Usage;

/// How often certificate files are read.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// For requests to end and components to stop. What is cut off loses nothing acknowledged.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the gateway tries to get an answer from the cluster: longer than an election takes.
const GATEWAY_PATIENCE: Duration = Duration::from_secs(20);

/// Nothing, if there is no address.
async fn listen_for_http(address: &str) -> anyhow::Result<Option<HttpListener>> {
    if address.is_empty() {
        return Ok(None);
    }
    let listening = HttpListener::on(address).await;
    listening.map(Some).context("HTTP gateway")
}

/// Settings of a client in this process.
pub fn client_config(
    namenodes: Vec<String>,
    caller: Caller,
    purpose: &str,
    patience: Duration,
) -> ClusterConfig {
    let host = host_name();
    let client_name = format!("{purpose} {}@{host}", std::process::id());
    let timeouts = Timeouts {
        patience,
        ..Timeouts::default()
    };
    ClusterConfig {
        client_name,
        host,
        timeouts,
        ..ClusterConfig::new(namenodes, caller)
    }
}

/// How a daemon's gateway reaches the cluster: it shows what the daemon shows.
fn cluster_of_gateway(namenodes: Vec<String>, tls: Option<&Tls>) -> ClusterConfig {
    let superuser = Caller::default();
    ClusterConfig {
        tls: tls.cloned(),
        ..client_config(namenodes, superuser, "gateway", GATEWAY_PATIENCE)
    }
}

/// Raises the soft limit of open files to the hard one. The 1,024 that shells give are for programs that use select(2); a namenode's tables
/// alone may take 1,000.
fn allow_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // A small cluster does with what there is, and an open that fails says why.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Runs one role until a signal or a failure ends it.
pub async fn serve(
    follow_stdin: bool,
    start: impl AsyncFnOnce(&Tasks) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // openraft logs every failed request, and errors during a clean stop. The namenode itself logs
    // each outage once, and exits with the cause if Raft fails.
    init_logs("info,openraft=off,s3s=off")?;
    allow_open_files();
    let tasks = Tasks::new();
    tasks.shutdown_on_signals()?;
    if follow_stdin {
        end_with_stdin(&tasks);
    }
    let shutdown = tasks.shutdown_token();
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        started = start(&tasks) => started?,
    }
    tasks.run_until_shutdown(SHUTDOWN_TIMEOUT).await
}

/// Shuts down when standard input ends: it is a pipe from `dfs up`, which so takes its children along even if it is killed.
fn end_with_stdin(tasks: &Tasks) {
    let all = tasks.clone();
    tasks.component("parent", |stop| async move {
        let ended = cairn_daemon::blocking(|| {
            // Nothing is ever sent: whatever ends the reading ends the pipe.
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        });
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = ended => {
                tracing::info!("the parent process has exited");
                all.shutdown();
            }
        }
        anyhow::Ok(())
    });
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use cairn_datanode::DatanodeConfig;
    use cairn_namenode::config::NamenodeConfig;
    use cairn_protocol::config::load;

    fn reference(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../deploy/config")
            .join(name)
    }

    #[test]
    fn the_reference_of_the_namenode_has_the_defaults() {
        let found: NamenodeConfig = load(&reference("namenode.toml")).unwrap();
        found.validate().unwrap();
        let expected = NamenodeConfig::new(found.directory.clone());
        assert_eq!(format!("{found:#?}"), format!("{expected:#?}"));
    }

    #[test]
    fn the_reference_of_the_datanode_has_the_defaults() {
        let found: DatanodeConfig = load(&reference("datanode.toml")).unwrap();
        found.validate().unwrap();
        let (namenodes, volumes) = (found.namenodes.clone(), found.volumes.clone());
        assert_eq!(
            found,
            DatanodeConfig {
                namenodes,
                volumes,
                ..DatanodeConfig::default()
            }
        );
    }

    #[test]
    fn the_references_name_every_key() {
        let lines = |name: &str| std::fs::read_to_string(reference(name)).unwrap();
        let datanode = lines("datanode.toml");
        let table = toml::Table::try_from(DatanodeConfig::default()).unwrap();
        for key in table.keys() {
            // A key whose default depends on the machine is commented out.
            let mut lines = datanode.lines().map(|line| line.trim_start_matches("# "));
            assert!(
                lines.any(
                    |line| line.starts_with(&format!("{key} = ")) || line == format!("[{key}]")
                ),
                "{key}"
            );
        }
    }
}
