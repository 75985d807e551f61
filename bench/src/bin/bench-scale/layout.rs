//! The generated cluster as a pure function of its size, shared by the stored state and the fakes.
//!
//! Datanode and chunk ids count from 1, and the indexes of files and directories from 0. The
//! replicated chunks come first. Each coded chunk is followed by its fragments.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use anyhow::{Context, Result, bail, ensure};
use cairn_namenode::store::records::ExtentRecord;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::query::rendezvous_weight as hash;
use cairn_protocol::messages::storage::Code;
use cairn_protocol::messages::stripe::Stripe;

pub const CLUSTER_ID: [u8; 16] = *b"bench-scale-test";
pub const CHUNK_BYTES: u64 = 128 << 20;
pub const REPLICATION: u32 = 3;
pub const CODE: Code = Code { data: 6, parity: 3 };
const FRAGMENTS: u64 = (CODE.data + CODE.parity) as u64;
pub const EPOCH: u64 = cairn_protocol::stripe::FRAGMENT_EPOCH;
pub const RACK_DATANODES: u64 = 5;
const DIRECTORY_FILES: u64 = 1000;

#[derive(Clone, Copy)]
pub struct Size {
    pub datanodes: u64,
    pub mounts: u64,
    pub chunks: u64,
    pub files: u64,
    /// How many of the chunks are coded.
    pub stripes: u64,
}

impl Size {
    /// Codes half of the chunks, rounded so that no directory has files of both layouts.
    pub fn half_coded(self) -> Result<Self> {
        ensure!(
            self.datanodes / RACK_DATANODES > FRAGMENTS,
            "--coded needs at least 50 datanodes"
        );
        let stripes = self.chunks - (self.chunks / 2).next_multiple_of(DIRECTORY_FILES);
        Ok(Self { stripes, ..self })
    }

    fn replicated_chunks(self) -> u64 {
        self.chunks - self.stripes
    }

    /// The id of the chunk at an index that does not count fragments.
    fn chunk_id(self, index: u64) -> u64 {
        1 + index + index.saturating_sub(self.replicated_chunks()) * FRAGMENTS
    }

    pub fn next_chunk(self) -> u64 {
        self.chunk_id(self.chunks)
    }

    pub fn replica_count(self) -> u64 {
        self.replicated_chunks() * u64::from(REPLICATION) + self.stripes * FRAGMENTS
    }

    /// The stripe of a generated coded chunk or fragment.
    pub fn stripe(self, chunk: u64) -> Option<Stripe> {
        let offset = chunk.checked_sub(self.replicated_chunks() + 1)?;
        (chunk < self.next_chunk()).then_some(Stripe {
            chunk: chunk - offset % (FRAGMENTS + 1),
            code: CODE,
            length: CHUNK_BYTES,
            trailer_crc: 1,
        })
    }

    pub fn replica_len(self, chunk: u64) -> u64 {
        self.stripe(chunk)
            .map_or(CHUNK_BYTES, |it| it.fragment_len())
    }

    /// The datanodes that hold a generated chunk. Each replica or fragment has its own rack.
    pub fn holders(self, chunk: u64) -> Vec<u64> {
        let Some(stripe) = self.stripe(chunk) else {
            return self.replica_holders(chunk).to_vec();
        };
        let index = stripe.index_of(chunk.into());
        Vec::from_iter(index.map(|it| self.holder(stripe.chunk, it as u64, FRAGMENTS)))
    }

    fn replica_holders(self, chunk: u64) -> [u64; 3] {
        [0, 1, 2].map(|index| self.holder(chunk, index, REPLICATION.into()))
    }

    /// A pseudorandom datanode in one of `count` different racks.
    fn holder(self, chunk: u64, index: u64, count: u64) -> u64 {
        let racks = self.datanodes / RACK_DATANODES;
        let step = 1 + hash(chunk, 1) % ((racks - 1) / (count - 1));
        let rack = (hash(chunk, 0) % racks + index * step) % racks;
        1 + rack * RACK_DATANODES + hash(chunk, 2 + index) % RACK_DATANODES
    }

    /// The ascending chunk ids of each datanode.
    pub fn chunks_by_datanode(self) -> Vec<Vec<u32>> {
        let mut lists = vec![Vec::new(); self.datanodes as usize];
        for chunk in 1..self.next_chunk() {
            for datanode in self.holders(chunk) {
                lists[datanode as usize - 1].push(u32::try_from(chunk).expect("ids fit 32 bits"));
            }
        }
        lists
    }

