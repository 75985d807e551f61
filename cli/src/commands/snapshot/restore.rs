//! `dfs snapshot restore`: copies files out of a snapshot.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use cairn_client::{SnapshotRestoreOptions, normalise};
use clap::Args;

use super::snapshot_path;
use crate::output::escape;
use crate::paths::{is_below, join};
use crate::session::{Session, Usage};

/// Bring a directory, or one file or tree in it, back to its state in a snapshot.
///
/// Missing files come back and changed files are replaced. No data is copied. Each file appears in
/// one step, but the tree does not.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Also delete what the snapshot does not have.
    #[arg(long)]
    delete: bool,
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
        let report = session
            .fs
            .restore_snapshot(source, &target, options)
            .await?;
        report
            .failures
            .into_iter()
            .for_each(|error| session.report(error));
        let (restored, unchanged, removed) = (report.restored, report.unchanged, report.removed);
        Ok(writeln!(
            session.out,
            "{restored} restored, {unchanged} unchanged, {removed} deleted"
        )?)
    }
}
