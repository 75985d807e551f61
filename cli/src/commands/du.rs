//! `dfs du`: how much space files take.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::Write;

use cairn_client::walk::{Found, Step, Walk};
use cairn_client::{Attributes, ContentSummary, InodeId, InodeKind, file_time};
use clap::{Args, ValueEnum};
use serde_json::Map;

use crate::operands::{expand, stat_named};
use crate::output::{JsonArray, escape, is_directory, json_name, size};
use crate::session::Session;

/// Show the space that files and directories use.
///
/// The columns are bytes before replication, bytes across all replicas, and path. Files that share
/// data, such as copies, each count in full. The total of a directory whose contents are not
/// listed, as with -s, takes constant time. It has the bytes of a file with several hard links
/// only if they are charged there: the cluster charges them to one of the file's directories.
#[derive(Debug, Args)]
pub(crate) struct Du {
    /// Print only a total for each path, not a line for each subdirectory.
    #[arg(short = 's', long)]
    summarize: bool,
    /// List directories at most DEPTH levels deep; 0 is the same as -s.
    #[arg(short = 'd', long, value_name = "DEPTH", conflicts_with = "summarize")]
    max_depth: Option<usize>,
    /// List files as well as directories.
    #[arg(short = 'a', long, conflicts_with = "summarize")]
    all: bool,
    /// Print a line for each owner, group or age since modification instead. Walks the whole tree.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["max_depth", "all", "as_hdfs"])]
    by: Option<GroupBy>,
    /// Print a grand total.
    #[arg(short = 'c', long)]
    total: bool,
    /// Print apparent sizes, which include holes, as `ls` does.
    #[arg(short = 'b', long)]
    apparent_size: bool,
    /// Print human-readable sizes, such as 1.5K and 12M.
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Print a header line.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Print a JSON array.
    #[arg(long, conflicts_with_all = ["human_readable", "total", "verbose"])]
    json: bool,
    /// Print in the format of `hdfs dfs -du`: without -s, each entry of a directory but not the
    /// directory itself.
    #[arg(long, hide = true)]
    as_hdfs: bool,
    /// Paths to measure; defaults to your home directory.
    paths: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum GroupBy {
    User,
    Group,
    Age,
}

/// The days at which the age ranges meet, and the ranges' labels.
const AGE_DAYS: [i128; 5] = [1, 7, 30, 90, 365];
const AGE_LABELS: [&str; 6] = ["0-1d", "1-7d", "7-30d", "30-90d", "90-365d", "365d+"];

impl GroupBy {
    fn key(self, file: &Attributes, now_ns: u64) -> u32 {
        let days = (i128::from(now_ns) - file_time::decode(file.mtime_ns)) / 86_400_000_000_000;
        match self {
            Self::User => file.uid,
            Self::Group => file.gid,
            Self::Age => AGE_DAYS.partition_point(|&end| end <= days) as u32,
        }
    }

    /// Labels the rows, and sorts users and groups by size.
    async fn rows(
        self,
        session: &Session,
        sums: BTreeMap<u32, Sum>,
    ) -> anyhow::Result<Vec<(String, Sum)>> {
        let ids = |by| Vec::from_iter(sums.keys().copied().filter(|_| self == by));
        let (uids, gids) = (ids(Self::User), ids(Self::Group));
        let names = session.accounts.describe(&session.fs, &uids, &gids).await?;
        let mut rows = Vec::from_iter(sums.into_iter().map(|(key, sum)| match self {
            Self::User => (names.user_name(key), sum),
            Self::Group => (names.group_name(key), sum),
            Self::Age => (AGE_LABELS[key as usize].to_owned(), sum),
        }));
        if self != Self::Age {
            rows.sort_by_key(|(_, sum)| Reverse(sum.bytes));
        }
        Ok(rows)
    }
}

#[derive(Clone, Copy, Default)]
struct Sum {
    bytes: u64,
    with_replicas: u64,
}

impl Sum {
    fn add(&mut self, other: Sum) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.with_replicas = self.with_replicas.saturating_add(other.with_replicas);
    }
}

