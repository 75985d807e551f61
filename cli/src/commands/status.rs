//! `dfs status`: the whole cluster at a glance.

mod background;
mod maintenance;
mod racks;
mod shortened;
mod storage;

use std::io::{self, Write};
use std::time::Duration;

use cairn_client::status::{self, datanode_space, datanode_state};
use cairn_client::{
    BackgroundStatus, ClusterReport, Health, Mirror, Severity, SpaceBreakdown, counted, has_quorum,
    is_awaited,
};
use cairn_protocol::messages::admin::{ClusterCounts, DatanodeStatus, NamenodeStatus, StatusReply};
use clap::Args;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::output::{Align, Table, duration_short, escape, hex, print_json, size_with_unit};
use crate::session::Session;

pub(crate) use maintenance::losses;
use maintenance::software;
pub(crate) use storage::{print_ssd_datanodes, stripe_counts};

/// An election takes a second or two.
const LEADER_PATIENCE: Duration = Duration::from_secs(5);
/// For an answer that needs nobody else.
const MEMBER_PATIENCE: Duration = Duration::from_secs(3);
/// More datanodes are summarised by rack.
const LISTED_MAX: usize = 20;

/// Show the cluster's health, starting with whether all data is safe.
///
/// More than 20 datanodes are summarised by rack; `dfs datanode list` shows each one.
///
/// If no majority of the namenodes responds, the exit status is 1, and the command prints what the
/// responding namenodes report.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl Status {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let ClusterReport {
            status,
            background,
            mirrors,
            ..
        } = match timeout(LEADER_PATIENCE, session.fs.cluster_report(Vec::new())).await {
            Ok(status) => status,
            // Nobody leads: those that can be reached tell what they know.
            Err(_) => match session.fs.local_status(MEMBER_PATIENCE).await {
                Some(status) => Ok(status.into()),
                None => session.fs.cluster_report(Vec::new()).await,
            },
        }?;
        if !has_quorum(&status) {
            session.fail();
        }
        let space = session.fs.space_breakdown(&status).await?;
        let (mut limits, mut expiry_warnings, mut backups) = (None, Vec::new(), Vec::new());
        if has_quorum(&status) {
            expiry_warnings = cairn_transfer::expiry::warnings(&session.fs).await;
            let jobs = timeout(MEMBER_PATIENCE, session.fs.internal().backup_jobs()).await;
            backups = jobs.ok().and_then(Result::ok).unwrap_or_default();
            let fetched = timeout(MEMBER_PATIENCE, super::limit::fetch(session, None)).await;
            limits = fetched
                .ok()
                .and_then(Result::ok)
                .filter(|it| !it.is_empty());
        }
        let shortened = background.as_ref().map_or(&[][..], |it| &it.shortened);
        if self.json {
            let mut document = as_json(&status, background.as_ref(), space, &mirrors);
            if let Some(limits) = limits {
                document["limits"] = json!(limits);
            }
            if !expiry_warnings.is_empty() {
                document["expiry_warnings"] = json!(expiry_warnings);
            }
            if !backups.is_empty() {
                document["backup_jobs"] = super::backup::as_json(&backups);
            }
            if !shortened.is_empty() {
                document["shortened_files"] = shortened::as_json(shortened);
            }
            print_json(&mut session.out, &document)?;
        } else {
            print(&mut session.out, &status, background.as_ref(), space)?;
            shortened::print(&mut session.out, shortened)?;
            super::backup::print_status(&mut session.out, &backups)?;
            for warning in expiry_warnings {
                writeln!(session.out, "\n{warning}")?;
            }
            if let Some(limits) = limits {
                writeln!(session.out)?;
                super::limit::print(&mut session.out, &limits)?;
            }
            if !mirrors.is_empty() {
                writeln!(session.out, "\nMirrors")?;
                super::mirror::print(&mut session.out, "  ", &mirrors, status.time_ms)?;
            }
        }
        Ok(())
    }
}

fn as_json(
    status: &StatusReply,
    background: Option<&BackgroundStatus>,
    space: SpaceBreakdown,
    mirrors: &[Mirror],
) -> Value {
    json!(
        status::Status::new(status, background)
            .with_space(space)
            .with_mirrors(mirrors)
    )
}

