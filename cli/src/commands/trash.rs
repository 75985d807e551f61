//! `dfs trash`: lists, restores and purges deleted files.

mod locate;
mod restore;

use std::ffi::OsString;
use std::io::Write;

use anyhow::{Context, bail};
use cairn_client::{TrashEntry, TrashFilter, counted};
use clap::{Args, Subcommand};
use serde_json::json;

use self::locate::Scope;
use self::restore::Restore;
use crate::operands::expand;
use crate::output::{
    Align, JsonArray, Table, escape, is_directory, json_attributes, size, time_to_minute,
};
use crate::paths::base_name;
use crate::session::{self, Session};

/// List, restore and purge deleted files.
///
/// Every deleted or replaced name stays in the trash for the cluster's `trash_retention`, or until
/// its space is needed. You see what you deleted and what you own; the superuser sees everything.
/// `ls` and `restore` also take patterns, and paths through symbolic links or a mount on this machine.
#[derive(Debug, Args)]
pub(crate) struct Trash {
    #[command(subcommand)]
    command: TrashCommand,
}

#[derive(Debug, Subcommand)]
enum TrashCommand {
    /// List the entries at and below a path, oldest first.
    #[command(alias = "list")]
    Ls(Ls),
    /// Restore a file, a tree, or everything that was deleted below a path.
    ///
    /// Without options this undoes the last deletion of PATH or, if PATH is a directory that still
    /// exists, the last deletion below it. --since and --deleted-by undo every matching deletion.
    /// Journals, lock files and other files that a program wrote and removed in its normal work stay
    /// away unless you name them. Existing files are never overwritten, so replaced versions are
    /// listed and stay in the trash. The exit status is 1 if
    /// anything is missing, and the same command continues an incomplete restore.
    Restore(Restore),
    /// Delete the entries at and below paths for good.
    Purge(Purge),
    /// Turn the trash off for directories and everything below them.
    Off {
        /// Directories that you own.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
    /// Undo `dfs trash off` for directories.
    On {
        /// Directories that you own.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
struct Conditions {
    /// Only what was deleted since TIME: an age such as 2h, or a date such as "2026-01-31 12:00".
    #[arg(long, value_name = "TIME", value_parser = crate::instant::parse_past)]
    since: Option<u64>,
    /// Only what this user deleted, by name or ID.
    #[arg(long, value_name = "NAME")]
    deleted_by: Option<String>,
    /// Only the entry with this ID from `dfs trash ls`.
    #[arg(long, conflicts_with_all = ["since", "deleted_by"])]
    id: Option<u64>,
}

#[derive(Debug, Args)]
struct Ls {
    /// Also list the contents of deleted directories.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Print human-readable sizes, such as 1.5K and 12M.
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Print a JSON array of objects.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    conditions: Conditions,
    /// Only names that contain TEXT in any case, including those in deleted directories.
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Where the files were.
    #[arg(default_value = "/")]
    path: OsString,
}

#[derive(Debug, Args)]
struct Purge {
    #[command(flatten)]
    conditions: Conditions,
    /// Where the files were; `/` purges all your entries, and as the superuser those of all users.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

impl Conditions {
    async fn filter(&self, session: &Session) -> anyhow::Result<TrashFilter> {
        let mut deleter = None;
        if let Some(name) = &self.deleted_by {
            let users = session
                .accounts
                .resolve(&session.fs, &[name], &[], false)
                .await?;
            deleter = Some(users.uid(name).context("--deleted-by")?);
        }
        Ok(TrashFilter {
            id: self.id,
            deleter,
            since_ns: self.since,
        })
    }
}

impl Trash {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        match self.command {
            TrashCommand::Ls(ls) => ls.run(session).await,
            TrashCommand::Restore(restore) => restore.run(session).await,
            TrashCommand::Purge(purge) => purge.run(session).await,
            TrashCommand::Off { paths } => set_exempt(session, &paths, true).await,
            TrashCommand::On { paths } => set_exempt(session, &paths, false).await,
        }
    }
}

async fn set_exempt(session: &mut Session, typed: &[OsString], exempt: bool) -> anyhow::Result<()> {
    for path in expand(session, typed).await {
        let set = session.fs.set_trash_exempt(&path, exempt).await;
        if session.check(set).is_some()
            && !exempt
            && session.fs.trash_page(&path, 0, false).await?.is_exempt
        {
            session.report(format!(
                "{}: the trash is still off for a directory above it",
                escape(&path)
            ));
        }
    }
    Ok(())
}

impl Ls {
    async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut scope = Scope::literal(session, &self.path)?;
        let filter = self.conditions.filter(session).await?;
        let complete = self.recursive || filter.id.is_some() || self.name.is_some();
        let mut page = scope.list(session, complete, filter).await?;
        if page.entries.is_empty() {
            for other in Scope::alternatives(session, &self.path).await? {
                let found = other.list(session, complete, filter).await?;
                if !found.entries.is_empty() {
                    (scope, page) = (other, found);
                    break;
                }
            }
        }
        let path = scope.path;
        if page.retention_ms == 0 {
            session::complain(
                "the trash is off; `dfs admin settings trash_retention=24h` turns it on",
            );
        } else if page.is_exempt {
            session::complain(format!(
                "{}: the trash is off here (dfs trash on)",
                escape(&path)
            ));
        }
        let mut entries = page.entries;
        let text = self.name.unwrap_or_default().to_lowercase();
        let has_text = |path: &[u8]| {
            String::from_utf8_lossy(&base_name(path))
                .to_lowercase()
                .contains(&text)
        };
        entries.retain(|entry| has_text(&entry.path));
        entries.sort_by(|a, b| (a.deleted_ns, &a.path).cmp(&(b.deleted_ns, &b.path)));
        if self.json {
            return print_json(session, &entries);
        }
        let deleters: Vec<u32> = entries.iter().map(|entry| entry.deleter).collect();
        let users = session
            .accounts
            .describe(&session.fs, &deleters, &[])
            .await?;
        let (left, right) = (Align::Left, Align::Right);
        let mut table = Table::new(&[right, left, left, left, right, left]);
        table.row(["ID", "WHEN", "BY", "HOW", "SIZE", "PATH"].map(str::to_owned));
        for entry in &entries {
            let (bytes, slash) = match is_directory(&entry.attributes) {
                true => ("-".to_owned(), "/"),
                false => (size(entry.attributes.size, self.human_readable), ""),
            };
            table.row([
                entry.id.to_string(),
                time_to_minute(entry.deleted_ns),
                escape(users.user_name(entry.deleter).as_bytes()),
                if entry.is_replaced {
                    "replaced"
                } else {
                    "deleted"
                }
                .to_owned(),
                bytes,
                escape(&entry.path) + slash,
            ]);
        }
        Ok(table.print(&mut session.out, "  ")?)
    }
}

fn print_json(session: &mut Session, entries: &[TrashEntry]) -> anyhow::Result<()> {
    let mut array = JsonArray::default();
    for entry in entries {
        let mut object = json_attributes("path", &entry.path, &entry.attributes);
        object.insert("id".to_owned(), json!(entry.id));
        object.insert("deleter_uid".to_owned(), json!(entry.deleter));
        object.insert("deleted_ns".to_owned(), json!(entry.deleted_ns));
        object.insert("replaced".to_owned(), json!(entry.is_replaced));
        array.element(&mut session.out, &object.into())?;
    }
    Ok(array.end(&mut session.out)?)
}

/// A purge cannot be undone, so it only names what a pattern, a link or a mount's path may mean.
async fn refuse_guess(session: &mut Session, typed: &OsString) -> anyhow::Result<()> {
    for other in Scope::alternatives(session, typed).await? {
        if let Some(entry) = other
            .list(session, true, TrashFilter::default())
            .await?
            .entries
            .first()
        {
            session.report(format!(
                "{}: a purge needs the path as `dfs trash ls` shows it, such as {}",
                escape(typed.as_encoded_bytes()),
                escape(&entry.path)
            ));
            break;
        }
    }
    Ok(())
}

impl Purge {
    async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let filter = self.conditions.filter(session).await?;
        let mut purged = 0;
        for typed in &self.paths {
            let scope = Scope::literal(session, typed)?;
            let count = session.fs.purge_trash(&scope.path, filter).await?;
            purged += count;
            if count == 0
                && scope
                    .list(session, true, TrashFilter::default())
                    .await?
                    .entries
                    .is_empty()
            {
                refuse_guess(session, typed).await?;
            }
        }
        if let (Some(id), 0) = (filter.id, purged) {
            bail!("no trash entry of yours has the ID {id} there");
        }
        Ok(writeln!(
            session.out,
            "{} purged",
            counted(purged as u64, "entry", "entries")
        )?)
    }
}
