//! `dfs find`: paths that answer a description, in the words of find(1).

mod condition;
mod exec;
mod expression;

use std::ffi::OsString;
use std::io::Write;

use cairn_client::walk::{Found, Step, Walk};
use cairn_client::{Error, Place};
use cairn_protocol::ids::InodeId;
use clap::Args;

use crate::operands::{expand, stat_named};
use crate::output::{escape, is_directory};
use crate::paths::base_name;
use crate::session::{Session, Usage, about};
use condition::Facts;
use expression::{Action, Search};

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
/// COMMAND {} `;` runs a local command once for each path, and -exec COMMAND {} + runs it with many
/// paths at once. -delete removes files and empty directories, processing a directory's contents
/// before the directory. -prune skips the contents of a matching directory.
///
/// Options that apply to the whole search: -maxdepth N, -mindepth N and -depth (process a
/// directory's contents before the directory).
#[derive(Debug, Args)]
#[command(override_usage = "dfs [CLUSTER OPTIONS] find [PATH...] [CONDITION...]")]
pub(crate) struct Find {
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

    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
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
            now_ns: cairn_daemon::Clock::system().now_ns(),
            newer_than,
        };
        let mut gathered = vec![Vec::new(); search.runs.len()];
        let deletes = search.depth_first && search.deletes();
        for path in expand(session, &search.paths).await {
            let found = stat_named(&session.fs, &path).await;
            let Some(attributes) = session.check(found) else {
                continue;
            };
            let mut walk = Walk::from(&session.fs, &path, attributes).depth_max(search.depth_max);
            loop {
                let found = match walk.next().await {
                    Ok(Some(Step::Enter(found))) if search.is_later(&found) => continue,
                    Ok(Some(Step::Enter(found))) => found,
                    Ok(Some(Step::Leave(found))) if deletes => emptied(session, found).await,
                    Ok(Some(Step::Leave(found))) if search.depth_first => found,
                    Ok(Some(Step::Leave(_))) => continue,
                    Ok(None) => break,
                    Err(error) => {
                        session.report(error);
                        continue;
                    }
                };
                for action in search.actions(&found, &facts) {
                    act(session, &search, action, &found, &mut walk, &mut gathered).await?;
                }
            }
        }
        for (run, gathered) in search.runs.iter().zip(gathered) {
            if !gathered.is_empty() {
                run.run(session, gathered).await?;
            }
        }
        Ok(())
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

async fn act(
    session: &mut Session,
    search: &Search,
    action: Action,
    found: &Found,
    walk: &mut Walk,
    gathered: &mut [Vec<Vec<u8>>],
) -> anyhow::Result<()> {
    match action {
        Action::Print => writeln!(session.out, "{}", escape(&found.path))?,
        Action::Print0 => {
            session.out.write_all(&found.path)?;
            session.out.write_all(b"\0")?;
        }
        Action::Run(index) => {
            let (run, gathered) = (&search.runs[index], &mut gathered[index]);
            gathered.push(found.path.clone());
            if run.is_enough(gathered) {
                run.run(session, std::mem::take(gathered)).await?;
            }
        }
        Action::Prune if !search.depth_first => walk.prune(found),
        Action::Prune => {}
        Action::Delete => {
            let deleted = delete(session, found, walk.holder()).await;
            session.check(deleted);
        }
    }
    Ok(())
}

/// Removes what was found from the directory that it was found in: a link that takes a directory's place leads nowhere else.
async fn delete(session: &Session, found: &Found, holder: Option<InodeId>) -> Result<(), String> {
    let normal = cairn_client::normalise(&found.path);
    let is_home = normal.is_ok_and(|normal| Ok(normal) == cairn_client::normalise(&session.home));
    let place = match holder {
        Some(holder) => Place::Entry(holder, base_name(&found.path)),
        // Where somebody is, with nothing said or a dot, stays, as in find(1).
        None if is_home => return Ok(()),
        None => Place::Path(found.path.clone()),
    };
    let removed = if is_directory(&found.attributes) {
        session.fs.rmdir(place).await
    } else {
        session.fs.unlink(place).await
    };
    removed.map(|_| ()).map_err(|error| match error {
        // Its directory was asked about, by a number that means nothing to people.
        Error::Refused { failure, .. } => {
            format!("{}: {}", escape(&found.path), failure.code.text())
        }
        other => about(&found.path, &other),
    })
}
