//! Copies a file. The copy gets its name when it is durable, has the checksum of the bytes that were
//! read, has its metadata, and the source has not changed.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use cairn_client::InodeKind;
use cairn_protocol::checksum::crc32c;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep_until};

use super::Run;
use super::metadata::{Wanted, current_xattrs};
use super::report::{Report, in_source};
use super::tree::{Entry, Pieces, Staging, Target};
use super::walk::{Item, Visit};
use crate::transfer::SMALL_BYTES;
use crate::transfer::pieces::Piece;

/// A larger file continues where an interrupted run has stopped.
const RESUMABLE_BYTES_MIN: u64 = 1 << 30;

/// A staging name is this, 8 hex digits for the file's name, and 16 for its version.
const STAGING_PREFIX: &str = ".dfs-sync-";
const STAGING_DIGITS: usize = 24;

pub(super) fn is_staging_name(name: &[u8]) -> bool {
    let digits = name.strip_prefix(STAGING_PREFIX.as_bytes());
    digits.is_some_and(|it| it.len() == STAGING_DIGITS && it.iter().all(u8::is_ascii_hexdigit))
}

/// How all staging names for one name begin.
pub(super) fn staging_prefix(name: &[u8]) -> String {
    format!("{STAGING_PREFIX}{:08x}", crc32c(name))
}

pub(super) fn new_staging_name(name: &[u8]) -> Vec<u8> {
    format!("{}{:016x}", staging_prefix(name), rand::random::<u64>()).into_bytes()
}

/// The same for as long as the source is.
fn resumable_name(name: &[u8], source: &Entry) -> Vec<u8> {
    let fingerprint = source.fingerprint().map(u64::to_be_bytes);
    let (identity, version) = fingerprint.as_flattened().split_at(16);
    let (identity, version) = (crc32c(identity), crc32c(version));
    format!("{}{identity:08x}{version:08x}", staging_prefix(name)).into_bytes()
}

fn changed<T>() -> Result<T> {
    in_source(Err(anyhow!(
        "it changed while it was read, and was not copied"
    )))
}

/// Limits the bytes per second that all files of a run read together.
pub(super) struct Throttle {
    bandwidth: Option<u64>,
    /// When the bytes so far will have been due.
    due: Mutex<Instant>,
}

impl Throttle {
    pub(super) fn new(bandwidth: Option<u64>) -> Self {
        Self {
            bandwidth: bandwidth.filter(|&it| it > 0),
            due: Mutex::new(Instant::now()),
        }
    }

    async fn pass(&self, bytes: u64) {
        let Some(bandwidth) = self.bandwidth else {
            return;
        };
        let due = {
            let mut due = self.due.lock().unwrap_or_else(PoisonError::into_inner);
            *due =
                Instant::now().max(*due) + Duration::from_secs_f64(bytes as f64 / bandwidth as f64);
            *due
        };
        sleep_until(due).await;
    }
}

/// Counts and throttles the pieces of a source, which must add up to `length`.
pub(super) fn metered(run: &Run, pieces: Pieces, length: u64) -> Pieces {
    let state: (Pieces, u64, Arc<Report>, Arc<Throttle>) =
        (pieces, length, run.report.clone(), run.throttle.clone());
    let metered = stream::try_unfold(state, async |(mut pieces, left, report, throttle)| {
        let piece = match in_source(pieces.try_next().await)? {
            None if left == 0 => return Ok(None),
            Some(piece) if piece.len() <= left => piece,
            _ => return changed(),
        };
        match &piece {
            Piece::Bytes(_) => {
                throttle.pass(piece.len()).await;
                report.transfer(piece.len());
            }
            Piece::Hole(length) => report.progress.advance(*length),
        }
        let left = left - piece.len();
        Ok(Some((piece, (pieces, left, report, throttle))))
    });
    metered.boxed()
}

/// Gives the item's name to a new copy of its source.
pub(super) async fn replace(visit: &Visit, item: &Item, wanted: &mut Wanted) -> Result<Entry> {
    let (run, source, target) = (&visit.run, &item.source, visit.writable().await?);
    let mut staging = Staging {
        name: new_staging_name(&item.name),
        is_resumable: false,
        offset: 0,
        block_size: source.attributes.block_size,
    };
    if source.kind() != InodeKind::File {
        let staged = target.stage_node(&staging.name, &source.attributes).await?;
        return publish(visit, item, staged, wanted).await;
    }
    let size = source.attributes.size;
    run.report.progress.expect(size);
    let patched = match (&run.base, &item.base) {
        (Some(base), Some(pair)) => base.patch(visit, source, pair, &staging).await?,
        _ => None,
    };
    let copy = match patched {
        Some(staged) => publish(visit, item, staged, wanted).await?,
        None if size <= SMALL_BYTES => copy_small(visit, item, &staging, wanted).await?,
        None => {
            let _turn = run.large_files.acquire().await?;
            if size > RESUMABLE_BYTES_MIN {
                prepare_resumption(visit, item, &mut staging).await?;
            }
            let staged = stage_large(visit, item, &staging).await?;
            publish(visit, item, staged, wanted).await?
        }
    };
    run.report.progress.file_done();
    Ok(copy)
}

