//! `dfs mirror`: a read-only copy of a directory in a second cluster.

use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context, Result};
use cairn_client::status::MirrorStatus;
use cairn_client::{Caller, FileSystem};
use cairn_transfer::location::{ClusterPath, Location};
use cairn_transfer::mirror::damage::Damage;
use cairn_transfer::mirror::round::{Mirroring, RoundOptions};
use cairn_transfer::mirror::site::{Refusal, Site};
use cairn_transfer::mirror::switch;
use cairn_transfer::text::escape;
use clap::builder::TypedValueParser;
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};

use super::{CLOSING, unless_interrupted};
use crate::global::Global;
use crate::output::{Align, Table, duration_short, print_json};
use crate::progress::{Console, Format};
use crate::quantity;
use crate::session::{Ending, complain, told};

/// Keep a read-only copy of a directory in a second cluster. Superuser only.
///
/// A directory is cairn:/PATH in the configured cluster, or cairn://NAME/PATH in the cluster of
/// ~/.config/cairn/clusters/NAME.toml or /etc/cairn/clusters/NAME.toml. Each round takes a snapshot
/// of the source, sends what has changed since the last one, and takes a snapshot of the target.
///
/// For a planned switch: demote the source, run once, and promote the target. After a disaster:
/// promote the target. For the way back: demote the old source, and run in the other direction.
#[derive(Debug, Args)]
pub(crate) struct Mirror {
    #[command(subcommand)]
    command: MirrorCommand,
}

#[derive(Debug, Args)]
struct Pair {
    /// The directory that is copied.
    #[arg(value_parser = cluster_path())]
    source: ClusterPath,
    /// Its read-only copy.
    #[arg(value_parser = cluster_path())]
    target: ClusterPath,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Pair a directory with an empty or missing one, which becomes read-only.
    Init(Pair),
    Run(Run),
    /// List the mirrors of a cluster, with the age of their last mirrored snapshot.
    Status {
        /// Only the mirrors at or below this directory.
        #[arg(value_parser = cluster_path(), default_value = "cairn:/")]
        directory: ClusterPath,
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
    },
    /// Make a target writable, with the contents of its last mirrored snapshot.
    ///
    /// This needs only the target's cluster, and does not stop the writers of the source. On a
    /// demoted directory, it undoes the demotion.
    Promote {
        /// The target.
        #[arg(value_parser = cluster_path())]
        directory: ClusterPath,
        /// Complete a planned switch although files of the target are lost.
        #[arg(long)]
        force: bool,
    },
    /// Make a source read-only, after mounts have flushed their changes.
    Demote {
        /// The source.
        #[arg(value_parser = cluster_path())]
        directory: ClusterPath,
        /// Go on if a mount does not confirm its flush. Its buffered changes may then be refused.
        #[arg(long)]
        force: bool,
    },
    /// End the mirror on one side, and delete its snapshots there. The files stay.
    Remove {
        /// A source, or a target that is promoted or has no complete copy.
        #[arg(value_parser = cluster_path())]
        directory: ClusterPath,
    },
}

/// Bring the target up to date. This stops any other run for the same target.
#[derive(Debug, Args)]
struct Run {
    #[command(flatten)]
    pair: Pair,
    /// Start a round this often, such as 1m, until stopped. A failed round is tried again.
    #[arg(long, value_name = "TIME", value_parser = interval)]
    every: Option<Duration>,
    /// Overwrite changes that only the target has, after keeping them in a snapshot `diverged-TIME`.
    #[arg(long, conflicts_with = "every")]
    discard: bool,
    /// Copy at most this many bytes per second, such as 100MiB/s.
    #[arg(long, value_name = "RATE", value_parser = super::sync::rate)]
    bwlimit: Option<u64>,
    /// Print a JSON object on one line for each round.
    #[arg(long)]
    json: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    let time = quantity::time(text)?;
    match (1..=366 * 86_400).contains(&time.as_secs()) {
        true => Ok(time),
        false => Err("it must be between a second and a year".to_owned()),
    }
}

fn cluster_path() -> impl TypedValueParser<Value = ClusterPath> {
    super::sync::operand().try_map(|it| match it.location {
        Location::Cluster(path) => Ok(path),
        _ => Err("a mirror is between clusters: write cairn:/PATH or cairn://NAME/PATH"),
    })
}

/// Keeps the connections of a command, so that their sessions end with it.
struct Connections<'a> {
    global: &'a Global,
    open: Vec<FileSystem>,
}

impl<'a> Connections<'a> {
    fn new(global: &'a Global) -> Self {
        Self {
            global,
            open: Vec::new(),
        }
    }

    async fn connect(&mut self, path: &ClusterPath) -> Result<(FileSystem, Caller)> {
        let connecting =
            crate::cluster::connect_named(self.global, path.cluster.as_deref(), "dfs mirror");
        let (fs, caller) = connecting.await.with_context(|| path.to_string())?;
        self.open.push(fs.clone());
        Ok((fs, caller))
    }

    async fn connect_as_superuser(&mut self, path: &ClusterPath) -> Result<FileSystem> {
        match self.connect(path).await? {
            (fs, caller) if caller.uid == 0 => Ok(fs),
            _ => Err(Refusal(format!("{path}: only the superuser may manage mirrors")).into()),
        }
    }

