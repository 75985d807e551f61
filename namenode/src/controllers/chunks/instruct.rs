//! Sends the instructions in the outbox, and acts on the replies.

use std::time::Duration;

use cairn_protocol::messages::datanode::{InstructResult, Instruction, InstructionKind};
use cairn_protocol::{ErrorCode, Failure};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;

use super::losses::length_max;
use super::reconcile::is_verdict;
use super::reports::{Channel, observe_all};
use super::{Chunks, Inventory};
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::datanodes::outbox::{Batch, Lane};
use crate::controllers::datanodes::registry::Registry;
use crate::store::{CHUNKS, StoreError};

pub(crate) async fn run(chunks: &Chunks) -> Result<!, StoreError> {
    let mut in_flight = FuturesUnordered::new();
    loop {
        let batches = chunks
            .datanodes
            .with(|registry| registry.outbox().take(Instant::now()));
        in_flight.extend(batches.into_iter().map(|batch| send(chunks, batch)));
        tokio::select! {
            biased;
            Some(result) = in_flight.next() => result?,
            () = chunks.datanodes.wait_instructions() => {}
            () = tokio::time::sleep(chunks.term.options.interval) => {}
        }
        // Many replies share one visit to the outbox.
        while let Some(Some(result)) = in_flight.next().now_or_never() {
            result?;
        }
    }
}

async fn send(chunks: &Chunks, batch: Batch) -> Result<(), StoreError> {
    let (options, sent) = (&chunks.term.options, Instant::now());
    let timeout = match batch.lane {
        Lane::Quick => options.instruct_timeout,
        Lane::Slow => options.verify_timeout,
    };
    let instructions = instructions(chunks, &batch)?;
    let reply = chunks
        .datanodes
        .instruct(batch.datanode, instructions, timeout)
        .await;
    let retry = Instant::now() + options.retry_after;
    let results = match reply {
        Ok(reply) => reply.results,
        Err(error) => {
            tracing::debug!(datanode = %batch.datanode, %error, "instructions were not answered");
            chunks.with(|inventory, registry| inventory.retry(registry, batch, retry));
            return Ok(());
        }
    };
    let replies = || batch.instructions.iter().zip(&results);
    let states = replies().filter_map(|((replica, kind), result)| {
        let state = result.state.clone()?;
        let is_same = (state.chunk, state.incarnation) == (replica.chunk.0, replica.incarnation.0);
        let failure = result.failure.clone().map(Failure::from);
        let has_lost_bytes = failure.is_some_and(|it| it.code == ErrorCode::NotEmpty);
        (is_same && (has_lost_bytes || !is_deletion(kind))).then_some(state)
    });
    observe_all(
        chunks,
        batch.datanode,
        &Vec::from_iter(states),
        Channel::Update,
    )?;
    chunks.with(|inventory, registry| {
        for ((replica, kind), result) in replies() {
            inventory.complete(registry, *replica, kind, result, retry);
        }
    });
    // Full reads keep to the background bandwidth on average.
    if batch.lane == Lane::Slow {
        let bytes: f64 = results
            .iter()
            .flat_map(|it| &it.state)
            .map(|it| it.length as f64)
            .sum();
        let bandwidth = chunks
            .term
            .cluster()?
            .background
            .unwrap_or_default()
            .bandwidth();
        let pause = Duration::try_from_secs_f64(bytes / bandwidth as f64).unwrap_or_default();
        tokio::time::sleep_until(sent + pause.min(timeout)).await;
    }
    chunks
        .datanodes
        .with(|registry| registry.outbox().complete(&batch));
    // Scans and deletions may have paused for a full outbox.
    chunks.examinations.notify_one();
    Ok(())
}

/// The limits come from the present records, because an instruction may have waited for long.
fn instructions(chunks: &Chunks, batch: &Batch) -> Result<Vec<Instruction>, StoreError> {
    let store = chunks.term.store();
    let snapshot = store.snapshot();
    let instructions = batch.instructions.iter().map(|(replica, kind)| {
        let record = CHUNKS.get(&snapshot, replica.chunk)?;
        Ok(Instruction {
            length_max: record.and_then(|it| length_max(*replica, kind, &it)),
            ..replica.instruction(kind.clone())
        })
    });
    instructions.collect()
}

fn is_deletion(kind: &InstructionKind) -> bool {
    matches!(kind, InstructionKind::Delete(_))
}

impl Inventory {
    /// Queues the instructions of a failed request again, unless the datanode is dead.
    pub(super) fn retry(&mut self, registry: &mut Registry, mut batch: Batch, retry: Instant) {
        for (replica, _) in batch
            .instructions
            .extract_if(.., |(_, kind)| is_deletion(kind))
        {
            self.doubt_deletion(registry, replica, retry);
        }
        if !registry.get(batch.datanode).is_some_and(|it| it.is_alive()) {
            batch.instructions.clear();
        }
        registry.outbox().retry(batch, retry);
    }

    fn complete(
        &mut self,
        registry: &mut Registry,
        replica: ReplicaId,
        kind: &InstructionKind,
        result: &InstructResult,
        retry: Instant,
    ) {
        let ReplicaId {
            chunk,
            datanode,
            incarnation,
        } = replica;
        let failure = result.failure.clone().map(Failure::from);
        let found = result.state.as_ref().filter(|it| it.chunk == chunk.0);
        if is_deletion(kind) {
            return self.complete_deletion(registry, replica, failure.map(|it| (it, found)), retry);
        }
        match failure {
            Some(failure) if is_verdict(failure.code) => {
                tracing::warn!(%chunk, %datanode, %incarnation, error = %failure, "replica failed");
                self.mark_failed(registry, replica, failure.code, found);
            }
            Some(_) => self.agenda.touch_at(retry, chunk),
            None => {
                if matches!(kind, InstructionKind::Verify(_))
                    && registry.update_evidence(datanode, |it| it.prove(incarnation))
                {
                    self.agenda.touch(chunk);
                }
            }
        }
    }
}
