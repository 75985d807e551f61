//! `dfs mv`: renames.

use std::ffi::OsString;
use std::io::{self, Write};

use cairn_client::batches::independent;
use cairn_client::{Attributes, FileSystem, normalise};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{OperationKind, Precondition, Rename, RenameMode};
use clap::Args;
use futures::future::join_all;

use crate::operands::{Destination, confirmed, expand_guarded, is_tree, no_slash};
use crate::output::escape;
use crate::paths::base_name;
use crate::session::{Session, Usage, about_any};

/// Rename or move files and directories. Each move is atomic, whatever a directory contains.
#[derive(Debug, Args)]
#[command(override_usage = "dfs mv [OPTIONS] SOURCE... TARGET")]
pub(crate) struct Mv {
    /// Fail instead of replacing an existing file.
    #[arg(short = 'n', long, overrides_with_all = ["interactive", "force"])]
    no_clobber: bool,
    /// Prompt before replacing an existing path.
    #[arg(short = 'i', long, overrides_with_all = ["no_clobber", "force"])]
    interactive: bool,
    /// Replace existing files (the default).
    #[arg(short = 'f', long, overrides_with_all = ["no_clobber", "interactive"])]
    force: bool,
    /// Treat the target as the new name, even if it is a directory.
    #[arg(short = 'T', long)]
    no_target_directory: bool,
    /// Atomically swap two paths.
    #[arg(long, conflicts_with = "no_clobber")]
    exchange: bool,
    /// Print each path that is moved.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Paths to move, followed by the target: an existing directory or a new name.
    #[arg(required = true, num_args = 2.., value_names = ["SOURCE", "TARGET"])]
    paths: Vec<OsString>,
}

impl Mv {
    pub(crate) async fn run(mut self, session: &mut Session) -> anyhow::Result<()> {
        let Some(target) = self.paths.pop() else {
            return Usage::error("mv needs sources and a target");
        };
        let mut sources = Vec::new();
        for typed in &self.paths {
            let expanded = expand_guarded(session, typed, "move").await;
            let expanded = session.check(expanded.map_err(|error| format!("{error:#}")));
            sources.extend(expanded.unwrap_or_default());
        }
        let mode = match (self.exchange, self.no_clobber) {
            (true, _) => RenameMode::Exchange,
            (false, true) => RenameMode::NoReplace,
            (false, false) => RenameMode::Replace,
        };
        if self.exchange || self.no_target_directory {
            let [source] = sources.as_slice() else {
                if session.has_failed() {
                    return Ok(());
                }
                return Usage::error("--exchange and -T take one source and one target");
            };
            let target = crate::operands::target(session, &target).await?;
            if !is_tree(session, source).await {
                no_slash(session, &target)
                    .await
                    .map_err(anyhow::Error::msg)?;
            }
            return self
                .rename_all(session, &[(source.clone(), target)], mode)
                .await;
        }
        if sources.is_empty() {
            return Ok(());
        }
        let mut destination = Destination::find(session, &target, sources.len(), async || {
            is_tree(session, &sources[0]).await
        })
        .await?;
        let mut moves = Vec::new();
        for source in sources {
            let target = destination.give(&base_name(&source), &source);
            moves.extend(session.check(target).map(|target| (source, target)));
        }
        self.rename_all(session, &moves, mode).await
    }

    /// Renames each source to its target.
    async fn rename_all(
        &self,
        session: &mut Session,
        moves: &[(Vec<u8>, Vec<u8>)],
        mode: RenameMode,
    ) -> anyhow::Result<()> {
        if self.interactive && !self.exchange {
            for (source, target) in moves {
                self.ask_and_rename(session, source, target).await?;
            }
            return Ok(());
        }
        for batch in independent(moves, |(source, _)| source) {
            let shared = &*session;
            let results = join_all(batch.iter().map(|(source, target)| async move {
                let renamed = shared.fs.rename(source, target, mode).await.map(drop);
                self.confirm(shared, source, target, renamed).await
            }));
            for ((source, target), result) in batch.iter().zip(results.await) {
                self.report(session, source, target, result)?;
            }
        }
        Ok(())
    }

    async fn ask_and_rename(
        &self,
        session: &mut Session,
        source: &[u8],
        target: &[u8],
    ) -> anyhow::Result<()> {
        let renamed = if let Ok(examined) = session.fs.stat_link(target).await {
            if !confirmed(session, "replace", target).await? {
                return Ok(());
            }
            let (source, target) = (normalise(source)?, normalise(target)?);
            replace(&session.fs, source, target, &examined).await
        } else {
            let renamed = session.fs.rename(source, target, RenameMode::NoReplace);
            renamed.await.map(drop)
        };
        let result = self.confirm(session, source, target, renamed).await;
        Ok(self.report(session, source, target, result)?)
    }

    /// Fails unless the rename has moved something. As in rename(2), one between two names of a file
    /// succeeds and does nothing.
    async fn confirm(
        &self,
        session: &Session,
        source: &[u8],
        target: &[u8],
        renamed: cairn_client::Result<()>,
    ) -> Result<(), String> {
        renamed.map_err(|error| about_any(&[source, target], &error))?;
        if !self.exchange && are_same(session, source, target).await {
            let (source, target) = (escape(source), escape(target));
            return Err(format!("{source} and {target} are the same file"));
        }
        Ok(())
    }

    fn report(
        &self,
        session: &mut Session,
        source: &[u8],
        target: &[u8],
        result: Result<(), String>,
    ) -> io::Result<()> {
        if session.check(result).is_some() && self.verbose {
            writeln!(session.out, "{} -> {}", escape(source), escape(target))?;
        }
        Ok(())
    }
}

/// Renames over `target`, unless that has changed since it was examined.
async fn replace(
    fs: &FileSystem,
    source: Vec<u8>,
    target: Vec<u8>,
    examined: &Attributes,
) -> cairn_client::Result<()> {
    let unchanged = Precondition {
        location: Location::path(target.clone()),
        inode: Some(examined.inode),
        version: Some(examined.version),
        ..Precondition::default()
    };
    let rename = OperationKind::Rename(Rename {
        source: Location::path(source),
        target: Location::path(target),
        mode: RenameMode::Replace.into(),
    });
    fs.transaction(vec![unchanged], vec![rename])
        .await
        .map(drop)
}

/// Whether both names are there and mean one file.
async fn are_same(session: &Session, source: &[u8], target: &[u8]) -> bool {
    let Ok(left) = session.fs.stat_link(source).await else {
        return false;
    };
    let there = session.fs.stat_link(target).await;
    there.is_ok_and(|there| there.inode == left.inode)
}
