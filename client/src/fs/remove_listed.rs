//! Removes what a listing has shown, unless it has changed since.

use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::{OperationKind, Precondition, RemoveTree, Rmdir, Unlink};
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use crate::error::{Error, Result};
use crate::path::Place;

impl FileSystem {
    /// Fails with `PreconditionFailed` if the name no longer leads to `listed`, or the file has changed.
    pub(crate) async fn remove_listed(
        &self,
        place: &Place,
        listed: &Attributes,
        is_tree: bool,
    ) -> Result<()> {
        let (location, subject) = place.resolve()?;
        let is_directory = listed.kind() == InodeKind::Directory;
        let mut unchanged = Precondition {
            location: location.clone(),
            inode: Some(listed.inode),
            version: (!is_directory).then_some(listed.version),
            ..Precondition::default()
        };
        let removal = match is_directory {
            true if is_tree => OperationKind::RemoveTree(RemoveTree { location }),
            true => OperationKind::Rmdir(Rmdir { location }),
            false => OperationKind::Unlink(Unlink { location }),
        };
        loop {
            match self
                .transaction(vec![unchanged.clone()], vec![removal.clone()])
                .await
            {
                Err(error) if error.code() == ErrorCode::PreconditionFailed => {}
                result => return result.map(drop).map_err(|error| error.about(subject)),
            }
            // The removal of another name of the file changes its version too.
            let now = self.stat_link(place).await?;
            let content = |it: &Attributes| (it.inode, it.size, it.mtime_ns);
            if content(&now) != content(listed)
                || unchanged.version.replace(now.version) == Some(now.version)
            {
                let failure = Failure::new(
                    ErrorCode::PreconditionFailed,
                    "it has changed since it was listed, and was not removed",
                );
                return Err(Error::Refused { subject, failure });
            }
        }
    }
}
