//! Replaces the symbolic links in a path by their targets.

use std::future::ready;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::{join, normalise, parent};

/// Most symbolic links that are followed in one path, as in Linux.
const LINKS_MAX: u32 = 40;

impl FileSystem {
    /// The path of the same file without symbolic links, like `realpath -e`. Cancel-safe.
    pub async fn real_path(&self, path: &[u8]) -> Result<Vec<u8>> {
        self.follow_links(path, |_| false, ready).await
    }

    /// The same for a path that need not exist, like `realpath -m`. Cancel-safe.
    pub async fn real_prefix(&self, path: &[u8]) -> Result<Vec<u8>> {
        let is_missing = |code| code == ErrorCode::NotFound;
        self.follow_links(path, is_missing, ready).await
    }

    /// Follows the links in a path. A name whose lookup fails with a tolerated code stays as it
    /// is. `translate` may change a target that is absolute.
    #[doc(hidden)]
    pub async fn follow_links<F: Future<Output = Vec<u8>>>(
        &self,
        path: &[u8],
        is_tolerated: fn(ErrorCode) -> bool,
        translate: impl Fn(Vec<u8>) -> F,
    ) -> Result<Vec<u8>> {
        let subject = Subject::Path(path.to_vec());
        let names = |path: &[u8]| Vec::from_iter(path.rsplit(|&it| it == b'/').map(<[u8]>::to_vec));
        let normal = normalise(path).map_err(|failure| Error::refused(&subject, failure))?;
        let (mut real, mut rest) = (b"/".to_vec(), names(&normal));
        let mut links = 0;
        while let Some(name) = rest.pop() {
            let next = match name.as_slice() {
                b"" | b"." => continue,
                b".." => parent(&real),
                _ => join(&real, &name),
            };
            let found = match self.stat_link(&next).await {
                Ok(found) if found.kind() != InodeKind::Symlink => Ok(None),
                Ok(_) if links == LINKS_MAX => {
                    Err(Error::refused(&subject, ErrorCode::TooManyLinks))
                }
                found => found.map(|it| Some(it.symlink_target)),
            };
            match found {
                Ok(Some(mut target)) => {
                    links += 1;
                    if target.starts_with(b"/") {
                        real = b"/".to_vec();
                        target = translate(target).await;
                    }
                    rest.extend(names(&target));
                }
                Err(error) if !is_tolerated(error.code()) => return Err(error),
                Ok(None) | Err(_) => real = next,
            }
        }
        Ok(real)
    }
}
