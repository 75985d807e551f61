//! `dfs quota`: limits on the names and the space below directories.

use std::ffi::OsString;

use cairn_client::{DirectoryUsage, LimitChange};
use cairn_daemon::config::ByteSize;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Map, json};

use crate::operands::expand;
use crate::output::{Align, JsonArray, Table, escape, json_name, size};
use crate::session::Session;

/// Set, clear and list the quotas of directories.
///
/// A quota limits the names, or the bytes across all replicas, in and below a directory. Only the
/// superuser can change quotas.
#[derive(Debug, Args)]
pub(crate) struct Quota {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Set limits. A directory that is over its new limit keeps its files and cannot grow.
    #[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
    Set {
        /// Most files, directories and links, including the directory itself, such as 5000 or 1M (a million).
        #[arg(long, value_name = "COUNT", group = "limits", value_parser = crate::quantity::positive_count)]
        names: Option<u64>,
        /// Most bytes across all replicas, such as 30G: with three replicas, that holds 10G of files.
        #[arg(long, value_name = "SIZE", group = "limits")]
        space: Option<ByteSize>,
        /// Set the limits for each present or future directory directly below, unless it has its own.
        #[arg(long)]
        each_child: bool,
        /// Directories to limit.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
    /// Remove limits; by default both.
    Clear {
        /// Remove the limit on names.
        #[arg(long)]
        names: bool,
        /// Remove the limit on space.
        #[arg(long)]
        space: bool,
        /// Remove the limits that --each-child has set.
        #[arg(long)]
        each_child: bool,
        /// Directories whose limits to remove.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
    /// Show limits and their use.
    #[command(alias = "list")]
    Ls {
        /// Print human-readable sizes, such as 1.5K and 12M.
        #[arg(short = 'h', long)]
        human_readable: bool,
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
        /// Directories to show. Without any, the superuser sees all that have a quota.
        paths: Vec<OsString>,
    },
}

impl Quota {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (names, space, each_child, paths) = match self.command {
            QuotaCommand::Set {
                names,
                space,
                each_child,
                paths,
            } => {
                let change = |limit| LimitChange { limit: Some(limit) };
                (
                    names.map(change),
                    space.map(ByteSize::bytes).map(change),
                    each_child,
                    paths,
                )
            }
            QuotaCommand::Clear {
                names,
                space,
                each_child,
                paths,
            } => {
                let removal = LimitChange { limit: None };
                (
                    (names || !space).then_some(removal),
                    (space || !names).then_some(removal),
                    each_child,
                    paths,
                )
            }
            QuotaCommand::Ls {
                human_readable,
                json,
                paths,
            } => {
                let found = find(session, &paths).await?;
                return Ok(if json {
                    print_json(session, &found)
                } else {
                    print(session, &found, human_readable)
                }?);
            }
        };
        for path in expand(session, &paths).await {
            let set = match each_child {
                true => {
                    session
                        .fs
                        .set_quota_of_each_child(&path, names, space)
                        .await
                }
                false => session.fs.set_quota(&path, names, space).await,
            };
            session.check(set);
        }
        Ok(())
    }
}

async fn find(session: &mut Session, typed: &[OsString]) -> anyhow::Result<Vec<DirectoryUsage>> {
    let mut found = Vec::new();
    if typed.is_empty() {
        found = session.fs.list_quotas().await?;
        found.sort_by(|a, b| a.path.cmp(&b.path));
    }
    for path in expand(session, typed).await {
        let usage = session.fs.usage(&path, false).await;
        match session.check(usage) {
            Some(Some(usage)) => found.push(DirectoryUsage {
                inode: 0,
                path,
                totals: usage.totals,
                quota: usage.quota,
            }),
            Some(None) => anyhow::bail!("the cluster is still counting its files after an upgrade"),
            None => {}
        }
    }
    Ok(found)
}

fn print(session: &mut Session, found: &[DirectoryUsage], human: bool) -> std::io::Result<()> {
    let right = Align::Right;
    let mut table = Table::new(&[right, right, right, right, Align::Left]);
    table.row(["NAMES", "NAME_QUOTA", "SPACE", "SPACE_QUOTA", "PATH"].map(str::to_owned));
    let limit =
        |limit: Option<u64>, human| limit.map_or_else(|| "none".to_owned(), |it| size(it, human));
    for directory in found {
        table.row([
            directory.totals.used_names().to_string(),
            limit(directory.quota.names, false),
            size(directory.totals.used_space(), human),
            limit(directory.quota.space, human),
            escape(&directory.path),
        ]);
        if directory.quota.limits_children() {
            table.row([
                "-".to_owned(),
                limit(directory.quota.each_child_names, false),
                "-".to_owned(),
                limit(directory.quota.each_child_space, human),
                format!("{}/*", escape(&directory.path).trim_end_matches('/')),
            ]);
        }
    }
    table.print(&mut session.out, "  ")
}

fn print_json(session: &mut Session, found: &[DirectoryUsage]) -> std::io::Result<()> {
    let mut array = JsonArray::default();
    for directory in found {
        let mut object = Map::new();
        json_name(&mut object, "path", &directory.path);
        object.insert("names".to_owned(), json!(directory.totals.used_names()));
        object.insert("name_quota".to_owned(), json!(directory.quota.names));
        object.insert(
            "space_bytes".to_owned(),
            json!(directory.totals.used_space()),
        );
        object.insert("space_quota_bytes".to_owned(), json!(directory.quota.space));
        let each = directory.quota.of_each_child();
        if directory.quota.limits_children() {
            let limits = json!({"name_quota": each.names, "space_quota_bytes": each.space});
            object.insert("each_child".to_owned(), limits);
        }
        array.element(&mut session.out, &object.into())?;
    }
    array.end(&mut session.out)
}
