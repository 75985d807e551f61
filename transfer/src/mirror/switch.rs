//! Creates and ends a mirror, and changes which side is writable. Each returns what to tell the operator.

use std::collections::BTreeSet;
use std::fmt::Write;

use anyhow::{Result, ensure};
use cairn_client::{ErrorCode, FileSystem, InodeId, InodeKind, Mirror, MirrorState, counted};
use futures::stream::{FuturesUnordered, StreamExt};

use super::copy::Transfer;
use super::site::{Site, at, has_objects, refuse, time_in};
use crate::location::ClusterPath;
use crate::paths::is_below;
use crate::text::{duration_short, escape};
use crate::tree::FILLING;

/// How often mounts are asked to flush before a demotion. Each attempt takes up to two seconds.
const FLUSH_ATTEMPTS: u32 = 5;
const LISTINGS_AT_ONCE: usize = 32;

/// Pairs a source with an empty or missing directory in the cluster `fs`.
pub async fn init(source: Site, fs: FileSystem, to: &ClusterPath) -> Result<String> {
    let (from, old) = (&source.path, source.find_record().await?);
    let is_nested = is_below(&from.path, &to.path) || is_below(&to.path, &from.path);
    ensure!(
        fs.cluster_id() != source.fs.cluster_id() || !is_nested,
        "{from} and {to} overlap"
    );
    // The same target may be created again, after an interruption or the loss of its cluster.
    if let Some(old) = old
        .as_ref()
        .filter(|it| it.peer != to.to_string() || it.state().is_copy())
    {
        return refuse(format!(
            "{from} already belongs to a mirror with {}: `dfs mirror remove {from}` ends that",
            old.peer
        ));
    }
    super::site::check_encryption(&source, &fs, to).await?;
    at(
        to,
        fs.mkdir_all(crate::paths::parent(&to.path), 0o755).await,
    )?;
    at(to, fs.mkdir_all(&to.path, FILLING).await)?;
    let target = Site::new(fs, to, source.observer.clone()).await?;
    let done = format!(
        "{to} is the read-only target of {from}. Fill it with `dfs mirror run {from} {to}`."
    );
    match target.find_record().await? {
        Some(it) if it.state().is_copy() && old.as_ref().is_some_and(|old| old.pair == it.pair) => {
            return Ok(done);
        }
        Some(it) if it.state().is_copy() => {
            return refuse(format!(
                "{to} already belongs to a mirror with {}. If that source is lost, promote {to} and swap the arguments",
                it.peer
            ));
        }
        Some(it) => return refuse(format!("{to} already belongs to a mirror with {}", it.peer)),
        None => {}
    }
    let entries = target
        .check(target.fs.list_page(target.directory, b"", 1, false).await)?
        .entries;
    ensure!(
        entries.is_empty(),
        "{to} is not empty, and a mirror would delete its contents"
    );
    let mut record = match old {
        Some(old) => old,
        None => new_record(&source, rand::random()).await?,
    };
    record.data_time_ms = 0;
    let record = create(&source, record, &target).await?;
    let mut copy = new_record(&target, record.pair).await?;
    copy.set_state(MirrorState::Target);
    create(&target, copy, &source).await?;
    Ok(done)
}

async fn new_record(site: &Site, pair: u64) -> Result<Mirror> {
    let mut record = Mirror::default();
    (record.directory, record.pair) = (site.directory.0, pair);
    record.created_ms = site.now_ms().await?;
    Ok(record)
}

async fn create(site: &Site, mut record: Mirror, peer: &Site) -> Result<Mirror> {
    site.check(site.fs.allow_snapshots(site.directory).await)?;
    (record.peer, record.peer_cluster) = (peer.path.to_string(), peer.fs.cluster_id().to_vec());
    site.store(record).await
}

/// Makes a side writable. Unless `is_forced`, a planned switch stops at lost files.
pub async fn promote(site: Site, is_forced: bool) -> Result<String> {
    let (path, mut record) = (&site.path, site.record().await?);
    if record.state() == MirrorState::Source {
        return Ok(format!("{path} is writable already."));
    }
    let make_source = |record: &mut Mirror| {
        (record.writer, record.is_final) = (0, false);
        record.set_state(MirrorState::Source);
    };
    if !record.state().is_copy() {
        site.update(record, make_source).await?;
        return Ok(format!(
            "{path} is writable again, with the contents that it had."
        ));
    }
    if site.snapshots(&record).await?.is_empty() {
        return refuse(format!(
            "{path} has no complete copy yet: `dfs mirror remove {path}` makes the partial one writable"
        ));
    }
    if record.is_final && record.state() == MirrorState::Target && !is_forced {
        let damage = site.damage().await?;
        if damage.count > 0 {
            return refuse(format!(
                "in {path}, {damage}: `dfs mirror run` copies them again. If the source is gone, promote with --force"
            ));
        }
    }
    let writer = site.writer_session().await?;
    let take_over = |record: &mut Mirror| {
        record.writer = writer;
        record.set_state(MirrorState::Promoting);
    };
    record = site.update(record, take_over).await?;
    // A round may have ended just before the takeover.
    let snapshots = site.snapshots(&record).await?;
    let Some((last, older)) = snapshots.split_last() else {
        return refuse(format!("{path} has no complete copy"));
    };
    Transfer::rollback(&site, last).execute(false, None).await?;
    site.delete_snapshots(older).await?;
    let time_ms = time_in(&last.name).unwrap_or(last.created_ms);
    let damage = site.damage().await?;
    let caveat = match record.is_final && record.data_time_ms == time_ms {
        true if damage.count > 0 || !has_objects(last) => "The source was demoted by then.",
        true => {
            "The source was demoted by then, so nothing is missing unless it was promoted again."
        }
        false => "Later changes of the source are missing, and its writers are not stopped.",
    };
    let mut text = format!(
        "{path} is writable, with the source's contents of {} UTC ({} ago). {caveat}",
        jiff::Timestamp::from_millisecond(time_ms.cast_signed())?.strftime("%Y-%m-%d %H:%M:%S"),
        duration_short(site.now_ms().await?.saturating_sub(time_ms) / 1000),
    );
    if damage.count > 0 {
        write!(text, " In this copy, {damage}.")?;
    }
    if !has_objects(last) {
        text.push_str(" The last round carried no S3 metadata.");
    }
    text.push_str(&super::rules::shield(&site).await?);
    (record.data_time_ms, record.promoted_ms) = (time_ms, site.now_ms().await?);
    make_source(&mut record);
    site.store(record).await?;
    Ok(text)
}

