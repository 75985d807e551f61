//! The costs of snapshots and directory totals. `make bench-snapshots` runs these parts and compares the figures.

use std::time::{Duration, Instant};

use anyhow::ensure;
use cairn_client::{AttributeChange, FileSystem, IfExists, RenameMode};

use crate::cpu::Cpu;
use crate::report::Report;
use crate::work::{FILLERS, rate, rate_of};

/// Entries per directory of the tree.
const FAN_OUT: u64 = 32;
const REPEATS: u64 = 21;

/// The rates of mkdir, create and rename. A snapshot, if wanted, is taken before each, so every rename moves a record that it sees.
pub(crate) async fn changes(
    fs: &FileSystem,
    cpu: &Cpu,
    count: u64,
    with_snapshot: bool,
    report: &mut Report,
) -> anyhow::Result<()> {
    fs.mkdir("/changes", 0o755).await?;
    if with_snapshot {
        fs.allow_snapshots("/changes").await?;
    }
    for work in ["mkdir", "create", "rename"] {
        if with_snapshot {
            fs.create_snapshot("/changes", work).await?;
        }
        let change = |index| {
            let (fs, file) = (fs.clone(), format!("/changes/f{index}"));
            async move {
                match work {
                    "mkdir" => fs.mkdir(format!("/changes/d{index}"), 0o755).await?,
                    "create" => fs.create(file, 0o644, IfExists::Fail).await?.0,
                    _ => {
                        fs.rename(&file, format!("{file}x"), RenameMode::NoReplace)
                            .await?
                    }
                };
                Ok(())
            }
        };
        let (per_second, cpu_each) = rate(cpu, count, change).await?;
        report.add(work, per_second, "ops/s", Some(cpu_each), None);
    }
    Ok(())
}

/// The directory of a file, in a tree that is as deep as its size needs.
fn directory_of(index: u64, files: u64) -> String {
    let levels = (files.max(2) - 1).ilog(FAN_OUT);
    let names = (1..=levels)
        .rev()
        .map(|level| format!("/{}", index / FAN_OUT.pow(level) % FAN_OUT));
    format!("/tree{}", names.collect::<String>())
}

async fn median_us(mut work: impl AsyncFnMut(u64) -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let mut times = Vec::new();
    for round in 0..REPEATS {
        let begin = Instant::now();
        work(round).await?;
        times.push(begin.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2].div_duration_f64(Duration::from_micros(1)))
}

/// The times of a summary, a snapshot and a diff of a tree with this many files.
pub(crate) async fn tree(
    fs: &FileSystem,
    cpu: &Cpu,
    files: u64,
    report: &mut Report,
) -> anyhow::Result<()> {
    let path = |index| format!("{}/f{index}", directory_of(index, files));
    rate_of(FILLERS, cpu, files.div_ceil(FAN_OUT), |index| {
        let (fs, directory) = (fs.clone(), directory_of(index * FAN_OUT, files));
        async move { Ok(fs.mkdir_all(directory, 0o755).await.map(drop)?) }
    })
    .await?;
    rate_of(FILLERS, cpu, files, |index| {
        let (fs, path) = (fs.clone(), path(index));
        async move { Ok(fs.create(path, 0o644, IfExists::Fail).await.map(drop)?) }
    })
    .await?;

    let summary = median_us(async |_| {
        ensure!(fs.content_summary("/tree").await?.files == files);
        Ok(())
    });
    report.add("du -s", summary.await?, "us", None, None);
    fs.allow_snapshots("/tree").await?;
    let snapshot =
        median_us(async |round| Ok(fs.create_snapshot("/tree", format!("s{round}")).await?));
    report.add("snapshot", snapshot.await?, "us", None, None);

    // More changes than the small tree has directories would favour it.
    for changed in [1, 10] {
        let name = format!("before-{changed}");
        fs.create_snapshot("/tree", name.as_str()).await?;
        for index in 0..changed {
            let change = AttributeChange {
                uid: Some(changed),
                ..AttributeChange::default()
            };
            fs.set_attributes(path(u64::from(index) * files / u64::from(changed)), change)
                .await?;
        }
        let diff = median_us(async |_| {
            let differences = fs
                .snapshot_diff("/tree", Some(name.as_bytes()), None)
                .await?;
            ensure!(differences.len() == changed as usize);
            Ok(())
        });
        report.add(&format!("diff of {changed}"), diff.await?, "us", None, None);
    }
    Ok(())
}
