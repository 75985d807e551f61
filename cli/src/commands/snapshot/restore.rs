//! `dfs snapshot restore`: copies files out of a snapshot.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use cairn_client::SnapshotRestoreAction::{Created, Deleted, Kept, Replaced, Updated};
use cairn_client::{SnapshotRestoreLog, SnapshotRestoreOptions, normalise};
use clap::Args;

use super::snapshot_path;
use crate::output::escape;
use crate::paths::{is_below, join};
use crate::session::{Session, Usage};

/// Bring a directory, or one file or tree in it, back to its state in a snapshot.
///
/// Missing files come back and changed files are replaced. No data is copied. Each file appears in
/// one step, but the tree does not. The exit status is 1 if something could not be restored.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Also delete what the snapshot does not have. Nothing is deleted unless all the rest can be
    /// restored.
    #[arg(long)]
    delete: bool,
    /// List what would change, and change nothing.
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// List each path that differed from the snapshot, and what happened to it.
    #[arg(short, long)]
    verbose: bool,
    /// Restore to this path instead of the original one. A directory that exists there receives the
    /// contents of a restored directory.
    #[arg(long, value_name = "TARGET")]
    to: Option<OsString>,
    /// The snapshottable directory.
    directory: OsString,
    /// The snapshot's name.
    name: OsString,
    /// What to restore: a path below the directory, absolute or relative to it. The default is
    /// everything.
    path: Option<OsString>,
}

impl Restore {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let directory = normalise(&session.path(&self.directory)?)?;
        let name = self.name.as_bytes();
        let listing = session.fs.list_snapshots(&directory).await?;
        if !listing
            .snapshots
            .iter()
            .any(|snapshot| snapshot.name == name)
        {
            anyhow::bail!("{} has no snapshot `{}`", escape(&directory), escape(name));
        }
        let original = match self.path.as_deref().map(OsStrExt::as_bytes) {
            None => directory.clone(),
            Some(b"") => return Usage::error("the path to restore is empty"),
            Some(path) if crate::uri::is_uri(path) => {
                normalise(&session.path(OsStrExt::from_bytes(path))?)?
            }
            Some(path) if path.starts_with(b"/") => normalise(path)?,
            Some(path) => normalise(&join(&directory, path))?,
        };
        if original != directory && !is_below(&original, &directory) {
            return Usage::error(format!(
                "{} is not below {}",
                escape(&original),
                escape(&directory)
            ));
        }
        let source = normalise(&join(
            &snapshot_path(&directory, name),
            &original[directory.len()..],
        ))?;
        let target = match &self.to {
            Some(to) => session.path(to)?,
            None => original,
        };
        let options = SnapshotRestoreOptions {
            delete: self.delete,
        };
        let fs = &session.fs;
        let log = match self.dry_run {
            true => {
                fs.preview_snapshot_restore(source, &target, options)
                    .await?
            }
            false => fs.restore_snapshot(source, &target, options).await?,
        };
        log.failures.iter().for_each(|error| session.report(error));
        Ok(self.print(&mut session.out, &log)?)
    }

    fn print(&self, out: &mut impl Write, log: &SnapshotRestoreLog) -> std::io::Result<()> {
        if self.verbose || self.dry_run {
            for entry in &log.entries {
                let verb = match entry.action {
                    Created => "create",
                    Replaced => "replace",
                    Deleted => "delete",
                    Kept => "keep",
                    _ => "update",
                };
                writeln!(out, "{verb}\t{}", escape(&entry.path))?;
            }
        }
        let (restored, unchanged, deleted) = (log.restored(), log.unchanged, log.count(Deleted));
        write!(
            out,
            "{restored} restored, {unchanged} unchanged, {deleted} deleted"
        )?;
        for (count, what) in [
            (log.count(Updated), "updated"),
            (log.count(Kept), "kept (not in the snapshot)"),
        ] {
            if count > 0 {
                write!(out, ", {count} {what}")?;
            }
        }
        writeln!(
            out,
            "{}",
            if self.dry_run {
                "; dry run, nothing was changed"
            } else {
                ""
            }
        )
    }
}