impl Du {
    pub(crate) async fn run(mut self, session: &mut Session) -> anyhow::Result<()> {
        self.apparent_size |= self.as_hdfs;
        let only_held = self.as_hdfs && !self.summarize;
        if only_held {
            self.all = true;
            self.max_depth.get_or_insert(1);
        }
        let typed = if self.paths.is_empty() {
            vec![OsString::from(".")]
        } else {
            self.paths.clone()
        };
        let depth_max = match self.max_depth {
            _ if self.by.is_some() => usize::MAX,
            _ if self.summarize => 0,
            depth => depth.unwrap_or(usize::MAX),
        };
        let mut total = Sum::default();
        let mut json = JsonArray::default();
        let mut groups = BTreeMap::<u32, Sum>::new();
        let now_ns = cairn_daemon::Clock::system().now_ns();
        if self.verbose {
            let column = self.column().to_uppercase();
            writeln!(session.out, "SIZE\tWITH_REPLICAS\t{column}")?;
        }
        for path in expand(session, &typed).await {
            let found = stat_named(&session.fs, &path).await;
            let Some(attributes) = session.check(found) else {
                continue;
            };
            if attributes.is_above_scope {
                // The cluster refuses this with the cause.
                let usage = session.fs.usage(&path, false).await;
                session.check(usage);
                continue;
            }
            let mut walk = Walk::from(&session.fs, &path, attributes).list_ahead(depth_max);
            // One sum per directory that the walk is in.
            let mut sums: Vec<Sum> = Vec::new();
            let mut linked = BTreeSet::new();
            loop {
                match walk.next().await {
                    Ok(Some(Step::Enter(found))) if is_directory(&found.attributes) => {
                        let stored = match found.depth == depth_max {
                            true => self.stored_sum(session, &found).await,
                            false => None,
                        };
                        let Some(sum) = stored else {
                            sums.push(Sum::default());
                            continue;
                        };
                        walk.prune(&found);
                        sums.last_mut().unwrap_or(&mut total).add(sum);
                        self.print(session, &mut json, sum, &found.path)?;
                    }
                    Ok(Some(Step::Enter(found))) => {
                        let attributes = &found.attributes;
                        let mut summary = ContentSummary::default();
                        summary.count(attributes);
                        let sum = Sum {
                            bytes: if self.apparent_size {
                                attributes.size
                            } else {
                                attributes.allocated
                            },
                            with_replicas: summary.space,
                        };
                        let named = sums.is_empty();
                        let is_repeat = attributes.nlink > 1 && !linked.insert(attributes.inode);
                        if named || (attributes.kind() == InodeKind::File && !is_repeat) {
                            if let Some(by) = self.by {
                                let key = by.key(attributes, now_ns);
                                groups.entry(key).or_default().add(sum);
                            }
                            sums.last_mut().unwrap_or(&mut total).add(sum);
                        }
                        if (named && self.by.is_none()) || (self.all && found.depth <= depth_max) {
                            self.print(session, &mut json, sum, &found.path)?;
                        }
                    }
                    Ok(Some(Step::Leave(found))) => {
                        let sum = sums.pop().unwrap_or_default();
                        sums.last_mut().unwrap_or(&mut total).add(sum);
                        let is_hidden = self.by.is_some() || (only_held && found.depth == 0);
                        if found.depth <= depth_max && !is_hidden {
                            self.print(session, &mut json, sum, &found.path)?;
                        }
                    }
                    Ok(None) => break,
                    Err(error) => session.report(error),
                }
            }
        }
        if let Some(by) = self.by {
            for (label, sum) in by.rows(session, groups).await? {
                self.print(session, &mut json, sum, label.as_bytes())?;
            }
        }
        if self.total {
            self.print(session, &mut json, total, b"total")?;
        }
        if self.json {
            json.end(&mut session.out)?;
        }
        Ok(())
    }

    /// `None` if the cluster has no totals for the directory. The walk then reports any error.
    async fn stored_sum(&self, session: &Session, found: &Found) -> Option<Sum> {
        let usage = session
            .fs
            .usage(InodeId(found.attributes.inode), false)
            .await;
        let totals = usage.ok()??.totals;
        let bytes = if self.apparent_size {
            totals.length
        } else {
            totals.allocated.max(0)
        };
        Some(Sum {
            bytes: bytes.cast_unsigned(),
            with_replicas: totals.used_space(),
        })
    }

    fn column(&self) -> String {
        let by = self.by.and_then(|by| by.to_possible_value());
        by.as_ref().map_or("path", |by| by.get_name()).to_owned()
    }

    fn print(
        &self,
        session: &mut Session,
        json: &mut JsonArray,
        sum: Sum,
        path: &[u8],
    ) -> std::io::Result<()> {
        if self.json {
            let mut object = Map::new();
            json_name(&mut object, &self.column(), path);
            object.insert("bytes".to_owned(), sum.bytes.into());
            object.insert("with_replicas".to_owned(), sum.with_replicas.into());
            return json.element(&mut session.out, &object.into());
        }
        let text = |bytes| size(bytes, self.human_readable);
        writeln!(
            session.out,
            "{}\t{}\t{}",
            text(sum.bytes),
            text(sum.with_replicas),
            escape(path)
        )
    }
}
