//! Runs the engine of `dfs sync` from a snapshot to the live tree of a mirror's side.

use std::sync::Arc;

use anyhow::{Result, ensure};
use cairn_client::{Caller, SnapshotInfo};

use super::site::Site;
use crate::cluster::ClusterDirectory;
use crate::engine::base::{Base, BaseSide};
use crate::engine::{Deletion, Options, Roots, Run};
use crate::owners::Owners;
use crate::report::Report;
use crate::text::escape;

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
    ) -> Result<Report> {
        let report = self.report(false);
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

    /// Whether the target differs from the snapshot. With `lists`, the observer gets the paths.
    pub(super) async fn list_differences(&self, lists: bool) -> Result<bool> {
        let report = self.report(lists);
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

    fn report(&self, lists: bool) -> Report {
        let top = self.source.path.to_string();
        let source = format!(
            "{}/.snapshot/{}",
            top.trim_end_matches('/'),
            escape(&self.snapshot.name)
        );
        Report::new(
            [source.into(), self.target.path.to_string().into()],
            self.target.observer.clone(),
            lists,
        )
    }

    async fn pass(&self, mut options: Options, skips: bool, report: &Report) -> Result<Arc<Run>> {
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
            entry: None,
        };
        (options.deletion, options.compares_checksums) = (Deletion::AtOnce, true);
        let owners = Owners::between(&source.fs, &target.fs, superuser, options.is_dry_run);
        let run = Run::new(roots, options, Arc::new(owners), report.clone(), base);
        run.execute().await;
        Ok(run)
    }
}
