//! Chunks that are sealed while somebody still wants to commit, and reclaimed while somebody still reads.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_client::WriteOptions;
use cairn_namenode::store::records::ChunkState;
use tokio::time::sleep;

use super::evidence::Replica;
use super::replicas::write;
use super::stage::Stage;
use crate::harness::content;

/// By then the writer has sent what it cannot commit, and nobody has given it up.
const SENT_AFTER_MS: u64 = 500;

/// A writer has bytes in its chunk, acknowledged by all replicas and not committed, when it loses the namenodes for longer
/// than its session lives. The chunk is sealed without these bytes, the other file in it is removed, and the chunk
/// is compacted or dropped. Then the writer is back and wants to commit.
pub(super) fn seal_against_commit_against_reclaim(stage: &mut Stage) -> anyhow::Result<()> {
    let mut raced = Vec::new();
    for (round, away_ms) in [500, 2_500, 3_500, 10_000].into_iter().enumerate() {
        raced.extend(one_round(stage, round as u64, away_ms)?);
    }
    ensure!(
        !raced.is_empty(),
        "no commit waited while its chunk was sealed"
    );
    ensure!(
        raced.contains(&Raced::Reclaimed),
        "no chunk was gone before a commit to it came"
    );
    stage.finish()
}

/// What became of a chunk while a commit to it waited.
#[derive(Debug, PartialEq)]
enum Raced {
    Sealed,
    Reclaimed,
}

/// `None` if the chunk was still open when the writer was back.
fn one_round(stage: &mut Stage, round: u64, away_ms: u64) -> anyhow::Result<Option<Raced>> {
    let neighbour = format!("/c0/neighbour-{round}");
    // So much that its chunk is worth compacting without it.
    write(stage, &neighbour, 100 + round, 100_000)?;
    // Its chunk waits for its next writer.
    stage.pass(200)?;
    let path = format!("/c0/appended-{round}");
    let (head, tail) = (content(200 + round, 5_000), content(300 + round, 6_000));
    let acknowledged: Rc<RefCell<Option<bool>>> = Rc::default();
    let told = acknowledged.clone();
    let (target, first, second) = (path.clone(), head.clone(), tail.clone());
    let writer = stage.begin(move |fs| async move {
        fs.create(target.as_str(), 0o644, Default::default())
            .await?;
        let mut writer = fs.open_append(target.as_str()).await?;
        writer.write(&first).await?;
        writer.flush().await?;
        // A client's appends take turns in two chunks: the next but one goes where the first went.
        let between = format!("{target}-between");
        fs.write_file(
            between.as_str(),
            content(1, 1_000),
            &WriteOptions::default(),
        )
        .await?;
        fs.unlink(between.as_str()).await?;
        sleep(Duration::from_millis(500)).await;
        writer.write(&second).await?;
        *told.borrow_mut() = Some(writer.flush().await.is_ok());
        Ok(())
    });
    stage.pass(400)?;
    let chunk = stage.chunk_of(&path)?;
    ensure!(
        chunk == stage.chunk_of(&neighbour)?,
        "the files share no chunk"
    );
    // Before it is sealed: then what all replicas have counts.
    let committed = stage.chunks()?.get(&chunk).map(|record| record.length);
    set_namenodes(stage, &writer, false);
    stage.pass(SENT_AFTER_MS)?;
    let written = stage.holders().into_iter().map(|at| stage.replicas_on(at));
    let written: Vec<Replica> = written.collect::<anyhow::Result<Vec<_>>>()?.concat();
    let longer = |it: &&Replica| it.chunk == chunk && Some(it.length) > committed;
    let uncommitted = written.iter().filter(longer).count();
    ensure!(
        uncommitted == 3,
        "{uncommitted} replicas have what is not committed"
    );
    let removed = neighbour.clone();
    stage.act(move |fs| async move {
        fs.unlink(removed.as_str()).await?;
        Ok(())
    })?;
    stage.models.clients.borrow_mut()[0]
        .files
        .remove(&neighbour);
    stage.pass(away_ms - SENT_AFTER_MS)?;
    let raced = match stage.chunks()?.get(&chunk) {
        None => Some(Raced::Reclaimed),
        Some(record) if record.state() == ChunkState::Sealed => Some(Raced::Sealed),
        Some(_) => None,
    };
    ensure!(acknowledged.borrow().is_none(), "the commit did not wait");
    stage
        .cluster
        .trace
        .event(format!("chunk {chunk} while a commit waits: {raced:?}"));
    set_namenodes(stage, &writer, true);
    stage.end()?;
    let both = Bytes::from([head.as_ref(), tail.as_ref()].concat());
    match *acknowledged.borrow() {
        Some(true) => stage.expect(&path, &both),
        // The second half may be there or not; the first was acknowledged.
        _ => {
            let (path, head, both) = (path.clone(), head.clone(), both.clone());
            stage.taint(&path);
            stage.act(move |fs| async move {
                let read = fs.read_file(path.as_str()).await?;
                ensure!(read == head || read == both, "{path} has other bytes");
                Ok(())
            })?;
        }
    }
    Ok(raced)
}

fn set_namenodes(stage: &mut Stage, client: &str, reachable: bool) {
    stage
        .cluster
        .trace
        .event(format!("{client} reaches the namenodes: {reachable}"));
    for namenode in 0..stage.cluster.namenodes.len() {
        let namenode = stage.cluster.namenodes[namenode].name.clone();
        if reachable {
            stage.cluster.sim.repair(client, namenode);
        } else {
            stage.cluster.sim.partition(client, namenode);
        }
    }
}
