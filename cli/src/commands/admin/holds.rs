//! `dfs admin holds`: lists and releases the holds of backups.

use std::io::Write;

use clap::Args;

use crate::output::{Align, Table, time_to_minute};
use crate::session::Session;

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
        let holds = session.fs.status_summary().await?.holds;
        for backup in &self.release {
            if holds.iter().any(|hold| hold.backup == *backup) {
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
        for hold in holds {
            let time = |ms: u64| time_to_minute(ms.saturating_mul(1_000_000));
            let state = hold.chunk_limit.map_or("unfinished", |_| "complete");
            table.row([
                hold.backup.to_string(),
                time(hold.begun_ms),
                time(hold.expires_ms),
                state.to_owned(),
            ]);
        }
        Ok(table.print(&mut session.out, "  ")?)
    }
}
