//! Whether datanodes may stop: all data must stay readable, and writes must find datanodes.
//!
//! Datanodes in maintenance count as stopped, and so do those that fail a probe, because the
//! operator may have stopped one a moment ago.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::admin::DatanodeAdminState;
use cairn_protocol::messages::margin::StopAssessment;
use cairn_protocol::rpc::RpcError;
use futures::future::join_all;
use roaring::RoaringTreemap;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::decide::Health;
use super::examine::Context;
use super::margins::is_present;
use super::tracker::Tally;
use super::{Chunks, Inventory, allocate};
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::term::internal;
use crate::fsck::describe_users;
use crate::redundancy::Holdings;
use crate::store::{CHUNKS, REPLICAS, Read, StoreError, stripe};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn assess(
    chunks: &Arc<Chunks>,
    stopping: BTreeSet<DatanodeId>,
) -> Result<StopAssessment, RpcError> {
    let unknown = chunks
        .datanodes
        .with(|registry| stopping.iter().find(|id| registry.get(**id).is_none()));
    if let Some(id) = unknown {
        return Err(RpcError::new(ErrorCode::NotFound, format!("datanode {id}")));
    }
    let is_learning = chunks.with(|inventory, registry| {
        !inventory.margins.is_complete()
            || inventory.deletions.is_adopting()
            || registry.awaits_reports()
    });
    let mut down = unavailable(chunks).await;
    down.extend(stopping);
    let mut assessment = check_reads(chunks, down.clone()).await?;
    assessment.risks.extend(allocate::write_risk(chunks, down)?);
    if is_learning && !assessment.risks.is_empty() {
        return Err(RpcError::new(
            ErrorCode::Unavailable,
            "datanodes are still reporting their replicas",
        ));
    }
    Ok(assessment)
}

pub(crate) fn risk_of_leaving(chunks: &Chunks, id: DatanodeId) -> Result<Option<String>, RpcError> {
    match allocate::write_risk(chunks, BTreeSet::new())? {
        None => allocate::write_risk(chunks, [id].into()),
        Some(_) => Ok(None),
    }
}

/// A forgotten datanode cannot return with the replicas that were replaced during its absence.
pub(crate) async fn risks_of_forgetting(
    chunks: &Arc<Chunks>,
    id: DatanodeId,
) -> Result<Vec<String>, RpcError> {
    let mut risks = Vec::from_iter(risk_of_leaving(chunks, id)?);
    let mut reads = check_reads(chunks, unavailable(chunks).await).await?;
    let held = chunks.with(|inventory, _| {
        inventory
            .tracker
            .total(Tally::Health(Health::HeldUnavailable))
    });
    reads
        .risks
        .extend((held.chunks > 0).then(|| "data of a backup is unreadable".to_owned()));
    risks.extend(
        reads
            .risks
            .iter()
            .map(|it| format!("its disks may still have needed replicas, and {it}")),
    );
    Ok(risks)
}

