//! Read-ahead of an open file: blocks of 1 MiB are on their way before somebody asks for them, while reads go on where the
//! ones before ended. Such reads are a *run*; they may arrive a little out of order, as those of a kernel do. Threads that read at different
//! places have a run each, and divide the file's read-ahead among them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;

use super::inode::OpenInode;
use crate::cancel::unless_given_up;
use crate::error::Result;
use crate::mutex::lock;
use crate::read::reader::Reader;
use crate::read::replica::READ_BYTES;

/// How far a read may lie from where the ones before ended and still belong to them.
const NEAR_BYTES: u64 = 2 << 20;
/// The same in reads of the present size: small ones in the same few megabytes are not in order yet.
const NEAR_READS: u64 = 16;
/// Bytes read in order for each block that is read ahead. It bounds what is read in vain for those who read a few pages here and there.
const BYTES_FOR_BLOCK: u64 = 128 << 10;
/// Runs of one file. One more ends the one that was read longest ago.
const RUNS_MAX: usize = 16;
/// A run ends when so much of the file was read elsewhere since its last read. It is little, for who seeks leaves a run behind each time,
/// whose blocks others lack; and those who need runs side by side read small pieces: large ones are blocks themselves.
const IDLE_BYTES_MAX: u64 = 1 << 20;
/// Blocks of a run however many others there are: the one that is being read, and the next.
const SHARE_MIN: u64 = 2;
/// A block that nobody asked for is dropped after this long.
const UNUSED_MAX: Duration = Duration::from_secs(3);

/// A block's bytes, and the version of the file that they are of; nothing if they could not be read: whoever needs them then
/// asks, and hears why.
type Coming = Shared<BoxFuture<'static, Option<(Bytes, u64)>>>;

/// See the module.
#[derive(Default)]
pub(super) struct Ahead(Mutex<Runs>);

#[derive(Default)]
struct Runs {
    /// The one that was read last comes last.
    all: Vec<Run>,
    /// Of all reads of the file: the clock by which runs get old.
    bytes: u64,
    next_block: u64,
}

impl Runs {
    fn block_with(&self, offset: u64) -> Option<&Block> {
        let index = offset / READ_BYTES;
        let mut blocks = self.all.iter().filter_map(|run| run.blocks.get(&index));
        blocks.find(|block| block.start <= offset)
    }

    /// Takes out the run that a read belongs to, or makes one, and leaves room to put it back.
    fn take(&mut self, read: &Range<u64>) -> Run {
        let near = self.all.iter().enumerate();
        let near = near.filter(|(_, run)| run.is_near(read));
        let mut run = match near.min_by_key(|(_, run)| run.to.abs_diff(read.start)) {
            Some((place, _)) => self.all.remove(place),
            None => Run {
                to: read.start,
                ..Run::default()
            },
        };
        self.bytes = self.bytes.wrapping_add(read.end - read.start);
        let now = self.bytes;
        run.read_at = now;
        self.all
            .retain(|other| now.wrapping_sub(other.read_at) <= IDLE_BYTES_MAX);
        if self.all.len() == RUNS_MAX {
            self.all.remove(0);
        }
        run
    }

    /// Asks for the blocks that `run`, which is taken out, has earned with the read at `offset`, as far as its share goes.
    fn fill(&mut self, run: &mut Run, file: &Arc<OpenInode>, offset: u64, size: u64) {
        let core = file.context.core();
        let others = self.all.iter().filter(|other| !other.blocks.is_empty());
        let depth = core.config.read_ahead_bytes as u64 / READ_BYTES;
        let share = depth / (others.count() as u64 + 1);
        let share = share.max(SHARE_MIN).min(depth);
        let first = run.to / READ_BYTES;
        for index in first..first + share.min(run.blocks_earned()) {
            let start = offset.max(index * READ_BYTES);
            if start >= size {
                return;
            }
            if run.blocks.contains_key(&index) || self.block_with(start).is_some() {
                continue;
            }
            let permit = core.memory.read_ahead.clone();
            let Ok(permit) = permit.try_acquire_many_owned(READ_BYTES as u32) else {
                return;
            };
            let number = self.next_block;
            self.next_block += 1;
            let range = start..size.min((index + 1) * READ_BYTES);
            let block = Block {
                number,
                start,
                coming: fetch(file, index, number, range, permit),
            };
            run.blocks.insert(index, block);
        }
    }
}

#[derive(Default)]
struct Run {
    /// Where the furthest read ended.
    to: u64,
    /// Those that went further than all before them.
    reads: u32,
    /// What those read for the first time.
    bytes: u64,
    /// [`Runs::bytes`] after its last read.
    read_at: u64,
    blocks: BTreeMap<u64, Block>,
}

impl Run {
    fn is_near(&self, read: &Range<u64>) -> bool {
        let reach = reach(read);
        read.start <= self.to.saturating_add(reach / 8) && read.end.saturating_add(reach) >= self.to
    }

