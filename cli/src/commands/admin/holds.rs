//! `dfs admin holds`: lists and releases the holds of backups.

use std::io::{self, IsTerminal, Write};

use cairn_protocol::messages::admin::StatusReply;
use clap::Args;

use crate::output::{Align, Table, time_to_minute};
use crate::session::{Session, complain, watched};

/// List the backups whose data the cluster keeps, or release their holds.
#[derive(Debug, Args)]
pub(super) struct Holds {
    /// Release the hold of this backup; may be repeated. The cluster then deletes the data that only
    /// this backup refers to.
    #[arg(long, value_name = "ID")]
    release: Vec<u64>,
}

impl Holds {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let StatusReply {
            holds,
            last_backup_ms,
            ..
        } = session.fs.status_summary().await?;
        let storage = session.fs.background_status().await?.storage;
        let newest = storage.newest_backup;
        let expired = newest.filter(|newest| holds.iter().all(|it| it.backup != newest.backup));
        for backup in &self.release {
            if let Some(hold) = holds
                .iter()
                .chain(&expired)
                .find(|hold| hold.backup == *backup)
            {
                if hold.begun_ms == last_backup_ms && !confirm_release(*backup)? {
                    session.report(format!("backup {backup} keeps its hold"));
                    continue;
                }
                session.fs.end_backup(*backup, None).await?;
                writeln!(session.out, "released {backup}")?;
            } else {
                session.report(format!("backup {backup} has no hold"));
            }
        }
        if !self.release.is_empty() {
            return Ok(());
        }
        let mut table = Table::new(&[Align::Right, Align::Left, Align::Left, Align::Left]);
        table.row(["ID", "BEGUN", "HELD UNTIL", "STATE"].map(str::to_owned));
        let time = |ms: u64| time_to_minute(ms.saturating_mul(1_000_000));
        for hold in holds {
            let state = hold.chunk_limit.map_or("unfinished", |_| "complete");
            table.row([
                hold.backup.to_string(),
                time(hold.begun_ms),
                time(hold.expires_ms),
                state.to_owned(),
            ]);
        }
        if let Some(hold) = expired {
            table.row([
                hold.backup.to_string(),
                time(hold.begun_ms),
                "the next backup".to_owned(),
                "converted data only".to_owned(),
            ]);
        }
        table.print(&mut session.out, "  ")?;
        if let Some(newest) = newest {
            complain(format_args!(
                "the originals of converted data are kept for backup {} until a newer one is complete; an older \
backup stops restoring converted files when its hold ends",
                newest.backup
            ));
        }
        if storage.reclaimed_ms > 0 {
            complain(format_args!(
                "backups up to {} that are not listed no longer restore the files that were converted after them",
                time(storage.reclaimed_ms)
            ));
        }
        Ok(())
    }
}

/// Warns, and on a terminal asks. Blocks.
fn confirm_release(backup: u64) -> io::Result<bool> {
    complain(format_args!(
        "backup {backup} is the newest. Without its hold, no backup restores the files that are deleted, compacted or \
         converted after it: take a new one (dfs namenode backup)"
    ));
    if !(watched() && io::stdin().is_terminal()) {
        return Ok(true);
    }
    write!(io::stderr(), "Release it? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}
