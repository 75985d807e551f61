//! The section of `dfs status` about background work.

use std::io::{self, Write};

use cairn_client::{BackgroundStatus, JobStatus, counted};

use crate::output::{Align, Table, duration_short, size_with_unit};

pub(super) fn print(out: &mut impl Write, status: &BackgroundStatus) -> io::Result<()> {
    let bandwidth = size_with_unit(status.settings.bandwidth());
    writeln!(out, "\nBackground work (up to {bandwidth}/s per datanode)")?;
    let (busy, idle): (Vec<_>, Vec<_>) = status
        .jobs
        .iter()
        .partition(|job| job.backlog_chunks > 0 || job.running > 0);
    if !busy.is_empty() {
        print_jobs(out, &busy)?;
    }
    for job in &busy {
        if let Some(obstacle) = &job.obstacle {
            writeln!(out, "  {} waits: {obstacle}", job.kind)?;
        }
    }
    if !idle.is_empty() {
        let kinds = Vec::from_iter(idle.iter().map(|job| job.kind.as_str()));
        writeln!(out, "  no backlog: {}", kinds.join(", "))?;
    }
    let counts = [
        (
            status.chunks_misplaced,
            "misplaced chunk",
            "misplaced chunks",
        ),
        (status.chunks_delayed, "delayed repair", "delayed repairs"),
        (
            status.reports_pending,
            "pending replica report",
            "pending replica reports",
        ),
    ];
    let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
    let counts = Vec::from_iter(counts.map(|(count, one, many)| counted(count, one, many)));
    if !counts.is_empty() {
        writeln!(out, "  {}", counts.join(", "))?;
    }
    if status.is_scanning {
        writeln!(
            out,
            "  the leader is still scanning chunks: counts may be too low"
        )?;
    }
    if let Some(age_ms) = status.oldest_unscrubbed_ms {
        let age = duration_short(age_ms / 1000);
        writeln!(out, "  oldest unscrubbed replica: {age}")?;
    }
    Ok(())
}

fn print_jobs(out: &mut impl Write, jobs: &[&JobStatus]) -> io::Result<()> {
    let (left, right) = (Align::Left, Align::Right);
    let mut table = Table::new(&[left, left, right, right, right, right, right, right]);
    let titles = [
        "",
        "JOB",
        "CHUNKS",
        "BACKLOG",
        "RUNNING",
        "RATE",
        "TIME LEFT",
        "FAILED",
    ];
    table.row(titles.map(str::to_owned));
    for job in jobs {
        table.row([
            String::new(),
            job.kind.clone(),
            job.backlog_chunks.to_string(),
            size_with_unit(job.backlog_bytes),
            job.running.to_string(),
            size_with_unit(job.bytes_per_second) + "/s",
            job.seconds_left().map_or("-".to_owned(), duration_short),
            job.failed.to_string(),
        ]);
    }
    table.print(out, "  ")
}
