//! Walks a directory tree depth first, without following symbolic links.
//!
//! ```no_run
//! # async fn example(fs: cairn_client::FileSystem) -> Result<(), cairn_client::Error> {
//! use cairn_client::walk::{Step, Walk};
//!
//! let mut walk = Walk::from(&fs, b"/logs", fs.stat("/logs").await?);
//! while let Some(step) = walk.next().await? {
//!     if let Step::Enter(found) = step {
//!         println!("{} {}", found.attributes.size, found.path.escape_ascii());
//!     }
//! }
//! # Ok(())
//! # }
//! ```

mod ahead;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::ListingEntry;
use cairn_protocol::{ErrorCode, Failure};

use crate::error::{Error, Subject};
use crate::fs::FileSystem;
use crate::fs::query::Directory;
use crate::path::join;
#[doc(hidden)]
pub use ahead::ListAhead;

/// What a walk comes by.
#[derive(Clone, Debug)]
pub enum Step {
    /// Something, before what is below it.
    Enter(Found),
    /// A directory, after all that is below it.
    Leave(Found),
}

/// Something on the way.
#[derive(Clone, Debug)]
pub struct Found {
    /// The path of the start, followed by the names below it.
    pub path: Vec<u8>,
    /// As of the listing of its directory.
    pub attributes: Attributes,
    /// 0 where the walk began.
    pub depth: usize,
}

/// Everything at and below a path, directories before what they hold, in order of names. Memory is bounded by the depth.
///
/// Symbolic links are not followed, nor those that take a directory's place while we walk: directories are listed as the inodes
/// that they were found as. Else whoever may write in a tree could lead `chown -R` out of it.
#[derive(Debug)]
pub struct Walk {
    fs: FileSystem,
    start: Option<Found>,
    /// Directories on the way, without a cursor if they could not be read.
    stack: Vec<(Found, Option<Directory>)>,
    depth_max: usize,
    ahead: ListAhead,
    /// Directories above this depth are listed ahead.
    ahead_depth: usize,
}

impl Walk {
    /// Starts at something whose attributes are known.
    pub fn from(fs: &FileSystem, path: &[u8], attributes: Attributes) -> Self {
        let start = Found {
            path: path.to_vec(),
            attributes,
            depth: 0,
        };
        Self {
            fs: fs.clone(),
            start: Some(start),
            stack: Vec::new(),
            depth_max: usize::MAX,
            ahead: ListAhead::new(fs),
            ahead_depth: 0,
        }
    }

    /// Goes no deeper than this; 0 is the start alone.
    pub fn depth_max(mut self, depth_max: usize) -> Self {
        self.depth_max = depth_max;
        self
    }

    /// Lists many of the directories above this depth in one round trip, before the walk comes to
    /// them. Use it only where the walk is not pruned, because a listing recalls a mount's delegation.
    /// The listings that wait take memory for about 100,000 entries at most.
    pub fn list_ahead(mut self, depth: usize) -> Self {
        self.ahead_depth = depth;
        self
    }

    /// Goes not into a directory that was just come by; then it is not left, either.
    pub fn prune(&mut self, found: &Found) {
        let on_top = self.stack.last();
        if on_top.is_some_and(|(top, _)| top.path == found.path && top.depth == found.depth) {
            self.stack.pop();
        }
    }

    /// The directory that holds what was just come by or left: not for a directory that is still to be walked through.
    pub fn holder(&self) -> Option<InodeId> {
        let on_top = self.stack.last();
        on_top.map(|(found, _)| InodeId(found.attributes.inode))
    }

    /// The next step; `None` at the end. An error is about one directory, which the
    /// walk leaves with the next call.
    pub async fn next(&mut self) -> Result<Option<Step>, Error> {
        if let Some(start) = self.start.take() {
            return self.enter(start).map(Some);
        }
        let Some((found, cursor)) = self.stack.last_mut() else {
            return Ok(None);
        };
        let levels = (self.ahead_depth.min(self.depth_max)).saturating_sub(found.depth + 1);
        let entry = match cursor {
            None => None,
            Some(directory) => match self.ahead.next(directory, &found.path, levels).await {
                Ok(entry) => entry,
                // Removed since it was listed: as if it had been empty.
                Err(error) if error.code() == ErrorCode::NotFound => None,
                Err(error) => {
                    *cursor = None;
                    return Err(about_path(&found.path, error));
                }
            },
        };
        let Some(entry) = entry else {
            return Ok(self.stack.pop().map(|(found, _)| Step::Leave(found)));
        };
        let (path, depth) = (join(&found.path, &entry.name), found.depth + 1);
        let attributes = match searched(entry, &found.path) {
            Ok((_, attributes)) => attributes,
            Err(error) => {
                *cursor = None;
                return Err(error);
            }
        };
        self.enter(Found {
            path,
            attributes,
            depth,
        })
        .map(Some)
    }

    fn enter(&mut self, found: Found) -> Result<Step, Error> {
        if found.attributes.kind == InodeKind::Directory as i32 && found.depth < self.depth_max {
            let inode = InodeId(found.attributes.inode);
            let directory = self.fs.list(inode, true)?;
            self.stack.push((found.clone(), Some(directory)));
        }
        Ok(Step::Enter(found))
    }
}

/// An entry's name and attributes. They miss where a directory may be read but not searched: then its names are all that may be
/// known of what it holds, and to take it for empty would be a lie.
pub fn searched(entry: ListingEntry, directory: &[u8]) -> Result<(Vec<u8>, Attributes), Error> {
    match entry.attributes {
        Some(attributes) => Ok((entry.name, attributes)),
        None => Err(Error::Refused {
            subject: Subject::Path(directory.to_vec()),
            failure: Failure::from(ErrorCode::PermissionDenied),
        }),
    }
}

/// The same error about a path, where the cluster was asked about an inode.
#[doc(hidden)]
pub fn about_path(path: &[u8], error: Error) -> Error {
    let subject = Subject::Path(path.to_vec());
    // An answer's message only names the inode, which means nothing to people.
    match error {
        Error::Refused { failure, .. } => Error::Refused {
            subject,
            failure: Failure::from(failure.code),
        },
        Error::Unreachable {
            patience, failure, ..
        } => Error::Unreachable {
            subject,
            patience,
            failure,
        },
        other @ (Error::OutcomeUnknown { .. } | Error::DataLost { .. }) => other,
    }
}
