//! `dfs storage status`: how the data below a path is stored, and what it waits for.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use cairn_client::{ConversionState, EffectivePolicy, FileSystem, StorageUsage};
use cairn_daemon::config::duration;
use cairn_protocol::space::size_with_unit;
use clap::Args;
use serde_json::{Map, json};
use tokio::time::{Instant, sleep};

use crate::operands::expand;
use crate::output::{Align, JsonArray, Table, escape, json_name};
use crate::session::{Session, complain};

/// The pause between two looks is at least this, and twice as long as a look.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Show the policy of paths, their bytes by layout, and why any are not converted yet.
#[derive(Debug, Args)]
pub(super) struct Status {
    /// Wait until no data is pending, and print the progress. Fails if data is blocked.
    #[arg(short = 'w', long)]
    wait: bool,
    /// Print a JSON array of objects.
    #[arg(long)]
    json: bool,
    /// Files and directories. The command reads the metadata of every file below them.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

impl Status {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut array = JsonArray::default();
        for path in expand(session, &self.paths).await {
            let found = self.fetch(&session.fs, &path).await;
            let Some((policy, usage)) = session.check(found) else {
                continue;
            };
            match self.json {
                true => array.element(&mut session.out, &to_json(&path, &policy, &usage))?,
                false => print(session, &path, &policy, &usage)?,
            }
            if let Some(blocked) = usage
                .iter()
                .find(|it| self.wait && it.state() == ConversionState::Blocked)
            {
                session.report(format!("{}: blocked: {}", escape(&path), blocked.reason));
            }
        }
        if self.json {
            array.end(&mut session.out)?;
        }
        Ok(())
    }

    async fn fetch(
        &self,
        fs: &FileSystem,
        path: &[u8],
    ) -> cairn_client::Result<(EffectivePolicy, Vec<StorageUsage>)> {
        let (mut printed, mut next_print) = (String::new(), Instant::now());
        loop {
            let start = Instant::now();
            let usage = fs.storage_usage(path).await?;
            let Some(line) = progress(&usage).filter(|_| self.wait) else {
                return Ok((fs.storage_policy(path).await?, usage));
            };
            if line != printed && start >= next_print {
                complain(format_args!("{}: {line}", escape(path)));
                (printed, next_print) = (line, start + PROGRESS_INTERVAL);
            }
            sleep(PAUSE_MIN.max(2 * start.elapsed())).await;
        }
    }
}

/// `None` if nothing is pending.
fn progress(usage: &[StorageUsage]) -> Option<String> {
    let pending = || {
        usage
            .iter()
            .filter(|it| it.state() == ConversionState::Pending)
    };
    let reason = &pending().max_by_key(|it| it.bytes)?.reason;
    let (left, all) = (
        pending().map(|it| it.bytes).sum(),
        usage.iter().map(|it| it.bytes).sum(),
    );
    Some(format!(
        "{} of {} left: {reason}",
        size_with_unit(left),
        size_with_unit(all)
    ))
}

pub(super) fn describe(effective: &EffectivePolicy) -> String {
    let Some(policy) = effective.policy else {
        return "replicated (no policy)".to_owned();
    };
    let origin = if effective.is_own { "" } else { " (inherited)" };
    match policy.after_ms {
        0 => format!("{}{origin}", policy.layout),
        _ if policy.layout == Default::default() => format!("replicated{origin}"),
        after => format!(
            "{} after {}{origin}",
            policy.layout,
            duration::display(Duration::from_millis(after))
        ),
    }
}

fn state_name(usage: &StorageUsage) -> &'static str {
    match usage.state() {
        ConversionState::Done => "done",
        ConversionState::Skipped => "skipped",
        ConversionState::Blocked => "blocked",
        _ => "pending",
    }
}

fn print(
    session: &mut Session,
    path: &[u8],
    policy: &EffectivePolicy,
    usage: &[StorageUsage],
) -> io::Result<()> {
    writeln!(session.out, "{}: {}", escape(path), describe(policy))?;
    let mut table = Table::new(&[Align::Right, Align::Left, Align::Left, Align::Left]);
    table.row(["SIZE", "STORED AS", "POLICY", "STATE"].map(str::to_owned));
    for part in usage {
        let separator = if part.reason.is_empty() { "" } else { ": " };
        table.row([
            size_with_unit(part.bytes),
            part.layout.to_string(),
            part.wanted.to_string(),
            [state_name(part), &part.reason].join(separator),
        ]);
    }
    table.print(&mut session.out, "  ")
}

pub(super) fn policy_json(effective: &EffectivePolicy) -> serde_json::Value {
    let Some(policy) = effective.policy else {
        return serde_json::Value::Null;
    };
    json!({
        "layout": policy.layout.to_string(),
        "after_ms": policy.after_ms,
        "inherited": !effective.is_own,
    })
}

fn to_json(path: &[u8], effective: &EffectivePolicy, usage: &[StorageUsage]) -> serde_json::Value {
    let usage = usage.iter().map(|it| {
        json!({
            "bytes": it.bytes,
            "layout": it.layout.to_string(),
            "wanted": it.wanted.to_string(),
            "state": state_name(it),
            "reason": it.reason,
        })
    });
    let mut object = Map::new();
    json_name(&mut object, "path", path);
    object.insert("policy".to_owned(), policy_json(effective));
    object.insert("usage".to_owned(), usage.collect());
    object.into()
}