fn print_health(out: &mut impl Write, health: &Health) -> io::Result<()> {
    writeln!(out, "{}", health.summary())?;
    for finding in &health.findings {
        let severity = match finding.severity {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        let code = finding.code.name();
        writeln!(out, "  {severity} [{code}]: {}", finding.advice)?;
    }
    Ok(())
}

fn print(
    out: &mut impl Write,
    status: &StatusReply,
    background: Option<&BackgroundStatus>,
    space: SpaceBreakdown,
) -> io::Result<()> {
    print_health(out, &Health::of(status, background))?;
    let cluster = hex(&status.cluster_id);
    writeln!(
        out,
        "\nCluster {cluster}, version {}, term {}, entry {}, {}",
        status.version,
        status.term,
        status.applied_index,
        counted(status.session_count, "client", "clients")
    )?;
    print_counts(out, &status.counts, space)?;
    maintenance::print(
        out,
        status,
        background.map_or(0, |it| it.storage.reclaimed_ms),
    )?;
    if let Some(background) = background {
        storage::print_stripes(out, &background.storage)?;
        background::print(out, background)?;
    }
    writeln!(out, "\nNamenodes")?;
    print_namenodes(out, &status.namenodes)?;
    if status.datanodes.is_empty() {
        return writeln!(out, "\nDatanodes\n  none has ever registered");
    }
    if status.datanodes.len() > LISTED_MAX {
        racks::print(out, &status.datanodes)?;
    } else {
        // Right after a write the space is still that of before, under a verdict that counts the write.
        writeln!(out, "\nDatanodes (space as of each one's last heartbeat)")?;
        print_datanodes(out, &status.datanodes)?;
    }
    print_ssd_datanodes(out, background, LISTED_MAX)
}

fn print_counts(
    out: &mut impl Write,
    counts: &ClusterCounts,
    space: SpaceBreakdown,
) -> io::Result<()> {
    writeln!(
        out,
        "{} in {}, {} in {} ({} open)",
        counted(counts.files, "file", "files"),
        counted(counts.directories, "directory", "directories"),
        size_with_unit(counts.chunk_bytes),
        counted(counts.chunks, "chunk", "chunks"),
        counts.chunks_open
    )?;
    print_space(out, counts, space)?;
    let pending = [
        (
            counts.chunks_over_replicated,
            "chunk with surplus replicas",
            "chunks with surplus replicas",
        ),
        (
            counts.chunks_dead,
            "chunk to be deleted",
            "chunks to be deleted",
        ),
        (
            counts.sweeping,
            "removed tree or file to be swept",
            "removed trees and files to be swept",
        ),
    ];
    for (count, one, many) in pending.into_iter().filter(|(count, ..)| *count > 0) {
        writeln!(out, "{}", counted(count, one, many))?;
    }
    if counts.moves_running > 0 {
        writeln!(
            out,
            "datanodes are {} % to {} % full: {} moving to emptier ones",
            counts.fill_min_permille / 10,
            counts.fill_max_permille / 10,
            counted(counts.moves_running, "replica is", "replicas are")
        )?;
    }
    Ok(())
}

/// The parts of the stored bytes, unless live files are all there is.
fn print_space(
    out: &mut impl Write,
    counts: &ClusterCounts,
    space: SpaceBreakdown,
) -> io::Result<()> {
    let entries = counted(counts.trash_entries, "entry", "entries");
    let snapshots = counted(counts.snapshots, "snapshot", "snapshots");
    let held = counted(counts.chunks_held, "chunk", "chunks");
    let bound = if space.is_held_estimated {
        "or less "
    } else {
        ""
    };
    let (more, less) = match space.is_trash_estimated {
        true => ("or more ", "or less "),
        false => ("", ""),
    };
    let mut parts = vec![
        (
            space.open_bytes,
            0,
            "in deleted files that are still open, and uploads (dfs df --detail)".to_owned(),
        ),
        (
            space.trash_bytes,
            counts.trash_entries,
            format!("{less}in {entries} in the trash (dfs trash ls)"),
        ),
        (
            space.snapshot_bytes,
            counts.snapshots,
            format!("only in {snapshots} (dfs snapshot ls)"),
        ),
        (
            space.held_bytes,
            counts.chunks_held,
            format!("{bound}in {held} held for backups (dfs admin holds)"),
        ),
        (
            space.unused_bytes,
            0,
            "unused, not yet reclaimed".to_owned(),
        ),
    ];
    parts.retain(|(bytes, count, _)| *bytes > 0 || *count > 0);
    if !parts.is_empty() {
        writeln!(
            out,
            "{:>10} {more}in live files",
            size_with_unit(space.file_bytes)
        )?;
    }
    for (bytes, _, text) in parts {
        writeln!(out, "{:>10} {text}", size_with_unit(bytes))?;
    }
    Ok(())
}

/// A table of namenodes.
pub(crate) fn print_namenodes(
    out: &mut impl Write,
    namenodes: &[NamenodeStatus],
) -> io::Result<()> {
    let (left, right) = (Align::Left, Align::Right);
    let mut table = Table::new(&[left, right, left, left, right, left, left]);
    table.row(["", "ID", "ADDRESS", "ROLE", "ENTRY", "SOFTWARE", ""].map(str::to_owned));
    for namenode in namenodes {
        table.row([
            String::new(),
            namenode.namenode.to_string(),
            namenode.address.clone(),
            match namenode.reachable || namenode.role == "learner" {
                true => namenode.role.clone(),
                false => "-".to_owned(),
            },
            match namenode.reachable {
                true => namenode.matched_index.to_string(),
                false => "-".to_owned(),
            },
            software(&namenode.version, namenode.level),
            match (namenode.reachable, namenode.disk_low) {
                (false, _) => "does not answer".to_owned(),
                _ if !namenode.fault.is_empty() => escape(namenode.fault.as_bytes()),
                _ if namenode.lagging => "lags behind".to_owned(),
                (true, true) => "disk almost full".to_owned(),
                (true, false) => String::new(),
            },
        ]);
    }
    table.print(out, "  ")
}

/// A table of datanodes, and below it volumes that failed.
pub(crate) fn print_datanodes(
    out: &mut impl Write,
    datanodes: &[DatanodeStatus],
) -> io::Result<()> {
    let (left, right) = (Align::Left, Align::Right);
    let mut table = Table::new(&[
        left, right, left, left, left, right, right, right, right, left,
    ]);
    let titles = [
        "",
        "ID",
        "ADDRESS",
        "RACK",
        "STATE",
        "HEARTBEAT",
        "REPLICAS",
        "USED",
        "AVAILABLE",
        "SOFTWARE",
    ];
    table.row(titles.map(str::to_owned));
    for datanode in datanodes {
        let space = datanode_space(datanode);
        table.row([
            String::new(),
            datanode.address.datanode.to_string(),
            datanode.address.address.clone(),
            datanode.address.rack.clone(),
            datanode_state(datanode).to_owned(),
            heard(datanode),
            datanode.replica_count.to_string(),
            space_or_unknown(datanode, space.used_bytes),
            space_or_unknown(datanode, space.available_bytes),
            software(&datanode.version, datanode.level),
        ]);
    }
    table.print(out, "  ")?;
    for datanode in datanodes {
        let volumes = datanode.volumes.iter();
        for volume in volumes.filter(|volume| volume.failed || !volume.reason.is_empty()) {
            let what = match volume.failed {
                true => "is out of service",
                false => "accepts no new data",
            };
            writeln!(
                out,
                "  datanode {}: volume {} {what}: {}",
                datanode.address.datanode, volume.path, volume.reason
            )?;
        }
    }
    Ok(())
}

/// What a leader has not heard from the datanode yet it does not know.
fn space_or_unknown(datanode: &DatanodeStatus, bytes: u64) -> String {
    if datanode.volumes.is_empty() {
        "-".to_owned()
    } else {
        size_with_unit(bytes)
    }
}

fn heard(datanode: &DatanodeStatus) -> String {
    match datanode.heartbeat_age_ms {
        // Before this leader began: when exactly, only the leader before it knew.
        u64::MAX if is_unknown(datanode) => "-".to_owned(),
        u64::MAX => format!("over {} ago", duration_short(datanode.silent_ms / 1000)),
        age if age < 2_000 => "now".to_owned(),
        age => format!("{} ago", duration_short(age / 1000)),
    }
}

/// A member that does not lead hears no datanode, and a new leader not at once.
fn is_unknown(datanode: &DatanodeStatus) -> bool {
    !datanode.alive && is_awaited(datanode)
}

#[cfg(test)]
mod tests {
    use cairn_client::{BackgroundStatus, JobStatus};
    use cairn_protocol::messages::admin::{DatanodeStatus, NamenodeStatus, StatusReply};

    use super::{as_json, print};

    fn status() -> StatusReply {
        let mut status = StatusReply::default();
        status.counts.chunks = 10;
        status.namenodes.push(NamenodeStatus {
            reachable: true,
            ..NamenodeStatus::default()
        });
        let mut datanode = DatanodeStatus {
            alive: true,
            heartbeat_age_ms: 5,
            ..DatanodeStatus::default()
        };
        datanode.address.address = "h:1".to_owned();
        status.datanodes.push(datanode);
        status
    }

    #[test]
    fn a_datanode_that_died_before_this_leader_began_is_silent_for_longer_than_that() {
        let mut status = status();
        status.datanodes[0].alive = false;
        status.datanodes[0].heartbeat_age_ms = u64::MAX;
        status.datanodes[0].silent_ms = 200_000;
        let mut out = Vec::new();
        print(&mut out, &status, None, Default::default()).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(
            text.contains("over 3 min 20 s ago") && !text.contains("never"),
            "{text}"
        );
        let line = text.lines().find(|line| line.contains("h:1")).unwrap();
        assert!(!line.contains("0 B"), "its space is not known: {line}");
    }

    #[test]
    fn without_a_leader_nobody_is_called_dead() {
        let mut status = status();
        status.local = true;
        status.datanodes[0].alive = false;
        status.datanodes[0].heartbeat_age_ms = u64::MAX;
        let mut out = Vec::new();
        print(&mut out, &status, None, Default::default()).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(
            text.starts_with("NO LEADER") && text.contains("not known"),
            "{text}"
        );
        assert!(!text.contains("DEAD"), "{text}");
        assert_eq!(
            as_json(&status, None, Default::default(), &[])["safe"].as_bool(),
            Some(false)
        );
    }

    #[test]
    fn how_far_a_silent_namenode_is_nobody_knows() {
        let mut status = status();
        status.namenodes[0].matched_index = 77;
        status.namenodes[0].reachable = false;
        let mut out = Vec::new();
        print(&mut out, &status, None, Default::default()).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(!text.contains("77"), "{text}");
    }

    /// The text with single spaces between columns.
    fn printed(status: &StatusReply, background: Option<&BackgroundStatus>) -> String {
        let mut out = Vec::new();
        print(&mut out, status, background, Default::default()).unwrap();
        out.dedup_by(|one, other| (*one, *other) == (b' ', b' '));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn misplaced_chunks_are_not_safe_and_their_job_has_a_time_left() {
        let (mut background, mut job) = (BackgroundStatus::default(), JobStatus::default());
        job.kind = "spread".to_owned();
        (job.backlog_chunks, job.backlog_bytes, job.bytes_per_second) = (3, 900, 10);
        background.jobs.push(job);
        background.chunks_misplaced = 3;
        background.oldest_unscrubbed_ms = Some(2 * 86_400_000);
        let text = printed(&status(), Some(&background));
        assert!(
            text.starts_with("All data can be read. 3 of 10 chunks are misplaced"),
            "{text}"
        );
        assert!(
            text.contains("spread 3 900 B 0 10 B/s 1 min 30 s"),
            "{text}"
        );
        assert!(text.contains("unscrubbed replica: 2 d 0 h"), "{text}");
        let json = as_json(&status(), Some(&background), Default::default(), &[]);
        assert_eq!(json["safe"], false);
        assert_eq!(json["background"]["jobs"][0]["seconds_left"], 90);
    }

    #[test]
    fn stripes_and_ssd_datanodes_are_printed_only_if_there_are_any() {
        let mut background = BackgroundStatus::default();
        let text = printed(&status(), Some(&background));
        assert!(!text.contains("stripe") && !text.contains("ssd"), "{text}");
        let storage = &mut background.storage;
        (
            storage.stripes,
            storage.stripes_degraded,
            storage.stripes_misplaced,
        ) = (9, 2, 1);
        (
            storage.coded_bytes,
            storage.fragment_bytes,
            storage.saved_bytes,
        ) = (100, 140, 160);
        background.ssd_datanodes = (1..=22).collect();
        let text = printed(&status(), Some(&background));
        for part in [
            "9 stripes: 2 degraded, 1 misplaced, 0 unreadable",
            "100 B stored in 140 B, about 160 B less",
            "ssd: 1, 2, ",
            "20 and 2 more",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        let json = as_json(&status(), Some(&background), Default::default(), &[]);
        assert_eq!(json["background"]["storage"]["saved_bytes"], 160);
        assert_eq!(json["background"]["ssd_datanodes"][21], 22);
    }

    #[test]
    fn a_thousand_datanodes_with_a_dead_rack_fit_a_screen() {
        let mut status = status();
        status.datanodes = vec![status.datanodes[0].clone(); 1000];
        for (id, datanode) in (0..).zip(&mut status.datanodes) {
            datanode.address.datanode = id;
            datanode.address.rack = format!("/r{}", id / 40);
            datanode.alive = id / 40 != 9;
        }
        let text = printed(&status, None);
        assert!(text.lines().count() <= 25, "{text}");
        for part in [
            "/r9 40 40 ",
            "19 more racks 760 0 ",
            "total 1000 40 ",
            "DEAD: 360, ",
            "and 32 more",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn tables_and_json_name_every_node() {
        let mut out = Vec::new();
        print(&mut out, &status(), None, Default::default()).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(
            text.contains("h:1") && text.contains("in service") && text.contains("now"),
            "{text}"
        );
        let json = as_json(&status(), None, Default::default(), &[]);
        assert_eq!(
            (
                json["safe"].as_bool(),
                json["datanodes"][0]["address"].as_str()
            ),
            (Some(true), Some("h:1"))
        );
    }
}
