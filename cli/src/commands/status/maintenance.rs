//! The lines of `dfs status` about the feature level, backups and recovery.

use std::io::{self, Write};

use cairn_client::counted;
use cairn_protocol::level;
use cairn_protocol::messages::admin::StatusReply;
use cairn_protocol::messages::maintenance::RecoveryStatus;

use crate::output::{duration_short, size_with_unit, time_to_minute};

/// `reclaimed_ms` is that of the storage status.
pub(super) fn print(
    out: &mut impl Write,
    status: &StatusReply,
    reclaimed_ms: u64,
) -> io::Result<()> {
    let current = level::reported(status.level);
    let namenodes = status.namenodes.iter().map(|namenode| namenode.level);
    let live = status.datanodes.iter().filter(|datanode| datanode.alive);
    let supported = namenodes.chain(live.map(|datanode| datanode.level)).min();
    write!(out, "Feature level {current}")?;
    if let Some(supported) = supported.filter(|supported| *supported > current) {
        write!(out, "; all nodes support {supported} (dfs admin upgrade)")?;
    }
    writeln!(out, "\n{}", backup(status, reclaimed_ms))?;
    if let Some(delay_ms) = trash_delay_ms(status) {
        writeln!(
            out,
            "The trash keeps earlier deletions {} longer, because the cluster was stopped or a clock jumped",
            duration_short(delay_ms / 1000)
        )?;
    }
    match &status.recovery {
        Some(recovery) => writeln!(out, "{}", losses(recovery)),
        None => Ok(()),
    }
}

/// By how much gaps in the cluster's time prolong the trash's retention, if that is two minutes or more.
fn trash_delay_ms(status: &StatusReply) -> Option<u64> {
    let (timeline, settings) = (status.timeline.as_ref()?, status.settings.as_ref()?);
    let delay_ms = timeline
        .now_ms_for(0)
        .saturating_sub(timeline.now_ms_for(settings.trash_retention_ms));
    (delay_ms >= 120_000).then_some(delay_ms)
}

fn backup(status: &StatusReply, reclaimed_ms: u64) -> String {
    if status.last_backup_ms == 0 {
        return "No metadata backup has been taken (dfs namenode backup)".to_owned();
    }
    let age = duration_short(status.time_ms.saturating_sub(status.last_backup_ms) / 1000);
    let mut holds = status.holds.iter();
    match holds.find(|hold| hold.begun_ms == status.last_backup_ms) {
        Some(hold) => format!(
            "Last backup {age} ago, its data is held until {}",
            time_to_minute(hold.expires_ms.saturating_mul(1_000_000))
        ),
        None if reclaimed_ms >= status.last_backup_ms => format!(
            "Last backup {age} ago, and it may not restore the files converted since (dfs namenode backup)"
        ),
        None => format!("Last backup {age} ago, its data is no longer held"),
    }
}

/// What a recovery loses besides the files that `dfs fsck` names.
pub(crate) fn losses(recovery: &RecoveryStatus) -> String {
    format!(
        "Changes after {} are lost; at least {} of newer data in {} will be deleted when recovery ends",
        time_to_minute(recovery.metadata_time_ms.saturating_mul(1_000_000)),
        size_with_unit(recovery.unknown_bytes),
        counted(recovery.unknown_chunks, "chunk", "chunks")
    )
}

/// A node's version and the highest level that it supports.
pub(super) fn software(version: &str, level: u32) -> String {
    match (version, level) {
        ("", 0) => "-".to_owned(),
        (version, 0) => version.to_owned(),
        ("", level) => format!("level {level}"),
        (version, level) => format!("{version}, level {level}"),
    }
}
