//! `dfs expire`: rules that delete old files.

use std::ffi::OsString;
use std::io::Write;

use anyhow::{Result, anyhow};
use cairn_client::counted;
use cairn_protocol::messages::expiry::{ExpiryAction, ExpiryRule, ExpiryStatus};
use cairn_transfer::expiry::{self, NewRule};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::output::{Align, Table, escape, print_json, size_with_unit, time_to_minute};
use crate::session::{Session, complain, told};

/// Delete old files by rule, into the trash.
///
/// Age counts from a file's last change or move, not from its last read. Only `dfs expire run`
/// deletes, so start it daily.
#[derive(Debug, Args)]
pub(crate) struct Expire {
    #[command(subcommand)]
    command: ExpireCommand,
}

#[derive(Debug, Subcommand)]
enum ExpireCommand {
    /// Set the rule of a directory that you own, in place of its own and any inherited rules.
    Set {
        /// The age at which files expire, such as 30d, 12h or 90min.
        #[arg(long, value_name = "AGE", value_parser = expiry::parse_age)]
        after: u64,
        /// Apply it only to paths below the directory that start with this text, such as tmp/.
        /// The directory's rules for other prefixes stay.
        #[arg(long, value_name = "TEXT", value_parser = prefix)]
        prefix: Option<String>,
        /// Also delete where the trash is off.
        #[arg(long)]
        allow_permanent: bool,
        /// The directory.
        path: OsString,
    },
    /// Apply a directory's suspended rules again, in your name.
    Resume {
        /// The directory, by its current path.
        path: OsString,
    },
    /// List the rules, with their last complete run.
    #[command(alias = "list")]
    Ls {
        /// Print a JSON array.
        #[arg(long)]
        json: bool,
    },
    /// Remove the rules of a directory. A run in progress deletes nothing more under them.
    Clear {
        /// The directory.
        path: OsString,
    },
    /// Delete what has expired under the rules that you set; the superuser runs all rules.
    Run {
        /// Print what would be deleted. Change nothing.
        #[arg(short = 'n', long)]
        dry_run: bool,
        /// Print one JSON object per line: the names of a dry run, and a summary for each directory.
        #[arg(long)]
        json: bool,
        /// Run only the rules of this directory.
        path: Option<OsString>,
    },
}

impl Expire {
    pub(crate) async fn run(self, session: &mut Session) -> Result<()> {
        let fs = session.fs.clone();
        match self.command {
            ExpireCommand::Set {
                after,
                prefix,
                allow_permanent,
                path,
            } => {
                let rule = NewRule {
                    prefix: prefix.as_deref(),
                    after_ms: after,
                    allows_permanent: allow_permanent,
                    uid: session.uid,
                };
                let path = session.path(&path)?;
                if let Some(old) = expiry::set(&fs, &path, rule).await? {
                    let (path, rules) = (escape(&path), expiry::describe(&old));
                    complain(format!(
                        "{path}: the new rule for all files replaces these: {rules}"
                    ));
                }
            }
            ExpireCommand::Resume { path } => {
                let path = session.path(&path)?;
                for status in expiry::select(&fs, Some(&path)).await? {
                    let rules = expiry::describe(&status.policy);
                    expiry::resume(&fs, &path, status).await?;
                    writeln!(session.out, "{}: deletes {rules}", escape(&path))?;
                }
            }
            ExpireCommand::Ls { json: false } => print(session, &expiry::select(&fs, None).await?)?,
            ExpireCommand::Ls { json: true } => {
                let all = expiry::select(&fs, None).await?;
                print_json(
                    &mut session.out,
                    &all.iter().map(to_json).collect::<Value>(),
                )?;
            }
            ExpireCommand::Clear { path } => {
                for status in expiry::select(&fs, Some(&session.path(&path)?)).await? {
                    let cleared = fs
                        .internal()
                        .change_expiry(ExpiryAction::Clear, status.policy);
                    session.check(cleared.await);
                }
            }
            ExpireCommand::Run {
                dry_run,
                json,
                path,
            } => {
                let path = path.map(|it| session.path(&it)).transpose()?;
                for status in expiry::select(&fs, path.as_deref()).await? {
                    match status.may_run || path.is_some() {
                        true => run(session, &status, dry_run, json).await?,
                        false => complain(format!(
                            "{}: skipped: another user set its rule",
                            escape(&status.policy.path)
                        )),
                    }
                }
            }
        }
        Ok(())
    }
}