/// Makes a source read-only.
pub async fn demote(site: Site, is_forced: bool) -> Result<String> {
    let path = &site.path;
    match site.record().await?.state() {
        MirrorState::Source => {
            flush_mounts(&site, is_forced).await?;
            advance(&site, MirrorState::Source, MirrorState::Demoting).await?;
        }
        MirrorState::Demoting => {}
        _ => return Ok(format!("{path} is read-only already.")),
    }
    site.check(recall_delegations(&site.fs, site.directory).await)?;
    advance(&site, MirrorState::Demoting, MirrorState::Demoted).await?;
    Ok(format!(
        "{path} is read-only. `dfs mirror run` sends its last changes, or with swapped arguments makes it the target."
    ))
}

/// Reads the record again, because a round may have updated its lag.
async fn advance(site: &Site, from: MirrorState, to: MirrorState) -> Result<()> {
    let record = site.record().await?;
    ensure!(
        record.state() == from,
        "another `dfs mirror` command has changed {} meanwhile",
        site.path
    );
    site.update(record, |it| it.set_state(to)).await.map(drop)
}

/// Each mount that may have used the directory must confirm one of the attempts.
async fn flush_mounts(site: &Site, is_forced: bool) -> Result<()> {
    let mut reply = site.check(site.fs.flush_mounts(site.directory).await)?;
    let mut unconfirmed = BTreeSet::from_iter(reply.sessions.iter().copied());
    for _ in 1..FLUSH_ATTEMPTS {
        if !unconfirmed.is_empty() {
            reply = site.check(site.fs.flush_mounts(site.directory).await)?;
            unconfirmed = &unconfirmed & &reply.sessions.iter().copied().collect();
        }
    }
    if unconfirmed.is_empty() {
        return Ok(());
    }
    let named = reply.sessions.iter().zip(&reply.names);
    let named = named.filter(|(session, _)| unconfirmed.contains(session));
    let names: Vec<_> = named.map(|(_, name)| escape(name.as_bytes())).collect();
    let cause = format!(
        "{} did not confirm a flush, and may hold unwritten changes ({})",
        counted(unconfirmed.len() as u64, "mount", "mounts"),
        names.join(", ")
    );
    ensure!(
        is_forced,
        "{} is still writable: {cause}. Try again when each responds and the cluster can store them, or give those changes up with --force",
        site.path
    );
    site.observer.warn(&cause);
    Ok(())
}

/// Listing a directory makes its holder flush and return it. The fence then keeps its
/// subdirectories in place, so a walk from the top misses none.
async fn recall_delegations(fs: &FileSystem, top: InodeId) -> cairn_client::Result<()> {
    let (mut unlisted, mut listings) = (vec![top], FuturesUnordered::new());
    loop {
        while listings.len() < LISTINGS_AT_ONCE
            && let Some(directory) = unlisted.pop()
        {
            listings.push(subdirectories(fs, directory));
        }
        match listings.next().await {
            Some(Err(error)) if error.code() == ErrorCode::NotFound => {}
            Some(found) => unlisted.extend(found?),
            None => return Ok(()),
        }
    }
}

async fn subdirectories(fs: &FileSystem, directory: InodeId) -> cairn_client::Result<Vec<InodeId>> {
    let (mut entries, mut found) = (fs.list(directory, false)?, Vec::new());
    while let Some(entry) = entries.next().await? {
        found.extend((entry.kind() == InodeKind::Directory).then_some(InodeId(entry.inode)));
    }
    Ok(found)
}

/// Ends the mirror on one side.
pub async fn remove(site: Site) -> Result<String> {
    let (path, record) = (&site.path, site.record().await?);
    let snapshots = site.snapshots(&record).await?;
    if record.state().is_copy() && !snapshots.is_empty() {
        return refuse(format!(
            "{path} may be in the middle of a round: run `dfs mirror promote {path}` first"
        ));
    }
    site.delete_snapshots(&snapshots).await?;
    site.check(site.fs.remove_mirror(record).await)?;
    Ok(format!("{path} is writable, and belongs to no mirror."))
}
