//! The mount that is measured. Its process remembers names, extents and bytes, so only a new one is cold.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, ensure};

/// A folder, and how to mount it. If the benchmark fails, its script unmounts it.
pub(crate) struct Mount<'a> {
    dfs: &'a Path,
    cluster: String,
    pub(crate) folder: &'a Path,
    process: Option<Child>,
}

impl<'a> Mount<'a> {
    pub(crate) fn new(dfs: &'a Path, cluster: &[String], folder: &'a Path) -> Self {
        Self {
            dfs,
            cluster: cluster.join(","),
            folder,
            process: None,
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Blocks until a new process serves the folder.
    pub(crate) fn start_afresh(&mut self) -> anyhow::Result<()> {
        self.stop()?;
        fs::create_dir_all(self.folder)?;
        let below = fs::metadata(self.folder)?.dev();
        let mut command = Command::new(self.dfs);
        command.args(["--cluster", &self.cluster, "mount", "-f"]);
        let process = command
            .arg(self.folder)
            .spawn()
            .context("start dfs mount")?;
        let process = self.process.insert(process);
        while fs::metadata(self.folder)?.dev() == below {
            ensure!(process.try_wait()?.is_none(), "dfs mount has ended");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Blocks until all is stored and the process has ended.
    pub(crate) fn stop(&mut self) -> anyhow::Result<()> {
        if let Some(mut process) = self.process.take() {
            let status = Command::new(self.dfs)
                .arg("umount")
                .arg(self.folder)
                .status()?;
            ensure!(status.success(), "dfs umount: {status}");
            let status = process.wait()?;
            ensure!(status.success(), "dfs mount: {status}");
        }
        Ok(())
    }
}
