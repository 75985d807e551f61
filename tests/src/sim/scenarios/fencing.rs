//! A writer comes back with a valid token after its chunk was handed on.

use anyhow::{Context, ensure};
use cairn_protocol::frame::Frame;
use cairn_protocol::messages::operation::{ChunkGrant, OperationKind, ReturnChunk};
use cairn_protocol::messages::transfer::{OpenWrite, OpenWriteReply};
use cairn_protocol::rpc::{ConnectionOptions, FramedStream, Hello};
use cairn_protocol::{ErrorCode, Method};
use prost::Message;

use super::liar::Liar;
use super::replicas::write;
use super::stage::Stage;

/// The new writer has opened its pipeline and sent nothing, so only the epoch tells the two writers apart.
pub(super) fn old_writer_returns(stage: &mut Stage) -> anyhow::Result<()> {
    write(stage, "/c0/first", 1, 30_000)?;
    // Until the chunk is idle.
    stage.pass(200)?;
    let trace = stage.cluster.trace.clone();
    stage.act(move |fs| async move {
        let mut writer = Liar::new(&fs, trace).await?;
        let old = writer.chunk(false).await?;
        let back = ReturnChunk {
            chunk: old.chunk,
            epoch: old.epoch,
            length: old.start,
        };
        writer.say(OperationKind::ReturnChunk(back)).await?;
        let new = writer.chunk(false).await?;
        ensure!(
            new.chunk == old.chunk && new.epoch > old.epoch,
            "the chunk was not handed on"
        );
        let reply = open_pipeline(fs.cluster_id(), &new).await?;
        ensure!(reply.code == 0, "the new writer is refused: {reply:?}");
        let reply = open_pipeline(fs.cluster_id(), &old).await?;
        ensure!(
            ErrorCode::from_number(reply.code) == Some(ErrorCode::StaleEpoch),
            "I5: the writer of epoch {} is not fenced by epoch {}: {reply:?}",
            old.epoch,
            new.epoch
        );
        Ok(())
    })?;
    write(stage, "/c0/second", 2, 30_000)?;
    stage.finish()
}

async fn open_pipeline(cluster: [u8; 16], grant: &ChunkGrant) -> anyhow::Result<OpenWriteReply> {
    let open = OpenWrite {
        chunk: grant.chunk,
        epoch: grant.epoch,
        start: grant.start,
        capacity: grant.capacity,
        token: grant.token.clone(),
        pipeline: grant.targets.clone(),
        window_bytes: 1 << 20,
        cluster_id: cluster.to_vec(),
        is_fragment: false,
    };
    let head = &grant.targets.first().context("no target")?.datanode.address;
    let (hello, options) = (
        Hello::new("client", Some(cluster), 0),
        ConnectionOptions::default(),
    );
    let (mut to, mut from) = FramedStream::connect(head, hello, &options).await?.split();
    let frame = Frame {
        method: Method::OpenWrite.into(),
        header: open.encode_to_vec().into(),
        ..Frame::default()
    };
    to.send(frame).await?;
    let reply = from.recv().await?.context("the datanode hung up")?;
    Ok(reply.into_reply()?.decode()?)
}
