//! Turns ready batches into jobs, within the limits of the scheduler.
//!
//! A job that frees space may borrow some of the reserve, so that a full cluster can be coded. One
//! that costs space, as under a backup, leaves enough to repair a host.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::storage::{Layout, StorageClass};
use tokio::time::Instant;

use super::queue::{Batch, Conversions, Deferral};
use super::survey::Target;
use crate::controllers::chunks::tracker::Amount;
use crate::controllers::chunks::view::views;
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::layouts::choose_stripe;
use crate::controllers::datanodes::placement::{Refusal, Requirements, choose};
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::jobs::pass::{MISSES_MAX, Pass};
use crate::controllers::jobs::rewrite::{FAILURE_RETRIES, Rewrite, target_bytes};
use crate::controllers::jobs::source::Source;
use crate::controllers::jobs::{JobError, Jobs};
use crate::redundancy::Standing;
use crate::store::{CHUNKS, StoreError, stripe};

/// A batch that has its slots.
pub(in crate::controllers::jobs) struct Conversion {
    pub rewrite: Rewrite,
    batch: Batch,
}

/// What each datanode has lent from its reserve, and when the originals will have been deleted.
pub(in crate::controllers::jobs) type Loans = BTreeMap<DatanodeId, (u64, Instant)>;

enum Placement {
    Ready(Rewrite),
    Busy,
    Deferred(Deferral),
}

pub(in crate::controllers::jobs) fn plan(
    pass: &mut Pass<'_>,
    conversions: &Conversions,
    loans: &mut Loans,
) -> Result<Vec<Conversion>, StoreError> {
    loans.retain(|_, (_, due)| pass.context.now < *due);
    let (mut jobs, mut misses) = (Vec::new(), 0);
    for _ in 0..conversions.with(|queue| queue.ready.len()) {
        let Some(batch) =
            conversions.with(|queue| queue.ready.pop_front_if(|_| misses < MISSES_MAX))
        else {
            break;
        };
        let is_overdue = batch
            .merge
            .as_ref()
            .is_some_and(|it| it.deadline < pass.context.now);
        if is_overdue || batch.policy_changes != pass.context.cluster.storage().policy_changes {
            conversions.with(|queue| queue.release(&batch));
            continue;
        }
        match place(pass, &batch, loans)? {
            Placement::Ready(rewrite) => {
                pass.reserve(&rewrite.reservation());
                conversions
                    .with(|queue| batch.sources.iter().for_each(|it| queue.defer(it.0, None)));
                conversions.drained.notify_one();
                jobs.push(Conversion { rewrite, batch });
            }
            Placement::Busy => {
                (pass.is_blocked, misses) = (true, misses + 1);
                conversions.with(|queue| queue.ready.push_back(batch));
            }
            Placement::Deferred(reason) => {
                conversions.with(|queue| queue.abandon(&batch, reason, None))
            }
        }
    }
    Ok(jobs)
}

fn place(pass: &Pass<'_>, batch: &Batch, loans: &mut Loans) -> Result<Placement, StoreError> {
    let mut sources = Vec::new();
    for &(chunk, bytes) in &batch.sources {
        match locate(pass, chunk)? {
            Ok(mut source) => {
                source.bytes = bytes;
                sources.push(source);
            }
            Err(Refusal::Busy) => return Ok(Placement::Busy),
            Err(Refusal::NoTarget) => return Ok(Placement::Deferred(Deferral::Failed)),
        }
    }
    let Target {
        layout,
        replication,
    } = batch.target;
    let is_compaction = sources.iter().all(|it| it.record.layout() == layout);
    let written = batch.target.stored_bytes(batch.bytes());
    let freed: u64 = sources.iter().map(|it| freed_bytes(pass, it, layout)).sum();
    let cluster = pass.context.cluster;
    let (settings, has_trash) = (
        cluster.settings.clone().unwrap_or_default(),
        cluster.trash_bytes > 0,
    );
    let own = |it: &Datanode| match is_compaction && freed > written {
        true => it.space().free_for_compaction(),
        false => it
            .space()
            .free_for_conversion(settings.chunk_size, has_trash),
    };
    let with_loan = |it: &Datanode| {
        let lent = loans.get(&it.id()).map_or(0, |it| it.0);
        let loan = it
            .space()
            .conversion_loan(settings.chunk_size, has_trash)
            .saturating_sub(lent);
        it.space().free_for_compaction().min(own(it) + loan)
    };
    let mut borrows = false;
    let targets = pass.chunks.datanodes.with(|registry| {
        let preferred = match (&batch.merge, layout.class()) {
            (Some(_), _) => registry.class_for(&sources[0].record),
            (None, StorageClass::Any) => StorageClass::Hdd,
            (None, class) => class,
        };
        let targets = choose_targets(pass, registry, (batch, preferred), &own);
        borrows = targets == Err(Refusal::NoTarget) && freed > written;
        if borrows {
            choose_targets(pass, registry, (batch, preferred), &with_loan)
        } else {
            targets
        }
    });
    let targets = match targets {
        Ok(targets) => targets,
        Err(Refusal::Busy) => return Ok(Placement::Busy),
        Err(Refusal::NoTarget) => return Ok(Placement::Deferred(Deferral::NoSpace)),
    };
    let rewrite = Rewrite {
        layout,
        replication,
        targets,
        sources,
    };
    if rewrite.reservation().keys().any(|link| pass.is_busy(*link)) {
        return Ok(Placement::Busy);
    }
    // The sums are rounded for each source.
    let costs_space = written > freed + batch.sources.len() as u64;
    if costs_space
        && !pass
            .chunks
            .datanodes
            .with(|registry| pass.spend(registry, written))
    {
        return Ok(Placement::Deferred(Deferral::NoHeadroom));
    }
    let due = pass.context.now
        + Duration::from_millis(settings.reclaim_grace_ms)
        + pass.context.options.retry_after;
    for id in rewrite.targets.iter().filter(|_| borrows) {
        loans.entry(*id).or_insert((0, due)).0 += target_bytes(layout, batch.bytes());
    }
    Ok(Placement::Ready(rewrite))
}

