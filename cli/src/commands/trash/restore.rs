//! `dfs trash restore`: undoes deletions, and reports what came back and what is missing.

use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::sync::Arc;

use anyhow::bail;
use cairn_client::{
    ErrorCode, Place, TrashFilter, TrashRestoreOptions, TrashRestoreReport, counted, normalise,
};
use clap::Args;

use super::Conditions;
use super::locate::{self, Scope};
use crate::operands::target;
use crate::output::{escape, time_to_minute};
use crate::paths::parent;
use crate::session::{self, Session};

/// Most replaced versions that are named without `--verbose`.
const REPLACED_NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Restore PATH under this new name.
    #[arg(long, value_name = "NEW_PATH")]
    to: Option<OsString>,
    /// Print each path that is restored, and each replaced version that is not.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Print what would be restored, and what is missing or in the way. Change nothing.
    #[arg(short = 'n', long)]
    dry_run: bool,
    #[command(flatten)]
    conditions: Conditions,
    /// Where the file or directory was.
    path: OsString,
}

impl Restore {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let to = match &self.to {
            Some(typed) => Some(destination(session, typed).await?),
            None => None,
        };
        let options = TrashRestoreOptions {
            filter: self.conditions.filter(session).await?,
            to: to.clone().map(Place::from),
            dry_run: self.dry_run,
            ..TrashRestoreOptions::default()
        };
        let (scope, report) = self.restore(session, options).await?;
        let verb = if self.dry_run {
            "would restore"
        } else {
            "restored"
        };
        for path in report
            .restored
            .iter()
            .filter(|_| self.verbose || self.dry_run)
        {
            let path = match (&to, path.strip_prefix(scope.path.as_slice())) {
                (Some(to), Some(below)) => [to, below].concat(),
                _ => path.clone(),
            };
            writeln!(session.out, "{verb} {}", escape(&path))?;
        }
        self.summarise(session, report)
    }

    /// Restores by the first meaning of the path that the trash knows.
    async fn restore(
        &self,
        session: &Session,
        mut options: TrashRestoreOptions,
    ) -> anyhow::Result<(Scope, TrashRestoreReport)> {
        let literal = Scope::literal(session, &self.path)?;
        let mut scopes = vec![literal.clone()];
        let mut first_error = None;
        while let Some(scope) = scopes.pop() {
            let test = scope.clone();
            options.only = match scope.has_pattern() {
                true => Some(Arc::new(move |path: &[u8]| test.contains(path))),
                false => None,
            };
            let error = match session.fs.restore_trash(&scope.path, &options).await {
                Ok(report) => return Ok((scope, report)),
                Err(error) => error,
            };
            if error.code() != ErrorCode::NotFound
                || !scope
                    .list(session, true, TrashFilter::default())
                    .await?
                    .entries
                    .is_empty()
            {
                return Err(error.into());
            }
            if first_error.is_none() {
                first_error = Some(error.to_string());
                scopes = Scope::alternatives(session, &self.path).await?;
                scopes.reverse();
            }
        }
        let error = first_error.unwrap_or_default();
        match locate::namesake(session, &literal.path).await {
            Some(other) => bail!("{error}; the trash has that name as {}", escape(&other)),
            None => bail!("{error}"),
        }
    }

    fn summarise(&self, session: &mut Session, report: TrashRestoreReport) -> anyhow::Result<()> {
        let entries = |count: usize| counted(count as u64, "entry", "entries");
        let verb = if self.dry_run {
            "would be restored"
        } else {
            "restored"
        };
        write!(session.out, "{} {verb}", entries(report.restored.len()))?;
        if report.already_restored > 0 {
            write!(
                session.out,
                ", {} restored earlier",
                report.already_restored
            )?;
        }
        writeln!(session.out)?;
        session.out.flush()?;
        if report.left > 0 {
            session::complain(format!(
                "left in the trash as temporary files or other deletions: {} (see `dfs trash ls -R`, --since and --id)",
                entries(report.left)
            ));
        }
        if !report.replaced.is_empty() {
            session::complain(format!(
                "left in the trash as replaced versions: {} (-v lists all; restore one with `--id ID --to NEW_PATH PATH`)",
                entries(report.replaced.len())
            ));
        }
        let limit = if self.verbose {
            usize::MAX
        } else {
            REPLACED_NAMED_MAX
        };
        for entry in report.replaced.iter().take(limit) {
            let (path, time) = (escape(&entry.path), time_to_minute(entry.deleted_ns));
            session::complain(format!("{path}: replaced {time}, ID {}", entry.id));
        }
        for error in report.errors {
            let hint = match error.code() {
                ErrorCode::AlreadyExists => "; --to restores it under another name",
                ErrorCode::WouldBlock => "; nothing is swept until `dfs admin resume`",
                _ => "",
            };
            session.report(format!("{error}{hint}"));
        }
        Ok(())
    }
}

/// The new name, as the trash will list it.
async fn destination(session: &Session, typed: &OsStr) -> anyhow::Result<Vec<u8>> {
    let mut path = normalise(&target(session, typed).await?)?;
    if let Err(error) = session.fs.stat(parent(&path)).await {
        path = locate::through_mount(session, typed).await.ok_or(error)?;
    }
    Ok(locate::resolve_parent(session, &path).await)
}
