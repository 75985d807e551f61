//! Appends and syncs the queued packets of one write stream.

use cairn_protocol::Failure;
use cairn_protocol::ids::DatanodeId;
use tokio::sync::mpsc::Receiver;
use tokio_util::sync::CancellationToken;

use super::packet::Packet;
use super::probe::DiskTimer;
use super::progress::Progress;
use crate::replicas::Writer;

/// One append takes no more than this, so that acknowledgements keep flowing.
const BATCH_BYTES: usize = 1 << 20;

/// The last of some packets, and whether any of them asks for a sync.
#[derive(Clone, Copy, Default)]
struct Position {
    sequence: u64,
    end: u64,
    sync: bool,
}

impl Position {
    /// Advances over `first` and the packets that wait behind it, and returns them.
    fn take(&mut self, first: Packet, queue: &mut Receiver<Packet>) -> Vec<Packet> {
        let (mut batch, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some(packet) = next {
            (self.sequence, self.end) = (packet.sequence, packet.end());
            self.sync |= packet.sync;
            bytes += packet.payload.len();
            batch.push(packet);
            next = (bytes < BATCH_BYTES)
                .then(|| queue.try_recv().ok())
                .flatten();
        }
        batch
    }
}

pub(super) async fn write(
    writer: &Writer,
    disk: &DiskTimer,
    mut queue: Receiver<Packet>,
    datanode: DatanodeId,
    progress: &Progress,
) {
    while let Some(first) = queue.recv().await {
        let written = write_batch(writer, first, &mut queue, progress);
        if let Err(failure) = disk.busy.during(written).await {
            return progress.fail(datanode, failure);
        }
    }
}

async fn write_batch(
    writer: &Writer,
    first: Packet,
    queue: &mut Receiver<Packet>,
    progress: &Progress,
) -> Result<(), Failure> {
    let (start, mut position) = (first.offset, Position::default());
    let batch = position.take(first, queue);
    // A small write takes one turn on a thread. A stream syncs by an empty packet or with a full one.
    let is_small = (1..BATCH_BYTES as u64 / 2).contains(&(position.end - start));
    writer
        .append(batch, is_small && std::mem::take(&mut position.sync))
        .await?;
    while std::mem::take(&mut position.sync) {
        let (target, synced) = (position, CancellationToken::new());
        let sync = async {
            writer.sync(target.end).await?;
            progress.written(target.sequence);
            synced.cancel();
            Ok::<_, Failure>(())
        };
        // The packets that arrive meanwhile share the next sync.
        let append = async {
            while let Some(Some(first)) = synced.run_until_cancelled(queue.recv()).await {
                writer.append(position.take(first, queue), false).await?;
            }
            Ok(())
        };
        futures::future::try_join(sync, append).await?;
    }
    progress.written(position.sequence);
    Ok(())
}
