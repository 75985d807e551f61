//! Finds the checksums of files. The namenodes know them, except where an overwrite has cut an extent.
//! Such a file is read, and its checksum is remembered for the job's next run.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context, Result};
use cairn_client::{Attributes, ErrorCode, FileSystem, InodeId, InodeKind};
use cairn_protocol::snapshot::live_inode;
use futures::{StreamExt, TryStreamExt, stream};

/// The files that are read at a time.
const READS_MAX: usize = 16;

/// By live inodes: the version of a file, and its CRC32C.
type Remembered = BTreeMap<u64, (u64, u32)>;

#[derive(Default)]
pub(super) struct Checksums {
    earlier: Remembered,
    used: Mutex<Remembered>,
}

impl Checksums {
    /// Starts with nothing if the local file is missing, unreadable or another cluster's. Blocks.
    pub(super) fn load(fs: &FileSystem, path: &Path) -> Self {
        let read = |file| serde_json::from_reader(BufReader::new(file)).ok();
        let saved: Option<([u8; 16], Remembered)> = File::open(path).ok().and_then(read);
        Self {
            earlier: saved
                .filter(|it| it.0 == fs.cluster_id())
                .unwrap_or_default()
                .1,
            used: Mutex::default(),
        }
    }

    /// Blocks.
    pub(super) fn save(self, fs: &FileSystem, path: &Path) -> Result<()> {
        let used = self.used.into_inner().expect("no holder panics");
        let write = || {
            let _ = fs::remove_file(path);
            let mut file = BufWriter::new(File::create_new(path)?);
            serde_json::to_writer(&mut file, &(fs.cluster_id(), used))?;
            file.flush()
        };
        write().with_context(|| path.display().to_string())
    }

    /// The CRC32C of each file. It is `None` for another kind of inode, and if it needs lost bytes.
    pub(super) async fn of(
        &self,
        fs: &FileSystem,
        inodes: &[&Attributes],
    ) -> cairn_client::Result<Vec<Option<u32>>> {
        let known = fs.internal().known_checksums(inodes).await?;
        let all = stream::iter(inodes.iter().zip(known)).map(async |(inode, known)| match known {
            None if inode.kind() == InodeKind::File => self.compute(fs, inode).await,
            known => Ok(known),
        });
        all.buffered(READS_MAX).try_collect().await
    }

    async fn compute(
        &self,
        fs: &FileSystem,
        file: &Attributes,
    ) -> cairn_client::Result<Option<u32>> {
        let key = live_inode(file.inode);
        let crc32c = match self.earlier.get(&key) {
            Some(&(version, crc32c)) if version == file.version => crc32c,
            _ => match Box::pin(fs.checksum(InodeId(file.inode))).await {
                Err(error) if error.code() == ErrorCode::DataLost => return Ok(None),
                computed => computed?.crc32c,
            },
        };
        let mut used = self.used.lock().expect("no holder panics");
        used.insert(key, (file.version, crc32c));
        Ok(Some(crc32c))
    }
}