/// The datanodes that cannot be counted on.
async fn unavailable(chunks: &Chunks) -> BTreeSet<DatanodeId> {
    let (datanodes, start) = (&chunks.datanodes, Instant::now());
    let is_serving = |it: &Datanode| {
        it.is_confirmed(start) && it.admin_state() != DatanodeAdminState::Maintenance
    };
    let all = datanodes
        .with(|registry| Vec::from_iter(registry.iter().map(|it| (it.id(), is_serving(it)))));
    let probes = all.into_iter().map(|(id, is_serving)| async move {
        let responds = is_serving && datanodes.responds(id, PROBE_TIMEOUT).await;
        (!responds).then_some(id)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Cancel-safe: the scan ends with its caller.
async fn check_reads(
    chunks: &Arc<Chunks>,
    down: BTreeSet<DatanodeId>,
) -> Result<StopAssessment, RpcError> {
    let (shared, cancel) = (chunks.clone(), CancellationToken::new());
    let _guard = cancel.clone().drop_guard();
    let assessment = blocking(move || scan(&shared, &down, &cancel))
        .await
        .map_err(internal)?;
    chunks.term.check().map(|()| assessment)
}

/// Why a chunk cannot be read without some datanodes.
enum ReadRisk {
    /// It cannot be read with them either.
    Existing(String),
    New(String),
}

/// Stops at the first chunk that would become unreadable. Blocks.
fn scan(
    chunks: &Chunks,
    down: &BTreeSet<DatanodeId>,
    cancel: &CancellationToken,
) -> Result<StopAssessment, StoreError> {
    let (mut suspects, scanned) =
        chunks.with(|inventory, registry| inventory.suspects(registry, down));
    let store = chunks.term.store();
    for datanode in scanned {
        REPLICAS.scan(&store.snapshot(), datanode, ChunkId(0), &mut |id| {
            suspects.insert(id.0);
            Ok(!cancel.is_cancelled())
        })?;
    }
    let (cluster, mut assessment) = (chunks.term.cluster()?, StopAssessment::default());
    let context = Context::new(&chunks.term, &cluster);
    for id in suspects.iter().take_while(|_| !cancel.is_cancelled()) {
        assessment.chunks_checked += 1;
        match read_risk(chunks, &store.snapshot(), &context, ChunkId(id), down)? {
            Some(ReadRisk::New(risk)) => {
                assessment.risks.push(risk);
                break;
            }
            Some(ReadRisk::Existing(risk)) if assessment.risks.is_empty() => {
                assessment.risks.push(risk)
            }
            _ => {}
        }
    }
    Ok(assessment)
}

fn read_risk(
    chunks: &Chunks,
    reader: &impl Read,
    context: &Context<'_>,
    id: ChunkId,
    down: &BTreeSet<DatanodeId>,
) -> Result<Option<ReadRisk>, StoreError> {
    let record = CHUNKS.get(reader, id)?.unwrap_or_default();
    let stripe = stripe::of(reader, &record)?;
    let (id, used, pieces) = match &stripe {
        Some(it) => (it.id(), &it.parent, &it.fragments[..]),
        None => (id, &record, std::slice::from_ref(&record)),
    };
    let (holdings, margin) = chunks.datanodes.with(|registry| {
        let target = registry.topology().domains.target(used);
        let holdings = Holdings::of(target, pieces, |it| registry.condition(it));
        let margin = holdings.margin_of(|it| {
            !down.contains(&it.datanode) && is_present(registry, context, used, it)
        });
        (holdings, margin)
    });
    if used.live_bytes == 0 || margin.is_some() {
        return Ok(None);
    }
    if holdings.margin().is_none() {
        return Ok(Some(ReadRisk::Existing(format!(
            "data is unreadable already, such as chunk {id} (dfs fsck)"
        ))));
    }
    let holders = BTreeSet::from_iter(holdings.replicas.iter().map(|it| it.datanode));
    let absent = Vec::from_iter(holders.intersection(down).map(DatanodeId::to_string));
    let (plural, absent) = (if absent.len() == 1 { "" } else { "s" }, absent.join(", "));
    let lack = match used.stripe {
        Some(it) => format!(
            "in {} would have fewer than {} fragments",
            it.code, it.code.data
        ),
        None => format!(
            "with replication {} would have no replica",
            used.replication
        ),
    };
    let users = describe_users(reader, id)?;
    Ok(Some(ReadRisk::New(format!(
        "data would be unreadable: without datanode{plural} {absent}, chunk {id} {lack}; it holds {users}"
    ))))
}

impl Inventory {
    /// The chunks to check, and the datanodes whose chunks are to be checked too. These are either
    /// all chunks with too low a margin, or all on the datanodes that are down, whichever are fewer.
    fn suspects(
        &self,
        registry: &Registry,
        down: &BTreeSet<DatanodeId>,
    ) -> (RoaringTreemap, Vec<DatanodeId>) {
        let lost = Vec::from_iter(
            registry
                .iter()
                .filter(|it| self.overrates(registry, it, down.contains(&it.id()))),
        );
        let sites = Vec::from_iter(lost.iter().map(|it| it.site()));
        let (vulnerable, pending) = (
            Vec::from_iter(self.margins.vulnerable_to(&sites)),
            self.agenda.pending(),
        );
        let count = pending.len() + vulnerable.iter().map(|it| it.len()).sum::<u64>();
        let is_current = self.margins.is_complete()
            && !registry.has_events()
            && lost.iter().all(|it| down.contains(&it.id()));
        if is_current && count < lost.iter().map(|it| it.record().replica_count).sum() {
            return (
                vulnerable.into_iter().fold(pending, |all, it| all | it),
                Vec::new(),
            );
        }
        (
            self.margins.unreadable(),
            lost.iter().map(|it| it.id()).collect(),
        )
    }
}
