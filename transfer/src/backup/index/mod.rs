//! The file that a backup adds to its top directory. It is one JSON document, with a line for each name:
//!
//! ```text
//! {"format":2,"index":[
//! {"path":"","kind":"directory",…},
//! {"path":"a","kind":"file",…}
//! ],"manifest":{…},
//! "sha256":"the digest of all lines above"}
//! ```
//!
//! A directory comes right before its contents, and its names are sorted as bytes. The file is written
//! and read as a stream, from a local file without a name. All of that blocks.

mod entry;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use cairn_protocol::config::text::strip_bom;
use sha2::{Digest, Sha256};

pub(super) use self::entry::{Entry, Manifest, Name, Rules, Text};
use super::format_1;
use crate::mirror::time_text;
use crate::text::escape;

const FIRST_LINE: &[u8] = br#"{"format":2,"index":["#;
const MANIFEST_PREFIX: &[u8] = br#"],"manifest":"#;
const LINE_BYTES_MAX: u64 = 256 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// A local file without a name, on a disk: an index may be larger than memory.
pub fn temporary_file() -> Result<File> {
    let directory = std::env::var_os("TMPDIR").map_or("/var/tmp".into(), PathBuf::from);
    tempfile::tempfile_in(&directory)
        .with_context(|| format!("create a file in {} (see TMPDIR)", directory.display()))
}

/// `path` has no leading slash, and may be empty.
pub(super) fn below(top: &[u8], path: &[u8]) -> Vec<u8> {
    match (top, path) {
        (only, b"") | (b"", only) => only.to_vec(),
        _ => cairn_client::join(top, path),
    }
}

/// The directory and the name of a path without a leading slash.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|it| *it == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

pub(super) fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&0)
}

fn last_line(digest: Sha256) -> String {
    format!(r#""sha256":"{}"}}"#, hex::encode(digest.finalize()))
}

pub(super) struct Writer {
    file: BufWriter<File>,
    digest: Sha256,
    has_entries: bool,
}

impl Writer {
    pub(super) fn new() -> Result<Self> {
        let mut writer = Self {
            file: BufWriter::with_capacity(BUFFER_BYTES, temporary_file()?),
            digest: Sha256::new(),
            has_entries: false,
        };
        writer.write(&[FIRST_LINE])?;
        Ok(writer)
    }

    fn write(&mut self, parts: &[&[u8]]) -> Result<()> {
        for part in parts {
            self.digest.update(part);
            let written = self.file.write_all(part);
            written.context("write the index into a temporary file (see TMPDIR)")?;
        }
        Ok(())
    }

    pub(super) fn push(&mut self, entry: &Entry) -> Result<()> {
        let gap: &[u8] = if self.has_entries { b",\n" } else { b"\n" };
        self.has_entries = true;
        self.write(&[gap, &serde_json::to_vec(entry)?])
    }

    pub(super) fn finish(mut self, manifest: Manifest) -> Result<Index> {
        let text = serde_json::to_vec(&manifest)?;
        self.write(&[b"\n", MANIFEST_PREFIX, &text, b",\n"])?;
        let seal = last_line(self.digest.clone());
        self.write(&[seal.as_bytes(), b"\n"])?;
        Ok(Index {
            file: self.file.into_inner()?,
            manifest,
            seal,
        })
    }
}

struct Lines<'a> {
    file: BufReader<&'a File>,
    line: Vec<u8>,
}

impl<'a> Lines<'a> {
    fn new(mut file: &'a File) -> Result<Self> {
        file.rewind()?;
        Ok(Self {
            file: BufReader::with_capacity(BUFFER_BYTES, file),
            line: Vec::new(),
        })
    }

    /// The next line without its end. It is empty at the end of the file.
    fn next(&mut self) -> Result<&[u8]> {
        self.line.clear();
        let mut limited = (&mut self.file).take(LINE_BYTES_MAX);
        limited.read_until(b'\n', &mut self.line)?;
        ensure!(limited.limit() > 0, "a line has more than 256 MiB");
        Ok(self.line.trim_ascii_end())
    }
}

/// What a backup says about itself.
pub enum Description {
    /// Every name.
    Index(Index),
    /// Only totals, as release 0.5.0 wrote them.
    Totals(Box<format_1::Manifest>),
}

impl Description {
    /// Says which backup this is.
    pub fn summary(&self) -> String {
        let manifest = match self {
            Self::Index(index) => &index.manifest,
            Self::Totals(old) => &old.common(),
        };
        let (path, time) = (escape(manifest.path.bytes()), time_text(manifest.time_ms));
        format!("the backup of {path} at {time}")
    }

    /// Reads and checks a copy of a backup's `.cairn-backup.json`.
    pub fn read(mut file: File) -> Result<Self> {
        let mut lines = Lines::new(&file)?;
        if strip_bom(lines.next()?)? != FIRST_LINE {
            file.rewind()?;
            return Ok(Self::Totals(format_1::Manifest::read(file)?.into()));
        }
        let mut digest = Sha256::new_with_prefix([FIRST_LINE, b"\n"].concat());
        let manifest = loop {
            let line = lines.next()?;
            ensure!(!line.is_empty(), "the index is damaged: it ends too early");
            digest.update(line);
            digest.update(b"\n");
            if let Some(text) = line.strip_prefix(MANIFEST_PREFIX) {
                break text.strip_suffix(b",").unwrap_or(text).to_vec();
            }
        };
        let seal = last_line(digest);
        ensure!(
            lines.next()? == seal.as_bytes(),
            "the index is damaged: its checksum is wrong"
        );
        Ok(Self::Index(Index {
            manifest: serde_json::from_slice(&manifest).context("the manifest is damaged")?,
            file,
            seal,
        }))
    }
}

