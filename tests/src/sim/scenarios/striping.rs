//! Files that are written over several pipelines at once, under power losses and lasting faults.
//!
//! Another client sees a prefix of each file at all times, and a flush covers every open chunk.

use std::cell::Cell;
use std::rc::Rc;

use anyhow::ensure;
use cairn_client::FileSystem;
use cairn_protocol::messages::operation::IfExists;
use rand::RngExt;

use super::super::cluster::{Cluster, Stop};
use super::super::options::Options;
use super::liveness::{self, in_time};
use super::stage::Stage;
use crate::harness::content;

/// The smallest, which makes runs of one packet.
const WINDOW: usize = 1 << 20;
const CHUNK_BYTES: u64 = 16 << 20;
const FILE_BYTES: usize = (40 << 20) + 4_321;

pub(super) fn options() -> Options {
    Options {
        datanodes: 4,
        chunk_size: CHUNK_BYTES,
        write_window: WINDOW,
        ..super::power::options()
    }
}

pub(super) fn liveness_options() -> Options {
    Options {
        chunk_size: CHUNK_BYTES,
        write_window: WINDOW,
        ..liveness::options()
    }
}

/// Writes a file by write-back, or by a writer if the seed is odd.
async fn write(fs: &FileSystem, seed: u64) -> cairn_client::Result<()> {
    let (path, bytes) = (format!("/c0/striped-{seed}"), content(seed, FILE_BYTES));
    if seed % 2 == 1 {
        return fs
            .write_file(path.as_str(), bytes, &Default::default())
            .await
            .map(drop);
    }
    let (attributes, _) = fs.create(path.as_str(), 0o644, IfExists::Fail).await?;
    let file = fs.open_file_known(&attributes);
    file.write(0, bytes).await?;
    file.flush().await.map(drop)
}

/// Starts a client that does so, and runs until it has three pipelines, and a little longer. The
/// flag is set when it has succeeded, which under a fault may be with fewer.
pub(super) fn begin_write(stage: &mut Stage, seed: u64) -> anyhow::Result<Rc<Cell<bool>>> {
    let streams = |cluster: &Cluster| cluster.counted("dfs_datanode_write_streams ");
    let (before, done) = (streams(&stage.cluster), Rc::new(Cell::new(false)));
    let own = done.clone();
    stage.begin(move |fs| async move {
        in_time("a striped write", write(&fs, seed)).await?;
        own.set(true);
        Ok(())
    });
    let limit = 2 * liveness::SESSION_TTL;
    stage.cluster.run_until(limit, "three pipelines", |it, _| {
        done.get() || streams(it) > before + 2 * 3
    })?;
    ensure!(seed > 0 || !done.get(), "the first file was not striped");
    let pause =
        stage.cluster.rng.random_range(0..40) * stage.cluster.options.tick.as_millis() as u64;
    stage.pass(pause)?;
    Ok(done)
}

pub(super) fn expect(stage: &mut Stage, seed: u64) {
    stage.expect(&format!("/c0/striped-{seed}"), &content(seed, FILE_BYTES));
}

async fn check_prefix(fs: &FileSystem, seed: u64) -> anyhow::Result<()> {
    let found = fs.read_file(format!("/c0/striped-{seed}").as_str()).await?;
    ensure!(
        content(seed, FILE_BYTES).starts_with(&found),
        "I1: the {} bytes of a striped file are no prefix of it",
        found.len()
    );
    Ok(())
}

/// Some or all datanodes lose power during a write, and all of them right after it.
pub(super) fn power_losses(stage: &mut Stage) -> anyhow::Result<()> {
    for seed in 0..2 {
        let done = begin_write(stage, seed)?;
        let first = stage.cluster.rng.random_range(0..4);
        super::power::cut(stage, first..4);
        if seed == 0 {
            stage.begin(move |fs| async move { check_prefix(&fs, seed).await });
        }
        stage.pass(100)?;
        stage.cluster.start_all();
        stage
            .cluster
            .run_until(2 * liveness::SESSION_TTL, "the write", |_, _| done.get())?;
        stage.cluster.stop_all(Stop::PowerLoss);
        stage.cluster.start_all();
        stage.end()?;
        expect(stage, seed);
    }
    stage.finish()
}