    /// Goes on to the end of a read, and drops the blocks that no late one will need. False if the run was that far already.
    fn advance(&mut self, read: &Range<u64>) -> bool {
        if read.end <= self.to {
            return false;
        }
        self.reads = self.reads.saturating_add(1);
        self.bytes += read.end - read.start.max(self.to);
        self.to = read.end;
        let keep = self.to.saturating_sub(reach(read)) / READ_BYTES;
        self.blocks = self.blocks.split_off(&keep);
        true
    }

    /// None for the first read, and one more for each that follows, unless they are small.
    fn blocks_earned(&self) -> u64 {
        u64::from(self.reads.saturating_sub(1)).min(self.bytes / BYTES_FOR_BLOCK)
    }
}

/// How far behind a run a read of this size may lie.
fn reach(read: &Range<u64>) -> u64 {
    NEAR_BYTES.min((read.end - read.start).saturating_mul(NEAR_READS))
}

struct Block {
    number: u64,
    /// Its first byte: what lies before the read that asked for it is not read.
    start: u64,
    coming: Coming,
}

/// Bytes that count as read ahead until the last slice of them is gone, whoever has it.
struct Counted {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Ahead {
    /// Forgets what was read ahead: the file has changed. It may go on so, and all would be read in vain: reads are counted anew.
    pub(super) fn clear(&self) {
        lock(&self.0).all.clear();
    }

    /// Bytes at `offset`, at most `length`, from a block of this version of the file that was read ahead; `None` if there is
    /// none. Cancel-safe.
    pub(super) async fn read(&self, offset: u64, length: u64, version: u64) -> Option<Bytes> {
        let (start, coming) = {
            let runs = lock(&self.0);
            let block = runs.block_with(offset)?;
            (block.start, block.coming.clone())
        };
        let come = unless_given_up(coming).await.ok()?;
        let (block, _) = come.filter(|(_, of)| *of == version)?;
        let at = (offset - start) as usize;
        let end = block.len().min(at.saturating_add(length as usize));
        (at < end).then(|| block.slice(at..end))
    }

    /// True if the block around `offset` was read ahead, or is on its way.
    pub(super) fn has(&self, offset: u64) -> bool {
        lock(&self.0).block_with(offset).is_some()
    }

    /// Notes a read, and asks for what will follow it in a file of `size` committed bytes.
    pub(super) fn note(&self, file: &Arc<OpenInode>, offset: u64, length: u64, size: u64) {
        let read = offset..offset.saturating_add(length);
        let mut runs = lock(&self.0);
        let mut run = runs.take(&read);
        if run.advance(&read) && run.to < size {
            runs.fill(&mut run, file, offset, size);
        }
        runs.all.push(run);
    }

    fn drop_unused(&self, index: u64, number: u64) {
        for run in &mut lock(&self.0).all {
            let block = run.blocks.get(&index);
            if block.is_some_and(|block| block.number == number) {
                run.blocks.remove(&index);
            }
        }
    }
}

/// Reads a block in a task of its own, which then waits a while and drops it.
fn fetch(
    file: &Arc<OpenInode>,
    index: u64,
    number: u64,
    range: Range<u64>,
    permit: OwnedSemaphorePermit,
) -> Coming {
    let (sender, receiver) = oneshot::channel();
    let reader = file.reader.clone();
    let closing = file.context.core().closing.clone();
    let weak = Arc::downgrade(file);
    file.context.core().background.spawn(async move {
        // Who needs the bytes and does not find them asks for them, and hears what is wrong.
        let read = read_block(&reader, range).await.unwrap_or_default();
        let block = read.map(|(bytes, version)| {
            let counted = Counted {
                bytes,
                _permit: permit,
            };
            (Bytes::from_owner(counted), version)
        });
        // Nobody may want it any more.
        let _ = sender.send(block);
        let _ = timeout(UNUSED_MAX, closing.cancelled()).await;
        if let Some(file) = weak.upgrade() {
            file.ahead.drop_unused(index, number);
        }
    });
    receiver.map(|block| block.ok().flatten()).boxed().shared()
}

async fn read_block(reader: &Reader, range: Range<u64>) -> Result<Option<(Bytes, u64)>> {
    let pinned = reader.pin(range.clone()).await?;
    let mut pieces: Vec<Bytes> = Vec::new();
    let mut at = range.start;
    while at < range.end {
        let left = range.end - at;
        match reader.read_pinned(&pinned, at, left, true).await? {
            None => return Ok(None),
            Some(piece) if piece.is_empty() => break,
            Some(piece) => {
                at += piece.len() as u64;
                pieces.push(piece);
            }
        }
    }
    let block = match pieces.as_slice() {
        [only] => only.clone(),
        pieces => pieces.concat().into(),
    };
    Ok(Some((block, pinned.attributes().version)))
}
