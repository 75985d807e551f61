//! A pipeline whose first datanode is near the client, and whose others are far away.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;

use super::stage::Stage;
use crate::harness::content;

/// Between two datanodes. A commit takes much less, so it would overtake a packet that was acknowledged too early.
const LATENCY: Duration = Duration::from_millis(50);
const PIECE_BYTES: usize = 5_000;
const PIECES: usize = 6;

/// At every moment, each replica has all committed bytes of its chunk.
pub(super) fn slow_pipeline(stage: &mut Stage) -> anyhow::Result<()> {
    let datanodes = &stage.cluster.datanodes;
    for (index, a) in datanodes.iter().enumerate() {
        for b in &datanodes[index + 1..] {
            stage
                .cluster
                .sim
                .set_link_latency(&*a.name, &*b.name, LATENCY);
        }
    }
    let (bytes, done) = (content(1, PIECES * PIECE_BYTES), Rc::new(Cell::new(false)));
    let (written, flag) = (bytes.clone(), done.clone());
    stage.begin(move |fs| async move {
        fs.create("/c0/log", 0o644, Default::default()).await?;
        let mut writer = fs.open_append("/c0/log").await?;
        for piece in written.chunks(PIECE_BYTES) {
            writer.write(piece).await?;
            writer.flush().await?;
        }
        writer.close().await?;
        flag.set(true);
        Ok(())
    });
    while !done.get() {
        stage.pass(5)?;
        check_replicas(stage)?;
    }
    stage.expect("/c0/log", &bytes);
    stage.finish()
}

fn check_replicas(stage: &mut Stage) -> anyhow::Result<()> {
    let chunks = stage.chunks()?;
    let mut replicas = Vec::new();
    for datanode in 0..stage.cluster.datanodes.len() {
        replicas.extend(stage.replicas_on(datanode)?);
    }
    for (id, record) in chunks.iter().filter(|(_, record)| record.length > 0) {
        let of_chunk = replicas
            .iter()
            .filter(|it| it.chunk == *id && it.is_listed(record));
        let complete = of_chunk.filter(|it| it.length >= record.length).count();
        let (length, listed) = (record.length, record.replicas.len());
        ensure!(
            complete == listed,
            "I1: {length} bytes of chunk {id} are committed, and only {complete} of {listed} replicas have them"
        );
    }
    Ok(())
}
