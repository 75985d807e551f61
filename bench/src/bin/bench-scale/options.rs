//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::value_parser;

use crate::layout::Size;
use crate::scenarios::Scenario;

/// Measures three real namenodes under fake datanodes, writers and mounts.
///
/// Exits with 1 if a scenario fails or a goal is missed.
#[derive(Clone, clap::Parser)]
#[command(name = "bench-scale", args_override_self = true)]
pub struct Options {
    /// The dfs program.
    #[arg(long, env = "DFS")]
    pub dfs: PathBuf,
    /// Directory for the cached states, and for the namenodes and their logs.
    #[arg(long)]
    pub dir: PathBuf,
    /// A cluster to measure; may be repeated. The goals expect the last to be ten times the first.
    #[arg(long, value_name = "DATANODES,MOUNTS,CHUNKS,FILES")]
    #[arg(default_values = ["100,500,1M,5M", "1000,5000,10M,50M"])]
    pub size: Vec<Size>,
    /// One mount in this many is in use: it keeps its lease, and asks for the free space.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    pub mounts_per_active: u64,
    /// Code half of the chunks with rs-6-3.
    #[arg(long)]
    pub coded: bool,
    /// The scenarios to run, in order.
    #[arg(long, value_delimiter = ',')]
    #[arg(default_value = "election,requests,failover,rack,compaction,balance,follower")]
    pub scenarios: Vec<Scenario>,
    /// Only build the cached states.
    #[arg(long)]
    pub build_only: bool,
    /// The `cache` setting of the namenodes.
    #[arg(long, default_value = "256 MiB")]
    pub cache: String,
    /// Concurrent copies to each datanode.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=16))]
    pub copies: u32,
    /// Seconds that a fake copy takes. Rates are measured over three times as long.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=60))]
    copy_seconds: u64,
    /// Seconds after which a start or a scenario fails. The rack gets ten times as long.
    #[arg(long, default_value_t = 180, value_parser = value_parser!(u64).range(1..))]
    timeout: u64,
}

impl Options {
    pub fn copy_time(&self) -> Duration {
        Duration::from_secs(self.copy_seconds)
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}
