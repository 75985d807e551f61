//! `dfs sync`: makes a tree equal to another one.

mod filters;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;

use cairn_transfer::endpoint::{Endpoint, System};
use cairn_transfer::location::Location;
use cairn_transfer::sync::{Deletion, Options, sync};
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use serde_json::{Value, json};
use tokio::time::timeout;

use self::filters::Filters;
use super::{CLOSING, raise_open_files_limit, unless_interrupted};
use crate::global::Global;
use crate::hdfs::Hdfs;
use crate::progress::{Console, Format};
use crate::session::{Ending, Usage, complain, watched};
use crate::{cluster, quantity, users};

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
    #[arg(value_parser = operand())]
    source: Operand,
    /// The copy. It is created if it is missing, with the directories above it.
    #[arg(value_parser = operand())]
    target: Operand,
    /// Delete what the source does not have. This comes last, and only if nothing has failed.
    #[arg(long)]
    delete: bool,
    /// Let --delete empty the target if the source is empty.
    #[arg(long)]
    allow_empty: bool,
    /// On a terminal, do not ask before --delete removes most of the target.
    #[arg(long)]
    yes: bool,
    /// Apply the source's permissions even where they open a replaced file, or a directory with other files, to more users.
    #[arg(long)]
    widen_permissions: bool,
    /// List the differences, and change nothing.
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Compare files by their CRC32C. With --dry-run, this verifies a copy.
    #[arg(short = 'c', long)]
    checksum: bool,
    /// Copy each file, even if its size and time match.
    #[arg(short = 'I', long, conflicts_with = "checksum")]
    ignore_times: bool,
    #[command(flatten)]
    filters: Filters,
    /// Copy a local mount point without its contents, and delete nothing in one.
    #[arg(short = 'x', long)]
    one_file_system: bool,
    /// No effect: the copy always keeps what rsync's -aHAXS keeps. -r, -H, -A, -X and -S are accepted too.
    #[arg(short = 'a', long, short_aliases = ['r', 'H', 'A', 'X', 'S'], action = clap::ArgAction::Count)]
    archive: u8,
    /// No effect: sizes always have units, as with rsync's -h.
    #[arg(short = 'h', long, action = clap::ArgAction::Count)]
    human_readable: u8,
    /// List each change, as -v does. A terminal shows a progress bar in any case.
    #[arg(short = 'P', long)]
    progress: bool,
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

/// The source or the target.
#[derive(Clone, Debug)]
pub(super) struct Operand {
    pub(super) location: Location,
    /// It was typed with a trailing slash, so it cannot be the name of a file.
    names_directory: bool,
}

pub(super) fn operand() -> impl TypedValueParser<Value = Operand> {
    OsStringValueParser::new().try_map(|typed: OsString| {
        let typed = typed.as_bytes();
        let names_directory = typed.ends_with(b"/") || typed.ends_with(b"/.");
        Location::parse(typed).map(|location| Operand {
            location,
            names_directory,
        })
    })
}

impl Operand {
    async fn connect(&self, global: &Global) -> anyhow::Result<Endpoint> {
        let system = match &self.location {
            Location::Local(_) => Ok(System::Local),
            Location::Cluster(it) => {
                cluster::connect_named(global, it.cluster.as_deref(), "dfs sync")
                    .await
                    .map(|(fs, caller)| System::Cluster(fs.as_one_deletion(), caller))
            }
            Location::Hdfs { authority, .. } => Hdfs::new(authority.clone(), global.timeout)
                .await
                .map(|it| System::Foreign(it)),
        };
        Endpoint::new(&self.location, system).await
    }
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
        raise_open_files_limit();
        let connecting = async {
            anyhow::Ok((
                self.source.connect(global).await?,
                self.target.connect(global).await?,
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
        if self.target.names_directory && source.is_directory() == Some(false) {
            return Usage::error(
                "the target names a directory, but the source is not one: add the name of the copy",
            );
        }
        let filters = self.filters.clone();
        let excludes = cairn_daemon::blocking(move || filters.read())
            .await
            .map_err(Usage)?;
        for top in [source, target].into_iter().flat_map(Endpoint::spellings) {
            excludes.check_relative_to(&top).map_err(Usage)?;
        }
        let options = Options {
            deletion: if self.delete {
                Deletion::Last
            } else {
                Deletion::Never
            },
            widens_permissions: self.widen_permissions,
            is_dry_run: self.dry_run,
            compares_checksums: self.checksum,
            ignores_times: self.ignore_times,
            stays_on_file_system: self.one_file_system,
            allows_empty_source: self.allow_empty,
            confirms_deletion: !self.yes
                && !self.allow_empty
                && watched()
                && io::stdin().is_terminal(),
            excludes,
            bandwidth: self.bwlimit,
            umask: users::umask(),
            ..Options::default()
        };
        let format = match (self.dry_run || self.verbose || self.progress, self.json) {
            (false, _) => Format::Silent,
            (true, false) => Format::Text,
            (true, true) => Format::Json,
        };
        let report = sync(
            source,
            target,
            options,
            Console::new(self.quiet || self.dry_run, format),
        )
        .await?;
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
