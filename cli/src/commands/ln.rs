//! `dfs ln`: further names and symbolic links.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use anyhow::bail;
use cairn_client::Error;
use cairn_client::glob;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::{IfExists, RenameMode};
use clap::Args;

use crate::operands::{about_new, file_path, is_tree};
use crate::output::{escape, is_directory};
use crate::paths::{base_name, join, temporary_beside};
use crate::session::{Session, about_any};

/// Create a hard link, or a symbolic link with -s.
#[derive(Debug, Args)]
pub(crate) struct Ln {
    /// Create a symbolic link that contains TARGET exactly as given, or the path in a URI of its cluster.
    #[arg(short = 's', long)]
    symbolic: bool,
    /// Atomically replace an existing file or link of that name.
    #[arg(short = 'f', long)]
    force: bool,
    /// Treat NAME as the link to create, even if it is a symbolic link to a directory.
    #[arg(short = 'n', short_alias = 'T', long)]
    no_dereference: bool,
    /// Path that the link refers to.
    target: OsString,
    /// Name of the new link, or a directory to create it in.
    pub(crate) name: OsString,
}

impl Ln {
    pub(crate) async fn run(mut self, session: &mut Session) -> anyhow::Result<()> {
        if self.target.is_empty() {
            bail!("'': {}", ErrorCode::NotFound.text());
        }
        if self.symbolic && crate::uri::has_own_scheme(self.target.as_bytes()) {
            self.target = OsString::from_vec(session.path(&self.target)?);
        }
        let mut name = file_path(session, &self.name)
            .await
            .map_err(anyhow::Error::msg)?;
        let into = !self.no_dereference
            && session
                .fs
                .stat(&name)
                .await
                .is_ok_and(|found| is_directory(&found));
        if into {
            let base = self
                .target
                .as_bytes()
                .rsplit(|&byte| byte == b'/')
                .find(|part| !part.is_empty());
            name = join(&name, base.unwrap_or_default());
        }
        let made = if self.symbolic {
            match self.symlink(session, &name).await {
                Ok(()) => Ok(()),
                Err(error) => Err(about_new(session, &name, &error).await),
            }
        } else {
            let target = file_path(session, &self.target).await;
            let target = target.map_err(anyhow::Error::msg)?;
            let target = glob::existing_name(&session.fs, &target).await?;
            let if_exists = if self.force {
                IfExists::Replace
            } else {
                IfExists::Fail
            };
            let made = session.fs.link_with(&target, &name, if_exists).await;
            match made {
                Ok(_) => Ok(()),
                Err(error)
                    if error.code() == ErrorCode::NotPermitted
                        && is_tree(session, &target).await =>
                {
                    Err(format!(
                        "{}: Is a directory (cannot hard-link a directory; use ln -s)",
                        escape(&target)
                    ))
                }
                Err(error)
                    if error.code() == ErrorCode::NotFound
                        && session.fs.stat(&target).await.is_ok() =>
                {
                    Err(about_new(session, &name, &error).await)
                }
                Err(error) => Err(about_any(&[&target, &name], &error)),
            }
        };
        session.check(made);
        Ok(())
    }

    async fn symlink(&self, session: &Session, name: &[u8]) -> Result<(), Error> {
        let target = self.target.as_bytes();
        if !self.force || base_name(name).is_empty() {
            return session.fs.symlink(target, name).await.map(|_| ());
        }
        // Beside and over it: at every moment the name means the old thing or the new.
        let temporary = temporary_beside(name);
        session.fs.symlink(target, &temporary).await?;
        let renamed = session
            .fs
            .rename(&temporary, name, RenameMode::Replace)
            .await;
        if renamed.is_err() {
            let _ = session.fs.skipping_trash().unlink(&temporary).await;
        }
        renamed.map(|_| ())
    }
}
