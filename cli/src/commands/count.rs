//! `dfs count`: directories, files and bytes below paths.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};

use cairn_client::walk::{Step, Walk};
use cairn_client::{Attributes, ContentSummary, InodeKind, Quota};
use clap::Args;
use serde_json::Map;

use crate::operands::expand;
use crate::output::{JsonArray, escape, is_directory, json_name, size};
use crate::session::Session;

/// Count the directories, files and bytes at and below each path.
#[derive(Debug, Args)]
pub(crate) struct Count {
    /// Print human-readable sizes, such as 1.5K and 12M.
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Also print the name and space quotas and what remains of each. Without a quota these
    /// columns show `none` and `inf`, as in HDFS.
    #[arg(short = 'q', long)]
    quotas: bool,
    /// Print a header line.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Print a JSON array.
    #[arg(long, conflicts_with_all = ["human_readable", "quotas", "verbose"])]
    json: bool,
    /// Paths to count.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

impl Count {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut paths = expand(session, &self.paths).await.into_iter().peekable();
        if self.verbose && paths.peek().is_some() {
            let quotas = ["QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA"];
            self.line(
                session,
                quotas,
                ["DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE"],
                b"PATHNAME",
            )?;
        }
        let mut json = JsonArray::default();
        for path in paths {
            let found = session.fs.stat(&path).await;
            let Some(attributes) = session.check(found) else {
                continue;
            };
            let Some((summary, quota)) = count(session, &path, attributes).await else {
                continue;
            };
            let (directories, files, bytes) = (summary.directories, summary.files, summary.length);
            if self.json {
                let mut object = Map::new();
                json_name(&mut object, "path", &path);
                object.insert("directories".to_owned(), directories.into());
                object.insert("files".to_owned(), files.into());
                object.insert("bytes".to_owned(), bytes.into());
                json.element(&mut session.out, &object.into())?;
                continue;
            }
            let bytes = size(bytes, self.human_readable);
            let counts = [directories.to_string(), files.to_string(), bytes];
            let counts = counts.each_ref().map(String::as_str);
            let [names, names_left] = quota_columns(quota.names, directories + files, false);
            let [space, space_left] =
                quota_columns(quota.space, summary.space, self.human_readable);
            self.line(
                session,
                [&names, &names_left, &space, &space_left],
                counts,
                &path,
            )?;
        }
        if self.json {
            json.end(&mut session.out)?;
        }
        Ok(())
    }

    fn line(
        &self,
        session: &mut Session,
        [names, names_left, space, space_left]: [&str; 4],
        [directories, files, bytes]: [&str; 3],
        path: &[u8],
    ) -> io::Result<()> {
        if self.quotas {
            write!(
                session.out,
                "{names:>12} {names_left:>15} {space:>15} {space_left:>15} "
            )?;
        }
        let path = escape(path);
        writeln!(
            session.out,
            "{directories:>12} {files:>12} {bytes:>15} {path}"
        )
    }
}

/// Not `content_summary`: this counts links as files, and its walk goes on after an error.
async fn count(
    session: &mut Session,
    path: &[u8],
    top: Attributes,
) -> Option<(ContentSummary, Quota)> {
    if is_directory(&top) {
        let usage = session.fs.usage(path, false).await;
        if let Some(usage) = session.check(usage)? {
            let mut summary = ContentSummary::from(usage.totals);
            summary.files = usage
                .totals
                .used_names()
                .saturating_sub(summary.directories);
            return Some((summary, usage.quota));
        }
    }
    let mut walk = Walk::from(&session.fs, path, top).list_ahead(usize::MAX);
    let (mut summary, mut linked) = (ContentSummary::default(), BTreeSet::new());
    while let Some(step) = session.next_step(&mut walk).await {
        let Step::Enter(found) = step else { continue };
        let it = &found.attributes;
        let has_new_bytes =
            it.kind() == InodeKind::File && (it.nlink == 1 || linked.insert(it.inode));
        if is_directory(it) || has_new_bytes {
            summary.count(it);
        } else {
            summary.files += 1;
        }
    }
    Some((summary, Quota::default()))
}

/// A limit and what remains of it, which is negative if the directory is over it.
fn quota_columns(limit: Option<u64>, used: u64, human: bool) -> [String; 2] {
    let Some(limit) = limit else {
        return ["none", "inf"].map(str::to_owned);
    };
    let sign = if used > limit { "-" } else { "" };
    [
        size(limit, human),
        format!("{sign}{}", size(limit.abs_diff(used), human)),
    ]
}
