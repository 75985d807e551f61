//! Reports acknowledged operations that the cluster refused, and keeps the files that it would not
//! take under any name. Everything is on disk when a call returns, so the journal may then go.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cairn_daemon::disk::{Caching, DiskFile, OpenMode, parent_of};
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::common::Location;

use super::format::Content;
use super::store::{Journal, JournalStore, RECOVERED_SUFFIX};

const FIRST_CONFLICT: &str = ".position";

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

    /// Whether it has any line.
    pub(crate) fn exists(&self) -> bool {
        self.store
            .read(&self.store.locate(&self.name).join("report.txt"))
            .is_ok()
    }

    /// Records the position from which steps are held back, for a replay that has to start again.
    pub(crate) fn set_first_conflict(&self, position: u64) {
        // A disk that refuses this has refused the report too, which is logged.
        let _ = self.write(Path::new(FIRST_CONFLICT), |it| {
            it.write_all_at(&position.to_le_bytes(), 0)
        });
    }

    pub(crate) fn first_conflict(&self) -> Option<u64> {
        let bytes = self
            .store
            .read(&self.store.locate(&self.name).join(FIRST_CONFLICT))
            .ok()?;
        bytes.try_into().ok().map(u64::from_le_bytes)
    }

    /// Adds a line to the report.
    pub(crate) fn add(&self, line: &str) {
        let written = self.write(Path::new("report.txt"), |file| {
            file.write_all_at(format!("{line}\n").as_bytes(), file.len()?)
        });
        if let Err(error) = written {
            tracing::warn!(%error, path = ?self.path(), "cannot write the report");
        }
    }

    /// Keeps a file's content, and returns where.
    pub(crate) fn keep(&self, place: &Location, content: &Content) -> io::Result<PathBuf> {
        self.write(&relative(place, content.inode), |file| {
            file.set_len(0)?;
            file.write_all_at(&content.bytes, 0)?;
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
        self.store
            .writable()
            .ok()?
            .create_dir_all(top.join(&target).parent()?)
            .ok()?;
        fs::hard_link(source, top.join(&target)).ok()?;
        Some(self.path().join(target))
    }

    /// Keeps copies of the segments of a damaged journal.
    pub(crate) fn keep_segments(&self, journal: &Journal) -> io::Result<()> {
        for segment in journal.segments()? {
            let name = segment.file_name().unwrap_or_default();
            self.write(name.as_ref(), |file| {
                file.set_len(0)?;
                file.write_all_at(&self.store.read(&segment)?, 0)
            })?;
        }
        Ok(())
    }

    fn write(
        &self,
        relative: &Path,
        fill: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let (disk, path) = (
            self.store.writable()?,
            self.store.locate(&self.name).join(relative),
        );
        disk.create_dir_all(parent_of(&path))?;
        let file = disk.open(&path, OpenMode::CreateOrOpen, Caching::Buffered)?;
        fill(&*file)?;
        file.sync_data()?;
        // Each directory up to the store.
        for directory in path
            .ancestors()
            .skip(1)
            .take(relative.components().count() + 1)
        {
            disk.sync_dir(directory)?;
        }
        Ok(self.path().join(relative))
    }
}

fn relative(place: &Location, inode: u64) -> PathBuf {
    // A rewrite knows only the number of its file.
    let name = match place.path.is_empty() {
        true => b"new-content".to_vec(),
        false => recovery_place(place, inode).path,
    };
    Path::new(&place.inode.to_string()).join(OsStr::from_bytes(&name))
}
