//! The leader's background work for snapshots: pruning the history, and taking the snapshots that schedules ask for.

use std::collections::{BTreeMap, BTreeSet};

use cairn_daemon::blocking;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::snapshot::SnapshotPeriod;
use jiff::Timestamp;
use tokio::time::sleep;

use super::Housekeeping;
use crate::controllers::term::lock;
use crate::namespace::command::{CommandKind, TakeScheduledSnapshot};
use crate::namespace::plan_prune;
use crate::store::{Read, SNAPSHOTTABLE, StoreError};

const HOUR_MS: u64 = 3_600_000;

/// A scheduled snapshot that was refused is tried again after this long.
const RETRY_MS: u64 = 300_000;

/// When to try again, and the cause, by directory and period.
pub(super) type Refusals = BTreeMap<(u64, i32), (u64, String)>;

/// How many scheduled snapshots could not be taken, and one cause.
pub(crate) fn refused(chores: &Housekeeping) -> (u64, String) {
    let refused = lock(&chores.refused_snapshots);
    let cause = refused.values().next().map(|(_, cause)| cause.clone());
    (refused.len() as u64, cause.unwrap_or_default())
}

/// Prunes while the term lasts.
pub(crate) async fn prune(chores: &Housekeeping) -> Result<!, StoreError> {
    loop {
        if !prune_step(chores).await? {
            sleep(chores.term.options.interval).await;
        }
    }
}

/// True if a backlog is left. Records that were kept meanwhile wait for the next interval, so that steps stay large.
async fn prune_step(chores: &Housekeeping) -> Result<bool, StoreError> {
    if chores.chunks.datanodes.is_halted()? {
        return Ok(false);
    }
    let store = chores.term.store();
    let counters = store
        .snapshot()
        .cluster_record()?
        .snapshots
        .unwrap_or_default();
    if counters.prune_cursor >= counters.next_kept {
        return Ok(false);
    }
    let Some(step) = blocking(move || plan_prune(&store.snapshot())).await? else {
        return Ok(false);
    };
    let is_partial = step.to < counters.next_kept;
    let proposed = chores.term.propose(CommandKind::Prune(step)).await;
    Ok(is_partial && proposed.is_ok_and(|it| it.outcome.code == 0))
}

/// Takes scheduled snapshots while the term lasts.
pub(crate) async fn schedule(chores: &Housekeeping) -> Result<!, StoreError> {
    loop {
        schedule_step(chores).await?;
        sleep(chores.term.options.interval).await;
    }
}

async fn schedule_step(chores: &Housekeeping) -> Result<(), StoreError> {
    // A schedule also deletes, so it rests while deletion is paused.
    if chores.chunks.datanodes.is_halted()? {
        return Ok(());
    }
    let store = chores.term.store();
    let now_ms = chores.term.now_ms(&store.snapshot().cluster_record()?);
    let Some(mut commands) = due(&store.snapshot(), now_ms)? else {
        lock(&chores.refused_snapshots).clear();
        return Ok(());
    };
    // The next snapshot then has few chunks to look at.
    chores.track_unsynced()?;
    {
        let mut refused = lock(&chores.refused_snapshots);
        let due = BTreeSet::from_iter(commands.iter().map(|it| (it.directory, it.period)));
        refused.retain(|key, _| due.contains(key));
        commands.retain(|it| {
            let refusal = refused.get(&(it.directory, it.period));
            refusal.is_none_or(|(retry_ms, _)| *retry_ms <= now_ms)
        });
    }
    let Some(first) = commands
        .first()
        .filter(|_| !chores.term.group.is_short_of_room())
    else {
        return Ok(());
    };
    if let Err(error) = chores.flush_mounts(InodeId(first.directory)).await {
        tracing::debug!(%error, "cannot take scheduled snapshots now");
        return Ok(());
    }
    for command in commands {
        let (directory, period) = (command.directory, command.period);
        let refuse = |cause| {
            lock(&chores.refused_snapshots).insert((directory, period), (now_ms + RETRY_MS, cause))
        };
        if let Err(error) = chores.sync_tails_below(InodeId(directory)).await {
            tracing::warn!(directory, %error, "scheduled snapshot postponed");
            refuse(format!("inode {directory}: its files cannot be synced"));
            continue;
        }
        let proposed = chores
            .term
            .propose(CommandKind::TakeScheduledSnapshot(command))
            .await;
        match proposed.map(|it| it.outcome) {
            Ok(outcome) if outcome.code == 0 => {}
            Ok(outcome) => {
                tracing::warn!(
                    directory,
                    error = outcome.message,
                    "scheduled snapshot refused"
                );
                refuse(outcome.message);
            }
            Err(_) => return Ok(()),
        }
    }
    if let Err(error) = chores.sync_all().await {
        tracing::warn!(%error, "data of scheduled snapshots is not on all disks yet");
    }
    Ok(())
}

/// The snapshots that schedules ask for now; `None` if no directory is snapshottable.
fn due(read: &impl Read, now_ms: u64) -> Result<Option<Vec<TakeScheduledSnapshot>>, StoreError> {
    let now = i64::try_from(now_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let now = now.unwrap_or(Timestamp::MAX);
    let (hour, day) = (now_ms / HOUR_MS, now_ms / (24 * HOUR_MS));
    let mut commands = None;
    SNAPSHOTTABLE.scan(read, InodeId(0), &mut |id, row| {
        let commands = commands.get_or_insert_with(Vec::new);
        for (period, keep, last, number, name) in [
            (
                SnapshotPeriod::Hourly,
                row.schedule.hourly,
                row.last_hour,
                hour,
                "hourly-%Y-%m-%d-%H00",
            ),
            (
                SnapshotPeriod::Daily,
                row.schedule.daily,
                row.last_day,
                day,
                "daily-%Y-%m-%d",
            ),
        ] {
            if keep > 0 && last < number {
                commands.push(TakeScheduledSnapshot {
                    directory: id.0,
                    period: period as i32,
                    number,
                    name: now.strftime(name).to_string().into_bytes(),
                });
            }
        }
        Ok(true)
    })?;
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use cairn_protocol::messages::snapshot::SnapshotSchedule;

    use super::{HOUR_MS, due};
    use crate::store::SNAPSHOTTABLE;
    use crate::store::records::SnapshottableRecord;
    use crate::store::{AppliedState, Store, StoreOptions};

    #[test]
    fn a_snapshot_is_due_once_in_each_period_and_is_named_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir.path().join("state"), StoreOptions::default()).unwrap();
        assert_eq!(due(&store.snapshot(), HOUR_MS).unwrap(), None);
        let mut txn = store.begin();
        let row = SnapshottableRecord {
            schedule: SnapshotSchedule {
                hourly: 1,
                daily: 1,
            },
            last_hour: 46,
            last_day: 1,
            ..SnapshottableRecord::default()
        };
        SNAPSHOTTABLE.put(&mut txn, InodeId(5), &row);
        SNAPSHOTTABLE.put(&mut txn, InodeId(6), &SnapshottableRecord::default());
        txn.commit(AppliedState::default()).unwrap();
        let names = |now_ms| -> Vec<String> {
            let commands = due(&store.snapshot(), now_ms).unwrap().unwrap().into_iter();
            commands
                .map(|it| String::from_utf8(it.name).unwrap())
                .collect()
        };
        assert!(names(47 * HOUR_MS - 1).is_empty());
        assert_eq!(names(48 * HOUR_MS - 1), ["hourly-1970-01-02-2300"]);
        assert_eq!(
            names(48 * HOUR_MS),
            ["hourly-1970-01-03-0000", "daily-1970-01-03"]
        );
    }
}