/// A prefix is compared as text, so anything that looks like a path or a pattern would match nothing.
fn prefix(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.starts_with('/') || text.starts_with("./") || text.contains('*') {
        return Err(
            "write the start of a path below the directory, such as tmp/, without a wildcard",
        );
    }
    Ok(text.to_owned())
}

fn to_json(status: &ExpiryStatus) -> Value {
    let (policy, nonzero) = (&status.policy, |ms: u64| Some(ms).filter(|it| *it > 0));
    let rule = |it: &ExpiryRule| {
        json!({
            "id": it.id,
            "prefix": it.prefix,
            "after_ms": nonzero(it.after_ms),
            "uploads_after_ms": nonzero(it.uploads_after_ms),
            "disabled": it.is_disabled,
        })
    };
    json!({
        "path": escape(&policy.path),
        "current_path": Some(escape(&status.direct_path)).filter(|it| !it.is_empty()),
        "set_by_uid": policy.setter.uid,
        "last_run_ms": nonzero(policy.completed_ms),
        "allow_permanent": policy.allows_permanent,
        "suspension": Some(&status.suspension).filter(|it| !it.is_empty()),
        "overdue": status.is_overdue,
        "rules": policy.rules.iter().map(rule).collect::<Value>(),
    })
}

async fn run(
    session: &mut Session,
    status: &ExpiryStatus,
    is_dry: bool,
    is_json: bool,
) -> Result<()> {
    let (fs, path) = (session.fs.clone(), escape(&status.policy.path));
    let mut is_complete = true;
    let now_ms = cairn_daemon::Clock::system().now_ns() / 1_000_000;
    let (mut count, mut bytes, mut permanent) = (0_usize, 0_u64, 0);
    let result = expiry::run(&fs, &status.policy, now_ms, is_dry, |event| {
        is_complete &= event.is_ok();
        if let Some(name) = session.check(event) {
            (count, bytes) = (count + 1, bytes.saturating_add(name.size));
            permanent += u64::from(name.is_permanent);
            if is_dry && is_json {
                writeln!(
                    session.out,
                    "{}",
                    json!({ "path": escape(&name.path), "bytes": name.size })
                )?;
            } else if is_dry {
                writeln!(session.out, "{}", escape(&name.path))?;
            }
        }
        Ok(())
    });
    let result = match status.suspension.as_str() {
        "" => result.await,
        suspension => {
            drop(result);
            Err(anyhow!("{suspension}"))
        }
    };
    is_complete &= result.is_ok();
    match result {
        Err(error) if error.is::<std::io::Error>() => return Err(error),
        Err(error) => session.report(format!("{}: {}", expiry::name(status), told(&error))),
        Ok(()) => {}
    }
    if is_json {
        let summary = json!({
            "directory": path,
            "dry_run": is_dry,
            "complete": is_complete,
            "names": count,
            "bytes": bytes,
            "permanent": permanent,
        });
        return Ok(writeln!(session.out, "{summary}")?);
    }
    let verb = if is_dry { "would delete" } else { "deleted" };
    let (names, size) = (counted(count, "name", "names"), size_with_unit(bytes));
    let lost = match permanent {
        0 => String::new(),
        _ => format!(", {permanent} of them for good"),
    };
    Ok(writeln!(
        session.out,
        "{path}: {verb} {names}, {size}{lost}"
    )?)
}

fn print(session: &mut Session, all: &[ExpiryStatus]) -> Result<()> {
    let mut table = Table::new(&[Align::Left; 4]);
    table.row(["DIRECTORY", "SET BY UID", "LAST RUN", "DELETES"].map(String::from));
    for status @ ExpiryStatus { policy, .. } in all {
        let last = match policy.completed_ms {
            0 => "never".to_owned(),
            time_ms => time_to_minute(time_ms * 1_000_000),
        };
        let (path, uid) = (expiry::name(status), policy.setter.uid.to_string());
        table.row([path, uid, last, expiry::describe(policy)]);
    }
    all.iter().filter_map(expiry::warning).for_each(complain);
    Ok(table.print(&mut session.out, "  ")?)
}
