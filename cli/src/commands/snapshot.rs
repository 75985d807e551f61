//! `dfs snapshot`: takes, lists, compares, restores and deletes snapshots of directories.

mod list;
mod restore;

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use cairn_client::DifferenceKind;
use cairn_protocol::snapshot::{DIRECTORY_NAME, SCHEDULE_KEEP_MAX};
use clap::{ArgGroup, Args, Subcommand, value_parser};
use serde_json::{Map, Value, json};

use crate::output::{JsonArray, escape, json_name};
use crate::paths::join;
use crate::session::Session;

/// Take, list, compare, restore and delete snapshots of directories.
///
/// A snapshot is a read-only version of a directory and everything below it, at
/// DIRECTORY/.snapshot/NAME. Taking one copies nothing.
#[derive(Debug, Args)]
pub(crate) struct Snapshot {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Let the owner of a directory take snapshots of it. Superuser only.
    Allow {
        /// The directory.
        directory: OsString,
    },
    /// Undo `allow` for a directory that has no snapshots. Superuser only.
    Disallow {
        /// The directory.
        directory: OsString,
    },
    /// Take a snapshot, and print its path.
    Create {
        /// The directory.
        directory: OsString,
        /// The snapshot's name. The default is the time in UTC, such as s20260131-235959.000.
        name: Option<OsString>,
    },
    Ls(list::List),
    Diff(Diff),
    /// Rename a snapshot. A schedule never deletes one that was renamed.
    Rename {
        /// The directory.
        directory: OsString,
        /// The snapshot's name.
        old: OsString,
        /// Its new name.
        new: OsString,
    },
    Restore(restore::Restore),
    /// Delete snapshots. This cannot be undone.
    Rm {
        /// The directory.
        directory: OsString,
        /// The snapshots' names.
        #[arg(required = true)]
        names: Vec<OsString>,
    },
    Schedule(Schedule),
}

/// List what was created (+), deleted (-), modified (M) and renamed (R) between two snapshots.
#[derive(Debug, Args)]
struct Diff {
    /// Print a JSON array of objects.
    #[arg(long)]
    json: bool,
    /// The directory.
    directory: OsString,
    /// The first snapshot, or `.` for the present.
    from: OsString,
    /// The second snapshot, or `.` for the present.
    #[arg(default_value = ".")]
    to: OsString,
}

/// Have the cluster take a snapshot every hour or day, and delete the oldest.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("periods").required(true).multiple(true)))]
struct Schedule {
    /// How many hourly snapshots to keep, at most 500. 0 stops taking and deleting them.
    #[arg(long, group = "periods", value_name = "COUNT", value_parser = value_parser!(u32).range(..=i64::from(SCHEDULE_KEEP_MAX)))]
    hourly: Option<u32>,
    /// How many daily snapshots to keep, at most 500. Days begin at midnight UTC.
    #[arg(long, group = "periods", value_name = "COUNT", value_parser = value_parser!(u32).range(..=i64::from(SCHEDULE_KEEP_MAX)))]
    daily: Option<u32>,
    /// The directory.
    directory: OsString,
}

fn snapshot_path(directory: &[u8], name: &[u8]) -> Vec<u8> {
    join(&join(directory, DIRECTORY_NAME), name)
}

impl Snapshot {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let fs = session.fs.clone();
        match self.command {
            SnapshotCommand::Allow { directory } => {
                fs.allow_snapshots(session.path(&directory)?).await?
            }
            SnapshotCommand::Disallow { directory } => {
                fs.disallow_snapshots(session.path(&directory)?).await?
            }
            SnapshotCommand::Create { directory, name } => {
                let now = || {
                    jiff::Timestamp::now()
                        .strftime("s%Y%m%d-%H%M%S%.3f")
                        .to_string()
                        .into()
                };
                let (directory, name) = (session.path(&directory)?, name.unwrap_or_else(now));
                let gap = fs
                    .internal()
                    .create_checked_snapshot(&directory, name.as_bytes())
                    .await?;
                writeln!(
                    session.out,
                    "{}",
                    escape(&snapshot_path(&directory, name.as_bytes()))
                )?;
                if let Some(cause) = gap {
                    anyhow::bail!("the snapshot is taken, but incomplete: {cause}");
                }
            }
            SnapshotCommand::Ls(list) => list.run(session).await?,
            SnapshotCommand::Diff(diff) => diff.run(session).await?,
            SnapshotCommand::Rename {
                directory,
                old,
                new,
            } => {
                fs.rename_snapshot(session.path(&directory)?, old.as_bytes(), new.as_bytes())
                    .await?;
            }
            SnapshotCommand::Restore(restore) => restore.run(session).await?,
            SnapshotCommand::Rm { directory, names } => {
                let directory = session.path(&directory)?;
                for name in names {
                    session.check(fs.delete_snapshot(&directory, name.as_bytes()).await);
                }
            }
            SnapshotCommand::Schedule(new) => {
                let directory = session.path(&new.directory)?;
                let mut schedule = fs.list_snapshots(&directory).await?.schedule;
                schedule.hourly = new.hourly.unwrap_or(schedule.hourly);
                schedule.daily = new.daily.unwrap_or(schedule.daily);
                fs.set_snapshot_schedule(&directory, schedule).await?;
            }
        }
        Ok(())
    }
}

fn version(name: &OsStr) -> Option<&[u8]> {
    (name != ".").then(|| name.as_bytes())
}

impl Diff {
    async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let directory = session.path(&self.directory)?;
        let differences = session
            .fs
            .snapshot_diff(&directory, version(&self.from), version(&self.to))
            .await?;
        let relative = |path: &[u8]| match path {
            b"" => b".".to_vec(),
            path => [b"./", path].concat(),
        };
        let mut array = JsonArray::default();
        for difference in differences {
            let (sign, word) = match difference.kind {
                DifferenceKind::Created => ('+', "created"),
                DifferenceKind::Deleted => ('-', "deleted"),
                DifferenceKind::Modified => ('M', "modified"),
                DifferenceKind::Renamed => ('R', "renamed"),
            };
            let (path, target) = (
                relative(&difference.path),
                difference.target.as_deref().map(relative),
            );
            if self.json {
                let mut object = Map::new();
                object.insert("change".to_owned(), json!(word));
                json_name(&mut object, "path", &path);
                if let Some(target) = target {
                    json_name(&mut object, "target", &target);
                }
                array.element(&mut session.out, &Value::Object(object))?;
            } else {
                let target = target.map(|target| format!(" -> {}", escape(&target)));
                writeln!(
                    session.out,
                    "{sign}\t{}{}",
                    escape(&path),
                    target.unwrap_or_default()
                )?;
            }
        }
        if self.json {
            array.end(&mut session.out)?;
        }
        Ok(())
    }
}
