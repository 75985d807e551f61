//! Runs the engine of `dfs sync` from a snapshot to the live tree of a mirror's side.

use std::sync::Arc;

use anyhow::{Result, ensure};
use cairn_client::{Caller, SnapshotInfo};

use super::site::Site;
use crate::output::escape;
use crate::sync::base::{Base, BaseSide};
use crate::sync::cluster::ClusterDirectory;
use crate::sync::owners::Owners;
use crate::sync::report::{Format, Report};
use crate::sync::{Deletion, Options, Roots, Run};

pub(super) struct Transfer<'a> {
    pub(super) source: &'a Site,
    pub(super) snapshot: &'a SnapshotInfo,
    pub(super) target: &'a Site,
    /// The snapshots of the source and of the target that are known to be equal.
    pub(super) base: Option<[&'a SnapshotInfo; 2]>,
}

impl<'a> Transfer<'a> {
    /// From a side's own snapshot.
    pub(super) fn rollback(site: &'a Site, snapshot: &'a SnapshotInfo) -> Self {
        Self {
            source: site,
            snapshot,
            target: site,
            base: Some([snapshot; 2]),
        }
    }

    /// Makes the target equal to the snapshot. Unless `is_thorough`, it skips unchanged directories.
    pub(super) async fn execute(
        &self,
        is_thorough: bool,
        bandwidth: Option<u64>,
    ) -> Result<Arc<Report>> {
        let report = self.report(Format::Silent);
        let options = || Options {
            bandwidth,
            ..Options::default()
        };
        let run = self.pass(options(), !is_thorough, &report).await?;
        if !report.has_failed() && run.may_have_split_links().await? {
            self.pass(options(), false, &report).await?;
        }
        ensure!(
            report.finish(),
            "{} is incomplete, because of the errors above; its snapshots are intact",
            self.target.path
        );
        Ok(report)
    }

    /// Prints the paths at which the target differs from the snapshot. Returns whether there are any.
    pub(super) async fn list_differences(&self, format: Format) -> Result<bool> {
        let report = self.report(format);
        let options = Options {
            is_dry_run: true,
            ignores_directory_times: true,
            ..Options::default()
        };
        self.pass(options, false, &report).await?;
        ensure!(
            report.finish(),
            "{} could not be compared, because of the errors above",
            self.target.path
        );
        Ok(report.has_changes())
    }

    fn report(&self, format: Format) -> Arc<Report> {
        let top = self.source.path.to_string();
        let source = format!(
            "{}/.snapshot/{}",
            top.trim_end_matches('/'),
            escape(&self.snapshot.name)
        );
        Arc::new(Report::new(
            source,
            self.target.path.to_string(),
            format,
            false,
        ))
    }

    async fn pass(
        &self,
        mut options: Options,
        skips: bool,
        report: &Arc<Report>,
    ) -> Result<Arc<Run>> {
        let (source, target, superuser) = (self.source, self.target, Caller::default());
        let side = |site: &Site, snapshot: &SnapshotInfo| BaseSide {
            fs: site.fs.clone(),
            snapshot: snapshot.clone(),
        };
        let base = match self.base {
            Some([old, copy]) => Some(
                Base::new(
                    side(source, old),
                    side(target, copy),
                    self.snapshot.id,
                    skips,
                )
                .await?,
            ),
            None => None,
        };
        let top = target.check(target.fs.stat(target.directory).await)?;
        let roots = Roots {
            source: ClusterDirectory::new(&source.fs, &superuser, self.snapshot.root.clone()),
            target: Some(ClusterDirectory::new(&target.fs, &superuser, top)),
            file: None,
        };
        (options.deletion, options.compares_checksums) = (Deletion::AtOnce, true);
        let owners = Owners::between(&source.fs, &target.fs, superuser, options.is_dry_run);
        let run = Run::new(roots, options, Arc::new(owners), report.clone(), base);
        run.execute().await;
        Ok(run)
    }
}
