//! Compactions run in parallel, more of them with more datanodes, and repair goes first.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context, ensure};
use cairn_client::FileSystem;
use cairn_protocol::messages::background::JobStatus;

use super::super::cluster::Stop;
use super::super::options::Options;
use super::replicas::write;
use super::stage::Stage;

const DATANODES: usize = 12;
const CHUNK_BYTES: usize = 1 << 20;
/// Leaves 45% of a chunk in use, so that one compaction empties two chunks.
const HOLE_BYTES: usize = CHUNK_BYTES / 100 * 55;

/// What the leader reported between a resume and the end of its work.
#[derive(Clone, Copy, Debug, Default)]
struct Observation {
    compactions_max: u64,
    repaired: u64,
    compacted: u64,
    compacted_before_last_repair: u64,
}

pub(super) fn options() -> Options {
    Options {
        datanodes: DATANODES,
        chunk_size: CHUNK_BYTES as u64,
        ..Options::plain()
    }
}

pub(super) fn parallel_compaction(stage: &mut Stage) -> anyhow::Result<()> {
    for index in 4..DATANODES {
        stage.cluster.stop_datanode(index, Stop::Kill);
    }
    stage.pass(3_000)?;
    write(stage, "/c0/dense", 1, 10 * CHUNK_BYTES)?;
    pause(stage)?;
    // With three datanodes left, every compaction competes with every repair for a datanode.
    let lost = stage.holders()[0];
    stage.cluster.stop_datanode(lost, Stop::Kill);
    stage.pass(3_000)?;
    let few = compact(stage, "/c0/few", 20)?;
    ensure!(
        few.compactions_max > 1,
        "compactions ran one at a time: {few:?}"
    );
    ensure!(
        few.repaired > 0 && few.compacted_before_last_repair <= few.compacted / 2,
        "repair did not go first: {few:?}"
    );

    stage.cluster.start_all();
    stage.pass(3_000)?;
    pause(stage)?;
    let many = compact(stage, "/c0/many", 20)?;
    ensure!(
        many.compactions_max > few.compactions_max,
        "more datanodes ran no more compactions: {few:?}, then {many:?}"
    );
    stage.finish()
}

fn pause(stage: &mut Stage) -> anyhow::Result<()> {
    stage.act(|fs| async move {
        fs.set_paused(true).await?;
        Ok(())
    })
}

/// Makes sparse chunks in a paused cluster, and then lets the leader compact them.
fn compact(stage: &mut Stage, path: &'static str, chunks: usize) -> anyhow::Result<Observation> {
    let mut bytes = write(stage, path, 2, chunks * CHUNK_BYTES)?.to_vec();
    for chunk in bytes.chunks_mut(CHUNK_BYTES) {
        chunk[..HOLE_BYTES].fill(0);
    }
    stage.expect(path, &bytes);
    stage.act(move |fs| async move {
        for index in 0..chunks {
            let offset = (index * CHUNK_BYTES) as u64;
            fs.punch_hole(path, offset, HOLE_BYTES as u64, false)
                .await?;
        }
        Ok(())
    })?;
    // The last chunk is sealed, and all have rested.
    stage.pass(5_000)?;
    let result = Rc::new(Cell::new(Observation::default()));
    let shared = result.clone();
    stage.act(move |fs| async move {
        // The chunks at both ends of the file may hold other data too.
        shared.set(resume_and_observe(&fs, chunks as u64 - 2).await?);
        Ok(())
    })?;
    stage.cluster.trace.event(format!("{:?}", result.get()));
    Ok(result.get())
}

async fn resume_and_observe(fs: &FileSystem, compacted_min: u64) -> anyhow::Result<Observation> {
    let (repair_before, compaction_before) = jobs(fs).await?;
    let mut seen = Observation::default();
    fs.set_paused(false).await?;
    loop {
        let (repair, compaction) = jobs(fs).await?;
        seen.compactions_max = seen.compactions_max.max(compaction.running);
        seen.compacted = compaction.completed_chunks - compaction_before.completed_chunks;
        let repaired = repair.completed_chunks - repair_before.completed_chunks;
        if repaired > seen.repaired {
            seen.repaired = repaired;
            seen.compacted_before_last_repair = seen.compacted;
        }
        let is_idle = repair.backlog_chunks + repair.running + compaction.running == 0;
        if is_idle && seen.compacted >= compacted_min {
            return Ok(seen);
        }
    }
}

/// The status of repair and of compaction, at the same moment.
async fn jobs(fs: &FileSystem) -> anyhow::Result<(JobStatus, JobStatus)> {
    let status = fs.background_status().await?;
    let find = |kind: &str| {
        let job = status.jobs.iter().find(|job| job.kind == kind).cloned();
        job.with_context(|| format!("the leader reports no {kind} jobs"))
    };
    Ok((find("repair")?, find("compaction")?))
}
