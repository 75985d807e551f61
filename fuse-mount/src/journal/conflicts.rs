//! Reports acknowledged operations that the cluster refused, and keeps the files that it would not
//! take under any name. Everything is on disk when a call returns, so the journal may then go.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::common::Location;

use super::format::Content;
use super::store::{
    Journal, JournalStore, RECOVERED_SUFFIX, append_private, create_private_directory,
};

/// Where an inode goes if it cannot take its place. A later step finds it there by the same rule.
pub(crate) fn recovery_place(place: &Location, inode: u64) -> Location {
    let suffix = format!("{RECOVERED_SUFFIX}-{inode}");
    let most = place.path.len().min(NAME_BYTES_MAX - suffix.len());
    let kept = str::from_utf8(&place.path).map_or(most, |name| name.floor_char_boundary(most));
    Location {
        inode: place.inode,
        path: [&place.path[..kept], suffix.as_bytes()].concat(),
    }
}

/// The directory for one journal's conflicts. The first of them creates it.
#[derive(Clone, Debug)]
pub(crate) struct ConflictReport {
    store: JournalStore,
    name: String,
}

impl ConflictReport {
    pub(crate) fn of(journal: &Journal) -> Self {
        Self {
            store: journal.store.clone(),
            name: format!("{}{RECOVERED_SUFFIX}", journal.name),
        }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.store.show(&self.name)
    }

    /// Adds a line to the log and to the report.
    pub(crate) fn add(&self, line: &str) {
        tracing::error!("{line}");
        let written = self.write(Path::new("report.txt"), |mut file| {
            file.write_all(format!("{line}\n").as_bytes())
        });
        if let Err(error) = written {
            tracing::warn!(%error, path = ?self.path(), "cannot write the report");
        }
    }

    /// Keeps a file's content, and returns where.
    pub(crate) fn keep(&self, place: &Location, content: &Content) -> io::Result<PathBuf> {
        self.write(&relative(place, content.inode), |mut file| {
            file.set_len(0)?;
            file.write_all(&content.bytes)?;
            // A hole may exceed what this disk allows, and holds no data.
            let _ = file.set_len(content.size);
            Ok(())
        })
    }

    /// Gives a file that is kept here the name to which it was renamed as well.
    pub(crate) fn add_name(&self, inode: u64, from: &Location, to: &Location) -> Option<PathBuf> {
        let top = self.store.locate(&self.name);
        let (source, target) = (top.join(relative(from, inode)), relative(to, inode));
        fs::metadata(&source).ok()?;
        create_private_directory(top.join(&target).parent()?).ok()?;
        fs::hard_link(source, top.join(&target)).ok()?;
        Some(self.path().join(target))
    }

    /// Keeps copies of the segments of a damaged journal.
    pub(crate) fn keep_segments(&self, journal: &Journal) -> io::Result<()> {
        for segment in journal.segments()? {
            let name = segment.file_name().unwrap_or_default();
            self.write(name.as_ref(), |mut file| {
                file.set_len(0)
                    .and_then(|()| file.write_all(&fs::read(&segment)?))
            })?;
        }
        Ok(())
    }

    fn write(
        &self,
        relative: &Path,
        fill: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let path = self.store.locate(&self.name).join(relative);
        path.parent().map_or(Ok(()), create_private_directory)?;
        fill(&append_private(&path)?)?;
        // The file, and each directory up to the store.
        for synced in path.ancestors().take(relative.components().count() + 2) {
            File::open(synced)?.sync_all()?;
        }
        Ok(self.path().join(relative))
    }
}

fn relative(place: &Location, inode: u64) -> PathBuf {
    let name = recovery_place(place, inode).path;
    Path::new(&place.inode.to_string()).join(OsStr::from_bytes(&name))
}