    /// Consecutive, as in a cluster that has allocated nothing else.
    pub fn incarnation(self, chunk: u64, datanode: u64) -> u64 {
        let replicated = self.replicated_chunks();
        if let Some(offset) = chunk.checked_sub(replicated + 1) {
            return replicated * u64::from(REPLICATION) + offset - offset / (FRAGMENTS + 1);
        }
        let earlier = self
            .replica_holders(chunk)
            .into_iter()
            .take_while(|it| *it != datanode);
        (chunk - 1) * u64::from(REPLICATION) + 1 + earlier.count() as u64
    }

    /// The chunk must be replicated.
    pub fn first_file(self, chunk: u64) -> u64 {
        (chunk - 1) * (self.files / self.chunks)
    }

    /// A file's only extent. The first file of a chunk fills 60% of it, so that truncating this one
    /// file makes the chunk sparse.
    pub fn extent(self, file: u64) -> ExtentRecord {
        let count = self.files / self.chunks;
        let small_bytes = CHUNK_BYTES * 2 / 5 / (count - 1);
        let end = CHUNK_BYTES - (count - 1 - file % count) * small_bytes;
        let length = if file.is_multiple_of(count) {
            end
        } else {
            small_bytes
        };
        ExtentRecord {
            offset_in_file: 0,
            chunk: self.chunk_id(file / count),
            offset_in_chunk: end - length,
            length,
            crc32c: Some(hash(file, 0) as u32),
        }
    }

    pub fn directories(self) -> u64 {
        self.files.div_ceil(DIRECTORY_FILES)
    }

    pub fn files_in(self, directory: u64) -> Range<u64> {
        directory * DIRECTORY_FILES..self.files.min((directory + 1) * DIRECTORY_FILES)
    }

    pub fn file_inode(self, file: u64) -> InodeId {
        InodeId(directory_inode(self.directories()).0 + file)
    }
}

pub fn rack(datanode: u64) -> u64 {
    (datanode - 1) / RACK_DATANODES
}

pub fn directory_inode(directory: u64) -> InodeId {
    InodeId(InodeId::ROOT.0 + 1 + directory)
}

pub fn directory_name(directory: u64) -> String {
    format!("batch-{directory:07}")
}

pub fn parent(file: u64) -> InodeId {
    directory_inode(file / DIRECTORY_FILES)
}

/// Names sort like the indexes of their files.
pub fn file_name(file: u64) -> String {
    format!("part-{:03}", file % DIRECTORY_FILES)
}

pub fn location(file: u64) -> Location {
    let directory = directory_name(file / DIRECTORY_FILES);
    Location::path(format!("/{directory}/{}", file_name(file)))
}

impl FromStr for Size {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let counts = text
            .split(',')
            .map(parse_count)
            .collect::<Result<Vec<_>>>()?;
        let [datanodes, mounts, chunks, files] = counts[..] else {
            bail!("expected four counts, such as 100,500,1M,5M");
        };
        ensure!(
            datanodes >= 4 * RACK_DATANODES && datanodes.is_multiple_of(RACK_DATANODES),
            "the datanodes must fill at least four whole racks of {RACK_DATANODES}"
        );
        ensure!(
            chunks >= 100 * datanodes,
            "there must be at least 100 chunks per datanode"
        );
        ensure!(
            files.is_multiple_of(chunks) && (2..=1000).contains(&(files / chunks)),
            "there must be a whole number of files per chunk, from 2 to 1,000"
        );
        Ok(Self {
            datanodes,
            mounts,
            chunks,
            files,
            stripes: 0,
        })
    }
}

fn parse_count(text: &str) -> Result<u64> {
    let (digits, unit) = text
        .strip_suffix('M')
        .map_or((text, 1), |digits| (digits, 1_000_000));
    let count = digits
        .parse::<u32>()
        .ok()
        .and_then(|count| count.checked_mul(unit));
    count
        .map(u64::from)
        .with_context(|| format!("`{text}` is not a count below 2^32, such as 500 or 5M"))
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} datanodes, {} mounts, {} chunks ({} coded), {} files",
            self.datanodes, self.mounts, self.chunks, self.stripes, self.files
        )
    }
}
