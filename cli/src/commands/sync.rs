//! `dfs sync`: makes a tree equal to another one.

use std::io::{self, Write};
use std::sync::Arc;

use clap::Args;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{CLOSING, unless_interrupted};
use crate::arguments::Global;
use crate::quantity;
use crate::session::{Ending, Usage, complain};
use crate::sync::endpoint::{self, Endpoint};
use crate::sync::exclude::{Excludes, Pattern};
use crate::sync::location::{Destination, Location};
use crate::sync::report::{Format, Report};
use crate::sync::{Deletion, Options, Run};

/// Make a target equal to a source, copying only what differs.
///
/// Each of the two is file:PATH on this machine, cairn:/PATH in the configured cluster, or
/// cairn://NAME/PATH in the cluster of ~/.config/cairn/clusters/NAME.toml or
/// /etc/cairn/clusters/NAME.toml. The source may also be hdfs://NAMENODE/PATH. TARGET gets the
/// contents of SOURCE, with or without trailing slashes.
///
/// Files match if their sizes and modification times do. The copy keeps modes, times, ACLs,
/// extended attributes, holes, block sizes and links; as root, also owners. A file gets its name
/// only when it is complete, verified and on disk. To resume, run the same command again.
///
/// The exit status is 1 if anything failed, and in a dry run if anything differs.
#[derive(Debug, Args)]
pub(crate) struct SyncCommand {
    /// The directory or file to copy.
    #[arg(value_parser = Location::parser())]
    source: Location,
    /// The copy. It is created if it is missing, with the directories above it.
    #[arg(value_parser = Destination::parser())]
    target: Destination,
    /// Delete what the source does not have. This comes last, and only if nothing has failed.
    #[arg(long)]
    delete: bool,
    /// Let --delete empty the target if the source is empty.
    #[arg(long)]
    allow_empty: bool,
    /// List the differences, and change nothing.
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Compare files by their CRC32C. With --dry-run, this verifies a copy.
    #[arg(short = 'c', long)]
    checksum: bool,
    /// Neither copy nor delete names that match, such as `*.tmp`, `/logs` or `cache/`. May be repeated.
    #[arg(long, value_name = "GLOB", value_parser = Pattern::parse)]
    exclude: Vec<Pattern>,
    /// Copy at most this many bytes per second, such as 100MiB/s.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    bwlimit: Option<u64>,
    /// List each change.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Show neither progress nor the summary.
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print one JSON object per line: the listed changes, then the summary.
    #[arg(long)]
    json: bool,
}

/// rsync and DistCp take a bare number for KiB and MB, so it is refused. 0 means no limit.
pub(super) fn rate(text: &str) -> Result<u64, String> {
    match quantity::bandwidth(text)? {
        rate if rate > 0 && !text.contains(char::is_alphabetic) => {
            Err("add a unit, as in 100MiB/s".to_owned())
        }
        rate => Ok(rate),
    }
}

impl SyncCommand {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        if matches!(self.target.location, Location::Hdfs { .. }) {
            return Usage::error(
                "hdfs:// can only be the source; write a cluster's path as cairn:/PATH",
            );
        }
        // Each level of a local tree keeps a directory open. With the old limit, most trees still work.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        let _ = setrlimit(Resource::Nofile, limit);
        let connecting = async {
            let source = Endpoint::connect(global, self.source.clone()).await?;
            anyhow::Ok((
                source,
                Endpoint::connect(global, self.target.location.clone()).await?,
            ))
        };
        let (source, target) = match unless_interrupted(connecting).await {
            Ok(connected) => connected?,
            Err(ending) => return Ok(ending),
        };
        let result = unless_interrupted(self.sync(&source, &target)).await;
        if let Some(fs) = target.cluster()
            && let Ok(Err(error)) = timeout(CLOSING, fs.clone().close()).await
        {
            tracing::debug!(%error, "session not closed");
        }
        result.unwrap_or_else(|ending| {
            complain("interrupted; finished files are kept, and the same command resumes");
            Ok(ending)
        })
    }

    async fn sync(&self, source: &Endpoint, target: &Endpoint) -> anyhow::Result<Ending> {
        if self.target.names_directory && source.is_file() {
            return Usage::error(
                "the target names a directory, but the source is not one: add the name of the copy",
            );
        }
        for top in [source, target].into_iter().flat_map(Endpoint::spellings) {
            let mut patterns = self.exclude.iter();
            if let Err(cause) = patterns.try_for_each(|it| it.check_relative_to(&top)) {
                return Usage::error(cause);
            }
        }
        let roots = endpoint::open(source, target, self.dry_run).await?;
        let excludes = Excludes(self.exclude.clone());
        if self.delete && !self.allow_empty {
            endpoint::check_not_empty(source, &roots, &excludes).await?;
        }
        let options = Options {
            deletion: if self.delete {
                Deletion::Last
            } else {
                Deletion::Never
            },
            is_dry_run: self.dry_run,
            compares_checksums: self.checksum,
            ignores_directory_times: false,
            excludes,
            bandwidth: self.bwlimit,
        };
        let format = match (self.dry_run || self.verbose, self.json) {
            (false, _) => Format::Silent,
            (true, false) => Format::Text,
            (true, true) => Format::Json,
        };
        let (from, to) = (self.source.to_string(), self.target.location.to_string());
        let report = Arc::new(Report::new(from, to, format, self.quiet || self.dry_run));
        let owners = Arc::new(endpoint::owners(source, target, self.dry_run));
        Run::new(roots, options, owners, report.clone(), None)
            .execute()
            .await;
        let is_complete = report.finish();
        if self.json {
            let mut summary = report.summary_json();
            summary.insert("dry_run".to_owned(), json!(self.dry_run));
            summary.insert("complete".to_owned(), json!(is_complete));
            writeln!(io::stdout(), "{}", Value::Object(summary))?;
        } else if !self.quiet {
            let prefix = if self.dry_run { "Dry run: " } else { "" };
            writeln!(io::stdout(), "{prefix}{}", report.summary())?;
        }
        Ok(
            match is_complete && !(self.dry_run && report.has_changes()) {
                true => Ending::Done,
                false => Ending::Failed,
            },
        )
    }
}