    async fn open(&mut self, path: &ClusterPath) -> Result<Site> {
        Site::new(
            self.connect_as_superuser(path).await?,
            path,
            Console::new(false, Format::Paths),
        )
        .await
    }

    async fn close(&mut self) {
        for fs in self.open.drain(..) {
            if let Ok(Err(error)) = timeout(CLOSING, fs.close()).await {
                tracing::debug!(%error, "session not closed");
            }
        }
    }
}

impl Mirror {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        let mut connections = Connections::new(global);
        let result = unless_interrupted(self.command.run(&mut connections)).await;
        connections.close().await;
        result.map_or_else(Ok, |result| result.map(|()| Ending::Done))
    }
}

impl MirrorCommand {
    async fn run(self, connections: &mut Connections<'_>) -> anyhow::Result<()> {
        let text = match self {
            Self::Run(run) => return run.run(connections).await,
            Self::Status { directory, json } => return status(connections, &directory, json).await,
            Self::Init(pair) => {
                let source = connections.open(&pair.source).await?;
                switch::init(
                    source,
                    connections.connect_as_superuser(&pair.target).await?,
                    &pair.target,
                )
                .await?
            }
            Self::Promote { directory, force } => {
                switch::promote(connections.open(&directory).await?, force).await?
            }
            Self::Demote { directory, force } => {
                switch::demote(connections.open(&directory).await?, force).await?
            }
            Self::Remove { directory } => {
                switch::remove(connections.open(&directory).await?).await?
            }
        };
        Ok(writeln!(io::stdout(), "{text}")?)
    }
}

impl Run {
    async fn run(self, connections: &mut Connections<'_>) -> anyhow::Result<()> {
        let options = RoundOptions {
            discards: self.discard,
            bandwidth: self.bwlimit,
        };
        let (mut mirroring, mut sites) = (Mirroring::new(options), None);
        loop {
            let began = Instant::now();
            let round = async {
                let [source, target] = match &mut sites {
                    Some(sites) => sites,
                    none => none.insert([
                        connections.open(&self.pair.source).await?,
                        connections.open(&self.pair.target).await?,
                    ]),
                };
                mirroring.round(source, target).await
            };
            match round.await {
                Ok(round) if self.json => writeln!(io::stdout(), "{}", round.to_json())?,
                Ok(round) => writeln!(io::stdout(), "{round}")?,
                Err(error) if self.every.is_none() || error.is::<Refusal>() => return Err(error),
                Err(error) => {
                    complain(told(&error));
                    // The session may have ended, or a cluster may have been recovered.
                    sites = None;
                    connections.close().await;
                }
            }
            match self.every {
                Some(every) => sleep_until(began + every).await,
                None => return Ok(()),
            }
        }
    }
}

async fn status(
    connections: &mut Connections<'_>,
    top: &ClusterPath,
    json: bool,
) -> anyhow::Result<()> {
    let (fs, _) = connections.connect(top).await?;
    let mut report = fs.cluster_report(Vec::new()).await?;
    report
        .mirrors
        .retain(|it| crate::paths::is_below(&it.path, &top.path));
    anyhow::ensure!(
        !report.mirrors.is_empty() || top.path == b"/",
        "no mirror is at or below {top}"
    );
    let mut damages = Vec::new();
    for mirror in &report.mirrors {
        let found = Damage::find(&fs, mirror.directory.into()).await;
        let warn = |error: &anyhow::Error| {
            complain(format!(
                "{}: not checked for lost files: {}",
                escape(&mirror.path),
                told(error)
            ))
        };
        damages.push(found.inspect_err(warn).ok());
    }
    let checked = report.mirrors.iter().zip(damages);
    let (out, now_ms) = (&mut io::stdout(), report.status.time_ms);
    if json {
        let all = checked.map(|(mirror, damage)| {
            let mut status = json!(MirrorStatus::new(mirror, now_ms));
            status["lost_files"] = json!(damage.map(|it| it.count));
            status
        });
        print_json(out, &json!(all.collect::<Vec<_>>()))?;
    } else if report.mirrors.is_empty() {
        writeln!(out, "No mirrors.")?;
    } else {
        print(out, "", &report.mirrors, now_ms)?;
        for (mirror, damage) in checked {
            if let Some(damage) = damage.filter(|it| it.count > 0) {
                writeln!(out, "In {}, {damage}.", escape(&mirror.path))?;
            }
        }
    }
    Ok(())
}

/// The table of `dfs mirror status` and `dfs status`.
pub(super) fn print(
    out: &mut impl Write,
    indent: &str,
    mirrors: &[cairn_client::Mirror],
    now_ms: u64,
) -> io::Result<()> {
    let mut table = Table::new(&[Align::Left; 4]);
    let headings = [&format!("{indent}DIRECTORY"), "STATE", "LAG", "OTHER SIDE"];
    table.row(headings.map(str::to_owned));
    for it in mirrors.iter().map(|it| MirrorStatus::new(it, now_ms)) {
        let lag = match it.data_time_ms {
            Some(_) => duration_short(it.lag_seconds),
            None => "no copy yet".to_owned(),
        };
        table.row([
            format!("{indent}{}", it.path),
            it.state.to_owned(),
            lag,
            it.peer,
        ]);
    }
    table.print(out, "  ")
}