/// The space that moving a source's bytes returns after the grace period.
fn freed_bytes(pass: &Pass<'_>, source: &Source, layout: Layout) -> u64 {
    let Source {
        chunk,
        record,
        bytes,
        ..
    } = source;
    match pass.would_be_held((*chunk, record), record.layout() != layout) {
        true => 0,
        false if *bytes >= record.live_bytes => record.stored_bytes(record.length),
        false => record.stored_bytes(*bytes),
    }
}

fn locate(pass: &Pass<'_>, id: ChunkId) -> Result<Result<Source, Refusal>, StoreError> {
    let record = CHUNKS.get(pass.reader, id)?.unwrap_or_default();
    let stripe = stripe::of(pass.reader, &record)?;
    Ok(pass.chunks.datanodes.with(|registry| {
        if let Some(stripe) = &stripe {
            return Source::coded(registry, stripe);
        }
        let views = views(registry, &record);
        match pass.sources(registry, views.iter().filter(|it| it.is(Standing::Good))) {
            // It was sealed a moment ago.
            Err(_)
                if record.live_bytes > 0 && views.iter().any(|it| it.is(Standing::Unconfirmed)) =>
            {
                Err(Refusal::Busy)
            }
            replicas => Ok(Source::replicated(id, record, replicas?)),
        }
    }))
}

fn choose_targets(
    pass: &Pass<'_>,
    registry: &Registry,
    (batch, preferred): (&Batch, StorageClass),
    free: &dyn Fn(&Datanode) -> u64,
) -> Result<Vec<DatanodeId>, Refusal> {
    let (
        Target {
            layout,
            replication,
        },
        cluster,
    ) = (batch.target, pass.context.cluster);
    let settings = cluster.settings.clone().unwrap_or_default();
    let bytes = target_bytes(layout, batch.bytes());
    let has_class = |it: &Datanode| layout.class().admits(it.class());
    let requirements = Requirements {
        class: preferred,
        free_bytes: &|it| Some(free(it)).filter(|free| *free >= bytes && has_class(it)),
        is_busy: &|it| pass.is_target_busy(it.id(), bytes, free(it)),
    };
    let rng = &mut pass.chunks.term.rng();
    if let Some(code) = layout.code {
        return choose_stripe(registry, code, &requirements, rng);
    }
    // A file may ask for more replicas than there are datanodes.
    let possible = registry
        .targets()
        .filter(|it| has_class(it))
        .take(replication as usize)
        .count();
    choose(
        registry,
        possible.max(replication.min(settings.replication) as usize),
        "",
        &requirements,
        rng,
    )
}

impl Conversion {
    /// Whether it defragments a file.
    pub fn is_merge(&self) -> bool {
        self.batch.merge.is_some()
    }

    pub async fn perform(&self, jobs: &Jobs) -> Result<Amount, JobError> {
        let merge = self.batch.merge.as_ref().map(|it| &it.command);
        let result = self
            .rewrite
            .perform_with(jobs, &self.batch.pieces, merge)
            .await;
        let retry = Instant::now() + jobs.chunks.term.options.retry_after * FAILURE_RETRIES;
        jobs.conversions.with(|queue| match result {
            Ok(_) => {
                queue.succeeded_at = Some(Instant::now());
                queue.release(&self.batch);
            }
            Err(_) => queue.abandon(&self.batch, Deferral::Failed, Some(retry)),
        });
        jobs.conversions.drained.notify_one();
        result.map(|bytes| Amount {
            chunks: if self.is_merge() {
                0
            } else {
                self.batch.sources.len() as u64
            },
            bytes,
        })
    }
}
