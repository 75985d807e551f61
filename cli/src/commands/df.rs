//! `dfs df`: space in the cluster.

mod detail;

use std::ffi::OsString;
use std::io::Write;

use cairn_client::counted;
use clap::Args;
use serde_json::json;

use crate::operands::expand;
use crate::output::{Align, Table, print_json, size, size_with_unit};
use crate::session::Session;

/// Show the cluster's disk space, summed over all datanodes and counting every replica.
#[derive(Debug, Args)]
pub(crate) struct Df {
    /// Print human-readable sizes, such as 1.5K and 12M.
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Show what occupies the disks, and which clients keep deleted files open.
    #[arg(long, conflicts_with = "as_hdfs")]
    detail: bool,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
    /// Print the columns of `hdfs dfs -df`.
    #[arg(long, hide = true)]
    as_hdfs: bool,
    /// Paths in the cluster; each reports the space of the whole cluster.
    paths: Vec<OsString>,
}

impl Df {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        for path in expand(session, &self.paths).await {
            let found = session.fs.stat(&path).await;
            session.check(found);
        }
        if session.has_failed() {
            return Ok(());
        }
        let space = session.fs.statfs().await?;
        if self.detail {
            return detail::print(session, &space, self.json, self.human_readable).await;
        }
        let replication = u64::from(space.replication.max(1));
        let writable = session.fs.writable_bytes().await?;
        let writable = writable.unwrap_or(space.available_bytes / replication);
        if self.json {
            let value = json!({
                "capacity_bytes": space.capacity_bytes,
                "used_bytes": space.used_bytes,
                "available_bytes": space.available_bytes,
                "writable_bytes": writable,
                "replication": space.replication,
                "inodes": space.inode_count,
                "chunks": space.chunk_count,
            });
            return Ok(print_json(&mut session.out, &value)?);
        }
        let text = |bytes| size(bytes, self.human_readable);
        let right = Align::Right;
        if self.as_hdfs {
            let mut table = Table::new(&[Align::Left, right, right, right, right]);
            table.row(["Filesystem", "Size", "Used", "Available", "Use%"].map(str::to_owned));
            table.row([
                "cairn:/".to_owned(),
                text(space.capacity_bytes),
                text(space.used_bytes),
                text(space.available_bytes),
                percent(space.used_bytes, space.available_bytes),
            ]);
            table.print(&mut session.out, "  ")?;
            return Ok(());
        }
        let mut table = Table::new(&[right; 5]);
        table.row(["SIZE", "USED", "AVAILABLE", "USE%", "INODES"].map(str::to_owned));
        table.row([
            text(space.capacity_bytes),
            text(space.used_bytes),
            text(space.available_bytes),
            percent(space.used_bytes, space.available_bytes),
            space.inode_count.to_string(),
        ]);
        table.print(&mut session.out, "  ")?;
        let writable = match self.human_readable {
            true => size_with_unit(writable),
            false => counted(writable, "byte", "bytes"),
        };
        let replicas = counted(replication, "replica", "replicas");
        writeln!(
            session.out,
            "{writable} can still be written, with {replicas}"
        )?;
        Ok(())
    }
}

/// Of what files can have at all, rounded up, as df does it.
fn percent(used: u64, available: u64) -> String {
    let all = u128::from(used) + u128::from(available);
    if all == 0 {
        "-".to_owned()
    } else {
        format!("{}%", (u128::from(used) * 100).div_ceil(all))
    }
}

#[cfg(test)]
mod tests {
    use super::percent;

    #[test]
    fn percentages_are_rounded_up() {
        assert_eq!(
            [
                percent(0, 0),
                percent(0, 5),
                percent(1, 999),
                percent(u64::MAX, 0)
            ],
            ["-", "0%", "1%", "100%"]
        );
    }
}