async fn copy_small(
    visit: &Visit,
    item: &Item,
    staging: &Staging,
    wanted: &mut Wanted,
) -> Result<Entry> {
    let (run, target, size) = (
        &visit.run,
        visit.writable().await?,
        item.source.attributes.size,
    );
    let _memory = run.small_bytes.acquire_many(size as u32).await?;
    run.throttle.pass(size).await;
    let content = in_source(visit.source.read_small(&item.source).await)?;
    let Some(content) = content.filter(|it| it.len() as u64 == size) else {
        return changed();
    };
    run.report.transfer(size);
    if let Some(copy) = target.create_small(&item.name, &content, wanted).await? {
        // The directory may have got a default ACL since it was opened.
        let current = current_xattrs(&run.owners, target, &copy).await?;
        if !wanted.matches(&copy, &current) {
            wanted.apply(&run.owners, target, &copy, &current).await?;
        }
        return Ok(copy);
    }
    let pieces = stream::iter([Ok(Piece::Bytes(content))]).boxed();
    let staged = target.stage_file(staging, pieces).await?;
    publish(visit, item, staged, wanted).await
}

/// Finds the part that an earlier run has copied, and discards those of other versions.
async fn prepare_resumption(visit: &Visit, item: &Item, staging: &mut Staging) -> Result<()> {
    let target = visit.writable().await?;
    staging.name = resumable_name(&item.name, &item.source);
    staging.is_resumable = true;
    let prefix = staging_prefix(&item.name);
    let is_outdated =
        |it: &mut Entry| it.name.starts_with(prefix.as_bytes()) && it.name != staging.name;
    let mut outdated: Vec<Entry> = {
        let mut leftovers = visit
            .leftovers
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        leftovers.extract_if(.., is_outdated).collect()
    };
    if let Some(part) = target.stat(&staging.name).await? {
        let it = &part.attributes;
        // Another user may have put a file there.
        let is_own =
            (it.kind(), it.uid, it.nlink) == (InodeKind::File, visit.run.owners.caller.uid, 1);
        if is_own && it.mode & 0o077 == 0 && it.size <= item.source.attributes.size {
            staging.offset = match target.as_cluster() {
                Some(cluster) => cluster.trim_partial(&part).await?,
                None => it.size,
            };
        }
        outdated.extend((staging.offset == 0).then_some(part));
    }
    for part in outdated {
        target.discard(&part).await?;
    }
    visit.run.report.progress.advance(staging.offset);
    Ok(())
}

async fn stage_large(visit: &Visit, item: &Item, staging: &Staging) -> Result<Entry> {
    let (source, target) = (&item.source, visit.writable().await?);
    let pieces = in_source(visit.source.read(source, staging.offset).await)?;
    let pieces = metered(&visit.run, pieces, source.attributes.size - staging.offset);
    let staged = target.stage_file(staging, pieces).await?;
    let checked = async {
        // The earlier run never verified its part.
        if staging.offset > 0 {
            let sum = in_source(visit.source.checksum(source).await)?;
            ensure!(
                target.checksum(&staged).await? == sum,
                "the partial copy was damaged: run the command again"
            );
        }
        match in_source(visit.source.is_unchanged(source).await)? {
            true => Ok(()),
            false => changed(),
        }
    };
    let checked = checked.await;
    or_discard(target, &staged, checked).await?;
    Ok(staged)
}

async fn publish(visit: &Visit, item: &Item, staged: Entry, wanted: &mut Wanted) -> Result<Entry> {
    let (owners, target) = (&visit.run.owners, visit.writable().await?);
    let published = async {
        let inherited = current_xattrs(owners, target, &staged).await?;
        let change = wanted.prepare(owners, target, &staged, &inherited).await?;
        target.publish(&staged, change, &item.name).await
    };
    let copy = or_discard(target, &staged, published.await).await?;
    wanted.check_time(&copy);
    Ok(copy)
}

pub(super) async fn or_discard<T>(
    target: &dyn Target,
    staged: &Entry,
    result: Result<T>,
) -> Result<T> {
    if result.is_err()
        && let Err(error) = target.discard(staged).await
    {
        tracing::debug!(%error, "a staged file is left for the next run");
    }
    result
}
