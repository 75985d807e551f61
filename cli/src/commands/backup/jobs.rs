//! Prints the backup jobs, for `dfs backup ls` and `dfs status`.

use std::io::{self, Write};

use cairn_protocol::messages::backup_job::BackupJob;
use serde_json::{Value, json};

use crate::output::{Align, Table, escape, print_json, time_to_minute};
use crate::session::Session;

fn verified_ms(job: &BackupJob) -> Option<u64> {
    Some(job.verified_ms).filter(|it| *it > 0)
}

fn times(job: &BackupJob) -> [String; 2] {
    let show = |ms: u64| time_to_minute(ms.saturating_mul(1_000_000));
    [job.backup_ms(), verified_ms(job)].map(|it| it.map_or("never".to_owned(), show))
}

pub(crate) fn as_json(jobs: &[BackupJob]) -> Value {
    let object = |job: &BackupJob| {
        json!({
            "job": job.name,
            "path": escape(&job.path),
            "snapshot": job.last.as_ref().map(|it| &it.name),
            "last_backup_ms": job.backup_ms(),
            "last_verified_restore_ms": verified_ms(job),
        })
    };
    jobs.iter().map(object).collect()
}

pub(crate) fn print_status(out: &mut impl Write, jobs: &[BackupJob]) -> io::Result<()> {
    for (index, job) in jobs.iter().enumerate() {
        let ([backup, verified], gap) = (times(job), if index == 0 { "\n" } else { "" });
        let (name, path) = (escape(job.name.as_bytes()), escape(&job.path));
        writeln!(
            out,
            "{gap}Backup job {name} of {path}: last backup {backup}, last verified restore {verified}."
        )?;
    }
    Ok(())
}

pub(super) async fn list(session: &mut Session, is_json: bool) -> anyhow::Result<()> {
    let jobs = session.fs.internal().backup_jobs().await?;
    if is_json {
        return Ok(print_json(&mut session.out, &as_json(&jobs))?);
    }
    let mut table = Table::new(&[Align::Left; 4]);
    table.row(["JOB", "DIRECTORY", "LAST BACKUP", "LAST VERIFIED RESTORE"].map(String::from));
    for job in &jobs {
        let [backup, verified] = times(job);
        table.row([
            escape(job.name.as_bytes()),
            escape(&job.path),
            backup,
            verified,
        ]);
    }
    Ok(table.print(&mut session.out, "  ")?)
}
