//! `dfs admin compact`: reclaims the space of deleted data now.

use std::io::Write;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::counted;
use cairn_protocol::messages::space::{CompactReply, CompactRequest, UNUSED_PERCENT_MIN};
use clap::{Args, value_parser};
use tokio::time::{Instant, sleep};

use crate::output::size_with_unit;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two lines of progress.
const PRINT_INTERVAL: Duration = Duration::from_secs(5);

/// Reclaim the space of deleted data now, and wait until it has returned.
///
/// The cluster does this by itself when space runs short. Compaction copies the live bytes of a
/// chunk, within `background_bandwidth`, and deletes the chunk after `reclaim_grace`. It stops soon
/// after the command does. The exit status is 1 if some chunks cannot be compacted.
#[derive(Debug, Args)]
pub(super) struct Compact {
    /// Only show what would be written and freed.
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Compact the chunks of which at least this percentage is unused. At 10, up to nine bytes are
    /// written for each one that is freed.
    #[arg(long, value_name = "PERCENT", default_value_t = 10)]
    #[arg(value_parser = value_parser!(u32).range(i64::from(UNUSED_PERCENT_MIN)..100))]
    min_unused: u32,
}

impl Compact {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut request = CompactRequest::default();
        (request.unused_percent, request.is_dry_run) = (self.min_unused, self.dry_run);
        let (mut shown, mut next_line) = (String::new(), Instant::now());
        let last = loop {
            let left = session.fs.internal().compact(request.clone()).await?;
            let is_done = left.chunks + left.dead_bytes == 0 && !left.is_collecting;
            let line = progress(&left);
            if self.dry_run || (!is_done && line != shown && next_line <= Instant::now()) {
                writeln!(session.out, "{line}")?;
                session.out.flush()?;
                (shown, next_line) = (line, Instant::now() + PRINT_INTERVAL);
            }
            if is_done || self.dry_run {
                break left;
            }
            request.is_repeated = true;
            sleep(POLL_INTERVAL).await;
        };
        let blocked = counted(last.blocked_chunks, "chunk", "chunks");
        let problem = match last.blocked_chunks {
            0 => last.obstacle.clone(),
            _ => format!("{blocked} cannot be compacted: {}", last.obstacle),
        };
        let is_blocked = !last.obstacle.is_empty();
        if self.dry_run && is_blocked {
            writeln!(session.out, "{problem}")?;
        } else if !self.dry_run {
            ensure!(!is_blocked, problem);
            writeln!(session.out, "compaction is complete")?;
        }
        Ok(())
    }
}

fn progress(left: &CompactReply) -> String {
    let mut line = format!(
        "{} to compact, which writes {} and frees {}",
        counted(left.chunks, "chunk", "chunks"),
        size_with_unit(left.rewrite_bytes),
        size_with_unit(left.gain_bytes)
    );
    if left.dead_bytes > 0 {
        line += &format!(
            "; {} to be deleted after `reclaim_grace`",
            size_with_unit(left.dead_bytes)
        );
    }
    if left.is_collecting {
        line += "; recent deletions may add more";
    }
    line
}