/// An index whose digest is right.
pub struct Index {
    file: File,
    pub(super) manifest: Manifest,
    /// The last line, which distinguishes this index from all others.
    pub(super) seal: String,
}

impl Index {
    /// Its text, for reads at offsets.
    pub fn file(&self) -> Result<File> {
        Ok(self.file.try_clone()?)
    }

    /// Fails unless `copy` has the same text.
    pub fn check_copy(&self, copy: File) -> Result<()> {
        match Description::read(copy)? {
            Description::Index(copy) if copy.seal == self.seal => Ok(()),
            Description::Index(copy) => bail!(
                "it is the index of the backup of {}",
                time_text(copy.manifest.time_ms)
            ),
            Description::Totals(_) => bail!("it is the manifest of an earlier backup"),
        }
    }

    /// For a job's first run, fails if it would displace the backups of another job of the same name.
    pub fn check_continues(&self, earlier: &Self, has_data: bool) -> Result<()> {
        let (own, other) = (&self.manifest, &earlier.manifest);
        let (job, path) = (&own.job, escape(other.path.bytes()));
        ensure!(
            own.path == other.path,
            "the storage has backups of {path} under the name {job}: choose another name"
        );
        ensure!(
            has_data || own.cluster == other.cluster,
            "{path} has no data, and the storage has backups of the job {job} from another cluster: restore one first, or choose another name"
        );
        Ok(())
    }

    /// Passes the path in the cluster and the live inode of each name of these inodes.
    pub fn find(&self, inodes: &BTreeSet<u64>, mut visit: impl FnMut(&[u8], u64)) -> Result<()> {
        let mut entries = self.entries()?;
        while let Some(it) = entries.next()? {
            if inodes.contains(&it.entry.inode) {
                visit(&below(self.manifest.path.bytes(), &it.path), it.entry.inode);
            }
        }
        Ok(())
    }

    /// Begins a pass. There can be only one at a time.
    pub(super) fn entries(&self) -> Result<Entries<'_>> {
        let mut lines = Lines::new(&self.file)?;
        lines.next()?;
        Ok(Entries {
            lines,
            open: Vec::new(),
            path: Vec::new(),
        })
    }
}

/// An entry and its place in the tree.
pub(super) struct Named {
    pub(super) entry: Entry,
    /// Its true path below the top.
    pub(super) path: Vec<u8>,
    /// 0 for the top.
    pub(super) depth: usize,
}

impl Named {
    pub(super) fn name(&self) -> &[u8] {
        split(&self.path).1
    }
}

/// Yields the entries of one tree: each has a directory before it, and no path leaves the top.
pub(super) struct Entries<'a> {
    lines: Lines<'a>,
    /// The directories above the next entry.
    open: Vec<OpenDirectory>,
    /// The true path of the last entry.
    path: Vec<u8>,
}

struct OpenDirectory {
    place: Vec<u8>,
    path_len: usize,
    last_name: Vec<u8>,
}

impl Entries<'_> {
    pub(super) fn next(&mut self) -> Result<Option<Named>> {
        let line = self.lines.next()?;
        if line.is_empty() || line.starts_with(MANIFEST_PREFIX) {
            ensure!(!self.open.is_empty(), "the index has no entry");
            self.lines.file.seek(std::io::SeekFrom::End(0))?;
            return Ok(None);
        }
        let line = line.strip_suffix(b",").unwrap_or(line);
        let entry: Entry = serde_json::from_slice(line).context("the index has a wrong entry")?;
        let is_placed = match self.open.is_empty() {
            true => entry.is_directory() && entry.path.bytes().is_empty(),
            false => self.descend(entry.path.bytes()),
        };
        ensure!(
            is_placed,
            "the index has a misplaced entry: {}",
            escape(entry.path.bytes())
        );
        let depth = self.open.len();
        if entry.is_directory() {
            self.open.push(OpenDirectory {
                place: entry.place().to_vec(),
                path_len: self.path.len(),
                last_name: Vec::new(),
            });
        }
        let path = self.path.clone();
        Ok(Some(Named { entry, path, depth }))
    }

    /// Returns whether this is the next name of an open directory.
    fn descend(&mut self, path: &[u8]) -> bool {
        let (above, name) = split(path);
        let Some(depth) = self.open.iter().rposition(|it| it.place == above) else {
            return false;
        };
        self.open.truncate(depth + 1);
        let directory = &mut self.open[depth];
        self.path.truncate(directory.path_len);
        self.path.extend((depth > 0).then_some(b'/'));
        self.path.extend(name);
        let before = std::mem::replace(&mut directory.last_name, name.to_vec());
        is_name(name) && *before < *name
    }
}
