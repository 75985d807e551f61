//! `dfs find`: paths that answer a description, in the words of find(1).

mod actions;
mod condition;
mod exec;
mod expression;

use std::ffi::OsString;

use cairn_client::walk::{Found, Step, Walk};
use cairn_protocol::ids::InodeId;
use clap::Args;

use crate::operands::{expand, stat_named};
use crate::session::{Session, Usage};
use actions::Actions;
use condition::Facts;
use expression::Search;
pub(crate) use expression::is_path;

/// Search directory trees for paths that match all conditions.
///
/// Conditions: -name PATTERN, -iname PATTERN (ignores case), -path PATTERN (matches the whole path;
/// `*` also matches slashes), -type f|d|l|p|s|c|b, -size [+-]N[c|w|b|k|M|G|T] (rounded up; the
/// default unit is 512-byte blocks), -mtime, -atime, -ctime [+-]DAYS, -mmin, -amin, -cmin
/// [+-]MINUTES, -newer FILE, -newermt TIME, -empty, -user NAME, -group NAME, -perm [-/]MODE,
/// -links [+-]N. After + or -, an age may have a unit and a size a fraction: -mtime +2w, -size +1.5G.
///
/// Operators: -a (implied between conditions), -o, ! or -not, and parentheses. Quote parentheses to
/// protect them from the shell.
///
/// Actions: -print is the default. -print0 prints each path unescaped, followed by a NUL. -exec
/// COMMAND {} `;` runs a local command once for each path, and is false if that fails. -exec COMMAND
/// {} + runs it with many paths at once.
/// -delete removes files and empty directories, processing a directory's contents
/// before the directory. -prune skips the contents of a matching directory. Before -exec or
/// -delete, a file is tested again; if it changes after that, -delete keeps it and reports an error.
///
/// Options that apply to the whole search: -maxdepth N, -mindepth N and -depth (process a
/// directory's contents before the directory).
#[derive(Debug, Args)]
#[command(override_usage = "dfs [CLUSTER OPTIONS] find [PATH...] [CONDITION...]")]
pub(crate) struct Find {
    /// Make -print write a JSON array of objects, as `ls --json` does.
    #[arg(long)]
    json: bool,
    /// Paths to search, followed by conditions.
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "PATH OR CONDITION"
    )]
    words: Vec<OsString>,
}

impl Find {
    /// The words that follow a condition's name.
    fn values_of(&self, condition: &str) -> Vec<&str> {
        let pairs = self.words.windows(2).filter(|pair| pair[0] == condition);
        pairs.filter_map(|pair| pair[1].to_str()).collect()
    }

    pub(crate) async fn run(mut self, session: &mut Session) -> anyhow::Result<()> {
        if self.json {
            let paths = self.words.iter().take_while(|it| is_path(it)).count();
            self.words.insert(paths, "--json".into());
        }
        let (users, groups) = (self.values_of("-user"), self.values_of("-group"));
        let names = session
            .accounts
            .resolve(&session.fs, &users, &groups, false);
        let names = names.await?;
        let search = match Search::parse(self.words, names) {
            Ok(search) => search,
            Err(error) => return Usage::error(format!("{error:#}")),
        };
        let mut newer_than = Vec::new();
        for typed in &search.newer {
            let path = session.path(typed)?;
            newer_than.push(session.fs.stat(&path).await?.mtime_ns);
        }
        let facts = Facts {
            failed_runs: Vec::new(),
            now_ns: cairn_daemon::Clock::system().now_ns(),
            newer_than,
        };
        let mut actions = Actions::new(&search, facts);
        for path in expand(session, &search.paths).await {
            let found = stat_named(&session.fs, &path).await;
            let Some(attributes) = session.check(found) else {
                continue;
            };
            let mut walk = Walk::from(&session.fs, &path, attributes).depth_max(search.depth_max);
            if search.enters_everything() {
                walk = walk.list_ahead(usize::MAX);
            }
            while let Some(step) = session.next_step(&mut walk).await {
                let found = match step {
                    Step::Enter(found) if search.is_later(&found) => continue,
                    Step::Enter(found) => found,
                    Step::Leave(found) if search.deletes() => {
                        if !search.tests_size() && !actions.apply_to(&found) {
                            continue;
                        }
                        actions.flush(session, &mut walk).await?;
                        emptied(session, found).await
                    }
                    Step::Leave(found) if search.depth_first => found,
                    Step::Leave(_) => continue,
                };
                actions.add(session, &mut walk, found).await?;
            }
            actions.flush(session, &mut walk).await?;
        }
        actions.finish(session).await
    }
}

/// A directory with as many entries as are left in it.
async fn emptied(session: &Session, mut found: Found) -> Found {
    // What cannot be asked for is as it was.
    if let Ok(now) = session.fs.stat(InodeId(found.attributes.inode)).await {
        found.attributes.size = now.size;
    }
    found
}
