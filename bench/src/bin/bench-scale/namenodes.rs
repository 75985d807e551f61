//! The real namenode processes, and what the operating system and their logs say about them.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};

use crate::options::Options;

pub const COUNT: usize = 3;
/// `USER_HZ`, the unit of the times in `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Dropping this kills the processes and removes their data. Their logs remain.
pub struct Namenodes {
    pub addresses: Arc<[String]>,
    pub root: PathBuf,
    program: PathBuf,
    processes: [Option<Child>; COUNT],
    peak_kib: u64,
}

impl Namenodes {
    /// Writes the settings into a new directory, and starts nothing.
    pub fn new(options: &Options, run: u64) -> Result<Self> {
        // These ports lie below the ephemeral range, so no fake takes one during a restart.
        let candidates = (19_000..20_000).map(|port| format!("127.0.0.1:{port}"));
        let free = candidates.filter(|address| TcpListener::bind(address).is_ok());
        let namenodes = Self {
            addresses: free.take(COUNT).collect(),
            root: std::path::absolute(options.dir.join(format!("run-{run}")))?,
            program: options.dfs.clone(),
            processes: Default::default(),
            peak_kib: 0,
        };
        ensure!(
            namenodes.addresses.len() == COUNT,
            "no free ports from 19000 to 19999"
        );
        fs::create_dir(&namenodes.root)?;
        for (index, address) in namenodes.addresses.iter().enumerate() {
            let directory = namenodes.directory(index);
            let settings = format!(
                "directory = {directory:?}\nlisten = {address:?}\nhttp = \"\"\ncache = {:?}\n",
                options.cache
            );
            fs::write(directory.with_extension("toml"), settings)?;
        }
        Ok(namenodes)
    }

    pub fn directory(&self, index: usize) -> PathBuf {
        self.root.join(format!("namenode-{index}"))
    }

    fn log(&self, index: usize) -> PathBuf {
        self.directory(index).with_extension("log")
    }

    pub fn start(&mut self, index: usize) -> Result<()> {
        let child = Command::new(&self.program)
            .args(["namenode", "--config"])
            .arg(self.directory(index).with_extension("toml"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(
                File::options()
                    .append(true)
                    .create(true)
                    .open(self.log(index))?,
            )
            .spawn()
            .with_context(|| format!("run {}", self.program.display()))?;
        self.processes[index] = Some(child);
        Ok(())
    }

    pub fn kill(&mut self, index: usize) {
        self.peak_kib = self.peak_memory_kib();
        if let Some(mut child) = self.processes[index].take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    /// Fails if a process has exited by itself.
    pub fn check_running(&mut self) -> Result<()> {
        for index in 0..COUNT {
            if let Some(child) = &mut self.processes[index]
                && let Some(status) = child.try_wait()?
            {
                bail!(
                    "a namenode ended with {status}: see {}",
                    self.log(index).display()
                );
            }
        }
        Ok(())
    }

    /// User and system time of all threads.
    pub fn cpu_seconds(&self, index: usize) -> Result<f64> {
        let stat = self.read_proc(index, "stat")?;
        let (_, fields) = stat.rsplit_once(')').context("parse /proc/PID/stat")?;
        let times = fields.split_whitespace().skip(11).take(2);
        Ok(times.map(str::parse::<f64>).sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
    }

    /// The most resident memory that any of the processes has had.
    pub fn peak_memory_kib(&self) -> u64 {
        let peak = |index| {
            let status = self.read_proc(index, "status").ok()?;
            let (_, rest) = status.split_once("VmHWM:")?;
            rest.split_whitespace().next()?.parse().ok()
        };
        (0..COUNT).filter_map(peak).fold(self.peak_kib, u64::max)
    }

    /// How often a leader has declared a datanode dead. Polling the status would miss a datanode
    /// that returns with its next heartbeat.
    pub fn declared_deaths(&self) -> Result<usize> {
        let count = |index| {
            Ok(fs::read_to_string(self.log(index))?
                .matches("datanode is dead")
                .count())
        };
        (0..COUNT).map(count).sum()
    }

    fn read_proc(&self, index: usize, name: &str) -> Result<String> {
        let child = self.processes[index]
            .as_ref()
            .context("the namenode is stopped")?;
        Ok(fs::read_to_string(format!("/proc/{}/{name}", child.id()))?)
    }
}

impl Drop for Namenodes {
    fn drop(&mut self) {
        for index in 0..COUNT {
            self.kill(index);
            let _ = fs::remove_dir_all(self.directory(index));
        }
    }
}
