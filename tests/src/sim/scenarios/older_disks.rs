//! The datanodes run for a while on older copies of their disks, and then on the right disks again.
//! Every byte must then be readable, and the cluster must report no loss.

use anyhow::{Result, ensure};
use cairn_client::WriteOptions;
use rand::RngExt;

use super::stage::Stage;
use crate::harness::content;
use crate::sim::cluster::Stop;
use crate::sim::image::Image;

pub(super) fn run(stage: &mut Stage) -> Result<()> {
    write(stage, 0)?;
    let older = stop_and_copy(stage)?;
    stage.cluster.start_all();
    stage.pass(2_000)?;
    for number in 1..stage.cluster.rng.random_range(2..5) {
        write(stage, number)?;
    }
    let right = stop_and_copy(stage)?;
    start_on(stage, &older)?;
    let millis = stage.cluster.rng.random_range(8_000..15_000);
    stage.pass(millis)?;
    stage.act(|fs| async move {
        let read = fs.read_file("/c0/file-1").await;
        ensure!(read.is_err(), "the older disks have a newer file");
        Ok(())
    })?;
    stop_and_copy(stage)?;
    start_on(stage, &right)?;
    stage.pass(10_000)?;
    stage.finish()?;
    for (chunk, record) in stage.chunks()? {
        let is_lost = record.lost_bytes > 0;
        ensure!(!is_lost, "chunk {chunk} is readable, but counts as lost");
    }
    Ok(())
}

fn write(stage: &mut Stage, number: u64) -> Result<()> {
    let length = stage.cluster.rng.random_range(1..400_000);
    let (path, bytes) = (format!("/c0/file-{number}"), content(number, length));
    stage.expect(&path, &bytes);
    stage.act(move |fs| async move {
        fs.write_file(path, bytes, &WriteOptions::default()).await?;
        Ok(())
    })?;
    stage.end()
}

fn stop_and_copy(stage: &mut Stage) -> Result<Vec<Image>> {
    let mut images = Vec::new();
    for index in 0..stage.cluster.datanodes.len() {
        stage.cluster.stop_datanode(index, Stop::Kill);
        images.push(stage.cluster.datanodes[index].image()?);
    }
    Ok(images)
}

fn start_on(stage: &mut Stage, images: &[Image]) -> Result<()> {
    for (machine, image) in stage.cluster.datanodes.iter().zip(images) {
        machine.restore(image)?;
    }
    stage.cluster.start_all();
    Ok(())
}
