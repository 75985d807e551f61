//! Totals of a directory tree, as in the content summary of HDFS.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::quota::{Quota, Totals};
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

/// Most directories that are found and not yet listed: 8 bytes each.
const PENDING_MAX: usize = 4 << 20;

/// Totals of a tree. Symbolic links and special files are not counted. A file counts once for each
/// hard link; its bytes count only in one of its directories, which may be
/// outside the tree. Files that share data each count in full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ContentSummary {
    /// Directories, including the top one.
    pub directories: u64,
    /// Regular files.
    pub files: u64,
    /// Sum of the sizes of the files, including holes.
    pub length: u64,
    /// Bytes that the files occupy across all replicas, excluding holes.
    pub space: u64,
}

impl ContentSummary {
    /// Counts one inode, without anything below it.
    pub fn count(&mut self, attributes: &Attributes) {
        if attributes.kind == InodeKind::Directory as i32 {
            self.directories += 1;
        } else if attributes.kind == InodeKind::File as i32 {
            let replicas = attributes.replication.into();
            let space = attributes.allocated.saturating_mul(replicas);
            self.files += 1;
            self.length = self.length.saturating_add(attributes.size);
            self.space = self.space.saturating_add(space);
        }
    }
}

impl From<Totals> for ContentSummary {
    fn from(below: Totals) -> Self {
        Self {
            directories: below.directories.max(0).cast_unsigned() + 1,
            files: below.files.max(0).cast_unsigned(),
            length: below.length.cast_unsigned(),
            space: below.used_space(),
        }
    }
}

impl FileSystem {
    /// The totals of a file or tree. A symbolic link at the end of `place` is followed; links below
    /// it are not. This reads one record. In a snapshot, and until an upgraded cluster has counted its files, it
    /// walks the tree, and concurrent changes may or may not be counted. Cancel-safe.
    ///
    /// # Errors
    /// `PermissionDenied` if the caller may not read and search the directory or, in a walk, every
    /// directory below it; errors below `/a` name `/a/...`. `TooLarge` if over four million
    /// directories wait to be listed.
    pub async fn content_summary(&self, place: impl Into<Place>) -> Result<ContentSummary> {
        Ok(self.summary_and_quota(place).await?.0)
    }

    /// [`FileSystem::content_summary`], with the directory's own limits.
    pub async fn summary_and_quota(
        &self,
        place: impl Into<Place>,
    ) -> Result<(ContentSummary, Quota)> {
        let place = place.into();
        let top = self.stat(&place).await?;
        if top.kind == InodeKind::Directory as i32
            && let Some(usage) = self.usage(&place, false).await?
        {
            return Ok((usage.totals.into(), usage.quota));
        }
        let mut summary = ContentSummary::default();
        summary.count(&top);
        // Inode numbers only, so that memory stays small however deep the tree is.
        let mut pending = Vec::new();
        if top.kind == InodeKind::Directory as i32 {
            pending.push(InodeId(top.inode));
        }
        while let Some(directory) = pending.pop() {
            let counted = self.count_entries(directory, &mut summary, &mut pending);
            counted.await.map_err(|error| error.about(below(&place)))?;
            if pending.len() > PENDING_MAX {
                let failure = Failure::new(ErrorCode::TooLarge, "too many directories to count");
                return Err(Error::refused(&place.subject(), failure));
            }
        }
        Ok((summary, Quota::default()))
    }

    /// Counts the entries of one directory, and adds its subdirectories to `pending`.
    async fn count_entries(
        &self,
        directory: InodeId,
        summary: &mut ContentSummary,
        pending: &mut Vec<InodeId>,
    ) -> Result<()> {
        let mut entries = self.list(directory, true)?;
        loop {
            let entry = match entries.next().await {
                Ok(Some(entry)) => entry,
                Ok(None) => return Ok(()),
                // The directory was removed after it was found.
                Err(error) if error.code() == ErrorCode::NotFound => return Ok(()),
                Err(error) => return Err(error),
            };
            // A listing has no attributes if the caller may read the directory but not search it.
            let Some(attributes) = &entry.attributes else {
                let subject = Subject::Inode(directory);
                return Err(Error::refused(&subject, ErrorCode::PermissionDenied));
            };
            summary.count(attributes);
            if attributes.kind == InodeKind::Directory as i32 {
                pending.push(InodeId(attributes.inode));
            }
        }
    }
}

/// The subject of an error somewhere in the tree at `place`.
fn below(place: &Place) -> Subject {
    match place.subject() {
        Subject::Path(path) => {
            Subject::Path([path.strip_suffix(b"/").unwrap_or(&path), b"/..."].concat())
        }
        other => other,
    }
}
