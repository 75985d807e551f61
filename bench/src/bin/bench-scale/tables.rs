//! Writes the rows of the generated files and chunks into table files, once per size.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::Result;
use cairn_namenode::store::bulk::{PutRow, write_table};
use cairn_namenode::store::chunk_use::{self, UseOwner};
use cairn_namenode::store::records::{
    ChunkRecord, ChunkState, DirentRecord, InodeRecord, ReplicaRecord,
};
use cairn_namenode::store::{CHUNKS, REPLICAS, StoreError, dirent, inode};
use cairn_protocol::messages::common::InodeKind;
use prost::Message;

use crate::layout::{self, CHUNK_BYTES, EPOCH, REPLICATION, Size};
use crate::report::{Goal, Report};

/// Part of the cache's name. Raise it with any change to the generated rows.
const VERSION: u32 = 3;
const TABLE_ROWS: u64 = 1_000_000;
const CREATED_NS: u64 = 1_700_000_000_000_000_000;

/// The table files of a size, which are built unless `directory` has them.
pub fn cached(directory: &Path, size: Size, report: &mut Report) -> Result<Vec<PathBuf>> {
    let name = format!(
        "tables-v{VERSION}-{}-{}-{}-{}",
        size.datanodes, size.chunks, size.stripes, size.files
    );
    let cache = directory.join(name);
    if !cache.exists() {
        println!("  building {}", cache.display());
        let (started, partial) = (Instant::now(), cache.with_extension("partial"));
        fs::create_dir_all(&partial)?;
        build(&partial, size)?;
        fs::rename(partial, &cache)?;
        println!("  built in {:.0?}", started.elapsed());
    }
    let (mut tables, mut bytes) = (Vec::new(), 0);
    for entry in fs::read_dir(cache)? {
        let entry = entry?;
        bytes += entry.metadata()?.len();
        tables.push(entry.path());
    }
    report.add("state on disk, MiB", (bytes >> 20) as f64, Goal::None);
    Ok(tables)
}

type Rows = fn(&Generator, Range<u64>, &mut PutRow<'_>) -> Result<(), StoreError>;

fn build(directory: &Path, size: Size) -> Result<()> {
    let generator = Generator {
        size,
        chunks_by_datanode: size.chunks_by_datanode(),
    };
    let table_datanodes = TABLE_ROWS.div_ceil(generator.chunks_by_datanode[0].len() as u64);
    let kinds: [(Rows, u64, u64); 5] = [
        (Generator::inodes, size.files, TABLE_ROWS),
        (Generator::dirents, size.files, TABLE_ROWS),
        (Generator::chunks, size.next_chunk() - 1, TABLE_ROWS),
        (Generator::chunk_uses, size.files, TABLE_ROWS),
        (Generator::replicas, size.datanodes, table_datanodes),
    ];
    let mut tables = Vec::new();
    for (rows, count, step) in kinds {
        let starts = (0..count).step_by(step as usize);
        tables.extend(starts.map(|start| (rows, start..count.min(start + step))));
    }
    let next = AtomicUsize::new(0);
    let work = || -> Result<()> {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some((rows, range)) = tables.get(index) else {
                return Ok(());
            };
            let path = directory.join(format!("{index}.sst"));
            write_table(&path, &|put| rows(&generator, range.clone(), put))?;
        }
    };
    thread::scope(|scope| {
        let cores = thread::available_parallelism()?.get();
        let threads = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("a writer does not panic"))
    })
}

struct Generator {
    size: Size,
    chunks_by_datanode: Vec<Vec<u32>>,
}

impl Generator {
    fn inodes(&self, files: Range<u64>, put: &mut PutRow<'_>) -> Result<(), StoreError> {
        let mut record = InodeRecord {
            kind: InodeKind::File as i32,
            mode: 0o644,
            nlink: 1,
            version: 1,
            replication: REPLICATION,
            inline_extents: vec![Default::default()],
            ..InodeRecord::default()
        };
        for file in files {
            let extent = self.size.extent(file);
            record.inline_extents[0] = extent;
            (record.size, record.allocated) = (extent.length, extent.length);
            record.mtime_ns = CREATED_NS + file * 1_000_000;
            record.parent = layout::parent(file).0;
            put(
                &inode::encode(self.size.file_inode(file)),
                &record.encode_to_vec(),
            )?;
        }
        Ok(())
    }

    fn dirents(&self, files: Range<u64>, put: &mut PutRow<'_>) -> Result<(), StoreError> {
        for file in files {
            let key = dirent::encode(layout::parent(file), layout::file_name(file).as_bytes());
            let record = DirentRecord {
                inode: self.size.file_inode(file).0,
                kind: InodeKind::File as i32,
            };
            put(&key, &record.encode_to_vec())?;
        }
        Ok(())
    }

    fn chunks(&self, indexes: Range<u64>, put: &mut PutRow<'_>) -> Result<(), StoreError> {
        for id in indexes.map(|index| index + 1) {
            let replicas = self
                .size
                .holders(id)
                .into_iter()
                .map(|datanode| ReplicaRecord {
                    datanode,
                    incarnation: self.size.incarnation(id, datanode),
                });
            let stripe = self.size.stripe(id);
            let parent = stripe.map(|it| it.chunk).filter(|it| *it != id);
            let length = parent.map_or(CHUNK_BYTES, |_| self.size.replica_len(id));
            let mut record = ChunkRecord {
                state: ChunkState::Sealed as i32,
                epoch: EPOCH,
                length,
                synced_length: length,
                capacity: length,
                replication: stripe.map_or(REPLICATION, |_| 1),
                replicas: replicas.collect(),
                parent,
                ..ChunkRecord::default()
            };
            if parent.is_none() {
                record.stripe = stripe;
                record.live_bytes = length;
                record.longest_use = self.size.extent(0).length;
                (record.created_ns, record.settled_ns) = (CREATED_NS, CREATED_NS);
            }
            put(&CHUNKS.encode(id.into()), &record.encode_to_vec())?;
        }
        Ok(())
    }

    fn chunk_uses(&self, files: Range<u64>, put: &mut PutRow<'_>) -> Result<(), StoreError> {
        for file in files {
            let extent = self.size.extent(file);
            let owner = UseOwner::Inode(self.size.file_inode(file));
            let key = chunk_use::encode(extent.chunk.into(), extent.offset_in_chunk, owner, 0);
            put(&key, &chunk_use::encode_length(extent.length))?;
        }
        Ok(())
    }

    fn replicas(&self, indexes: Range<u64>, put: &mut PutRow<'_>) -> Result<(), StoreError> {
        for index in indexes {
            for &chunk in &self.chunks_by_datanode[index as usize] {
                put(
                    &REPLICAS.encode((index + 1).into(), u64::from(chunk).into()),
                    &[],
                )?;
            }
        }
        Ok(())
    }
}
