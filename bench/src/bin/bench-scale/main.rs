//! Measures three real namenodes under fake datanodes, writers and mounts, which speak the real
//! protocol and move no data. `bench/README.md` describes the method.

mod cluster;
mod datanode;
mod layout;
mod link;
mod mount;
mod namenodes;
mod options;
mod replicas;
mod report;
mod scenarios;
mod session;
mod state;
mod tables;

use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::layout::Size;
use crate::options::Options;
use crate::report::Report;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode> {
    let options = Options::parse();
    std::fs::create_dir_all(&options.dir).context("create --dir")?;
    let lock = std::fs::File::create(options.dir.join("lock")).context("lock --dir")?;
    lock.try_lock().context("another run uses --dir")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut reports = Vec::new();
    for &size in &options.size {
        let size = if options.coded {
            size.half_coded()?
        } else {
            size
        };
        println!("\n{size}");
        let mut report = Report::default();
        // Cancelling the run drops the cluster, which kills its namenodes.
        let result = tokio::select! {
            _ = terminate.recv() => return Ok(ExitCode::FAILURE),
            result = run(&options, size, &mut report) => result,
        };
        if let Err(error) = result {
            report.fail("Setup", &error);
        }
        reports.push(report);
    }
    Ok(ExitCode::from(u8::from(!report::summarize(&reports))))
}

async fn run(options: &Options, size: Size, report: &mut Report) -> Result<()> {
    allow_open_files(size)?;
    let tables = tables::cached(&options.dir, size, report)?;
    if options.build_only {
        return Ok(());
    }
    let mut running = None;
    for &scenario in &options.scenarios {
        let mut cluster = match running.take() {
            Some(cluster) => cluster,
            None => timeout(options.timeout(), Cluster::start(options, size, &tables))
                .await
                .context("the cluster did not start within --timeout")??,
        };
        let result = timeout(scenario.timeout(options), async {
            scenario.run(&mut cluster, report).await?;
            cluster.background().await.map(drop)
        })
        .await;
        cluster.report_health(report)?;
        match result.unwrap_or_else(|_| Err(anyhow!("no result within --timeout"))) {
            Ok(()) => running = Some(cluster),
            // The state of this cluster is unknown, so the next scenario gets a new one.
            Err(error) => {
                report.fail(&format!("{scenario:?}"), &error);
                cluster.print_diagnosis().await;
            }
        }
    }
    Ok(())
}

fn allow_open_files(size: Size) -> Result<()> {
    let needed = 4 * size.datanodes + size.mounts + 1024;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    ensure!(
        limit.maximum.is_none_or(|maximum| maximum >= needed),
        "this size needs {needed} open files: raise `ulimit -Hn`"
    );
    Ok(setrlimit(Resource::Nofile, limit)?)
}
