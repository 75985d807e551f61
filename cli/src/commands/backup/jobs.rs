//! Prints the backup jobs, for `dfs backup ls` and `dfs status`.

use std::io::{self, Write};

use cairn_protocol::messages::backup_job::BackupJob;
use cairn_transfer::backup::time_text;
use serde_json::{Value, json};

use crate::output::{Align, Table, escape, print_json, time_to_minute};
use crate::session::Session;

fn verified_ms(job: &BackupJob) -> Option<u64> {
    Some(job.verified_ms).filter(|it| *it > 0)
}

fn show(time_ms: Option<u64>) -> String {
    time_ms.map_or("never".to_owned(), |it| {
        time_to_minute(it.saturating_mul(1_000_000))
    })
}

/// The name by which `--from` selects the last backup.
fn backup_name(job: &BackupJob) -> Option<String> {
    job.last
        .as_ref()
        .filter(|it| it.run_ms > 0)
        .map(|it| time_text(it.run_ms))
}

fn last_backup(job: &BackupJob) -> String {
    match job.last.as_ref().map(|it| it.is_confirmed) {
        Some(true) => format!("{} (confirmed)", show(job.backup_ms())),
        Some(false) => format!("{} (unconfirmed)", show(job.backup_ms())),
        None => show(None),
    }
}

/// A killed run cannot be told from one in progress until the next run begins.
fn last_failure(job: &BackupJob) -> String {
    match job.unfinished_ms() {
        Some(time_ms) => format!("{} (running or killed)", show(Some(time_ms))),
        None => show(job.failure.as_ref().map(|it| it.time_ms)),
    }
}

pub(crate) fn as_json(jobs: &[BackupJob]) -> Value {
    let object = |job: &BackupJob| {
        json!({
            "job": job.name,
            "path": escape(&job.path),
            "snapshot": job.last.as_ref().map(|it| &it.name),
            "last_backup": backup_name(job),
            "last_backup_ms": job.backup_ms(),
            "confirmed": job.last.as_ref().is_some_and(|it| it.is_confirmed),
            "last_failure": job.failure.as_ref().map(|it| &it.cause),
            "last_failure_ms": job.failure.as_ref().map(|it| it.time_ms),
            "unfinished_run_ms": job.unfinished_ms(),
            "last_verified_restore_ms": verified_ms(job),
        })
    };
    jobs.iter().map(object).collect()
}

pub(crate) fn print_status(out: &mut impl Write, jobs: &[BackupJob]) -> io::Result<()> {
    for (index, job) in jobs.iter().enumerate() {
        let (name, path) = (escape(job.name.as_bytes()), escape(&job.path));
        writeln!(
            out,
            "{}Backup job {name} of {path}: last backup {}, last verified restore {}.",
            if index == 0 { "\n" } else { "" },
            last_backup(job),
            show(verified_ms(job))
        )?;
        if let Some(failure) = &job.failure {
            let (time, cause) = (
                show(Some(failure.time_ms)),
                failure.cause.replace(char::is_control, " "),
            );
            writeln!(out, "  Last failed run {time}: {cause}")?;
        }
        if let Some(time_ms) = job.unfinished_ms() {
            writeln!(
                out,
                "  The run of {} is in progress, or was killed.",
                show(Some(time_ms))
            )?;
        }
    }
    Ok(())
}

pub(super) async fn list(session: &mut Session, is_json: bool) -> anyhow::Result<()> {
    let jobs = session.fs.internal().backup_jobs().await?;
    if is_json {
        return Ok(print_json(&mut session.out, &as_json(&jobs))?);
    }
    let mut table = Table::new(&[Align::Left; 5]);
    table.row(
        [
            "JOB",
            "DIRECTORY",
            "LAST BACKUP",
            "LAST VERIFIED RESTORE",
            "LAST FAILED RUN",
        ]
        .map(String::from),
    );
    for job in &jobs {
        table.row([
            escape(job.name.as_bytes()),
            escape(&job.path),
            last_backup(job),
            show(verified_ms(job)),
            last_failure(job),
        ]);
    }
    Ok(table.print(&mut session.out, "  ")?)
}
