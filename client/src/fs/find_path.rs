//! From an inode to a path.

use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::PATH_BYTES_MAX;
use cairn_protocol::messages::find_name::{FindNameReply, FindNameRequest};
use cairn_protocol::{ErrorCode, Method};

use super::FileSystem;
use crate::error::{Error, Result};
use crate::path::Place;

impl FileSystem {
    /// A path of the inode. It reads the entries of each directory on the way, and a concurrent
    /// rename can make it wrong or missing: check it with `stat`. Cancel-safe.
    ///
    /// # Errors
    /// `NotFound` if the inode has no name; `PermissionDenied` if the user may not learn it.
    pub async fn find_path(&self, inode: InodeId) -> Result<Vec<u8>> {
        let mut path = Vec::new();
        let mut request = FindNameRequest {
            caller: self.caller(),
            inode: inode.0,
            start_after: Vec::new(),
        };
        while request.inode != InodeId::ROOT.0 {
            if path.len() > PATH_BYTES_MAX {
                return Err(Error::Refused {
                    subject: Place::from(inode).subject(),
                    failure: ErrorCode::NameTooLong.into(),
                });
            }
            let reply: FindNameReply = self.ask(Method::FindName, &request).await?;
            request.start_after = reply.name;
            if let Some(directory) = reply.directory {
                path = [
                    b"/".to_vec(),
                    std::mem::take(&mut request.start_after),
                    path,
                ]
                .concat();
                request.inode = directory;
            }
        }
        Ok(if path.is_empty() { b"/".to_vec() } else { path })
    }
}
