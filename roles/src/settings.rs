//! The settings of a cluster on one machine.

use std::path::PathBuf;

use clap::Args;

/// Start a complete cluster on this machine, with its data in one directory.
///
/// The cluster listens only on 127.0.0.1. Other shells can use it without configuration:
/// `dfs ls /`. Ctrl-C stops it, and the same command restarts it with all its files.
///
/// Its timeouts suit a laptop and are shorter than the daemons' defaults. A datanode that sends no
/// heartbeat for 10 s (30 s by default) is declared dead, and its chunks are re-replicated. A client
/// that is unresponsive for 15 s (30 s by default) loses its locks. Removed files keep their space
/// for 24 hours, in the trash; space returns 5 s (30 s by default) after a purge.
/// Each node's configuration is in DIR/config.
#[derive(Debug, Args)]
pub struct UpSettings {
    /// Directory for the cluster's data; created if it does not exist.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Number of namenodes: 1, 3 or 5. Fixed when the cluster is created. [default: 1]
    #[arg(long, value_name = "N", value_parser = namenode_count)]
    pub(crate) namenodes: Option<u16>,
    /// Number of datanodes, at most 64. More can be added later. [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) datanodes: Option<u16>,
    /// Run each node as a separate process, so that it can be killed individually.
    #[arg(long)]
    pub(crate) processes: bool,
    /// Restart processes that exit. The delay is one second, and grows while a process keeps
    /// exiting soon after it starts.
    #[arg(long, requires = "processes")]
    pub(crate) restart: bool,
    /// Use TLS on every port, and require authentication by certificate or token. Fixed when the
    /// cluster is created.
    #[arg(long)]
    pub(crate) secure: bool,
    /// Port of the first namenode. Further namenodes use the following ports, and datanodes start
    /// at this port plus 10. 0 picks free ports, also for the console. Fixed when the cluster is
    /// created. [default: 9000]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(0..=65_400))]
    pub(crate) port: Option<u16>,
    /// HTTP port of the first namenode's console. Further namenodes use the following ports. 0
    /// disables the console. [default: 9870]
    #[arg(long, value_name = "PORT")]
    pub(crate) http: Option<u16>,
    /// Hadoop RPC port of the first namenode, for hdfs://. Further namenodes use the following ports. 0
    /// disables it. Applies to this run only. [default: 8020, or --port plus 5; a free port if that is taken]
    #[arg(long, value_name = "PORT", conflicts_with = "secure", value_parser = clap::value_parser!(u16).range(0..=65_400))]
    pub(crate) hdfs: Option<u16>,
    /// Smallest block size that a Hadoop client may give a file. 0 allows any size. Applies to this
    /// run only. [default: 1 MiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) hdfs_block_size_min: Option<u64>,
    /// S3 port of the first namenode. Further namenodes use the following ports. 0 disables it.
    /// Applies to this run only. [default: 9878, or --port plus 78; a free port if that is taken]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(0..=65_400))]
    pub(crate) s3: Option<u16>,
    /// Send traces to this OTLP/HTTP collector, such as `http://127.0.0.1:4318`. Applies to this
    /// run only.
    #[arg(long, value_name = "URL")]
    pub(crate) otlp: Option<String>,
}

fn namenode_count(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5)) => Ok(count),
        _ => Err("must be 1, 3 or 5, because Raft needs a majority".to_owned()),
    }
}
