//! A directory of this machine, as a target. Everything is staged under a hidden name, and renamed.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown, symlink};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use cairn_client::{AttributeChange, Attributes, InodeKind};
use cairn_daemon::blocking;
use futures::TryStreamExt;
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, XattrFlags, mknodat, removexattr, setxattr, utimensat,
};
use rustix::io::Errno;

use super::{KINDS, LocalDirectory, describe, open, path_of};
use crate::session::without_number;
use crate::sync::copy::{new_staging_name, or_discard};
use crate::sync::tree::{Entry, LinkOrigin, Pieces, Staging, Target};
use crate::sync::walk::existing;
use crate::transfer::FILLING;
use crate::transfer::local_write::{append_hole, timestamps};
use crate::transfer::pieces::Piece;

impl LocalDirectory {
    /// Blocks.
    fn change(&self, entry: &Entry, change: &AttributeChange) -> Result<Entry> {
        let file = self.open_entry(entry, OFlags::PATH)?;
        let path = path_of(&file);
        if change.uid.or(change.gid).is_some() {
            chown(&path, change.uid, change.gid)?;
        }
        if let Some(mode) = change.mode {
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        if let Some((atime_ns, mtime_ns)) = change.atime_ns.zip(change.mtime_ns) {
            utimensat(
                CWD,
                &path,
                &timestamps(atime_ns, mtime_ns),
                AtFlags::empty(),
            )
            .map_err(io::Error::from)?;
        }
        Ok(describe(&entry.name, &file)?)
    }

    /// Blocks.
    fn open_staged(&self, staging: &Staging) -> Result<(File, Entry)> {
        let flags = match staging.offset {
            0 => OFlags::CREATE | OFlags::EXCL,
            _ => OFlags::NOFOLLOW | OFlags::NONBLOCK,
        };
        let mut file = open(&self.path(&staging.name), OFlags::WRONLY | flags)?;
        if staging.is_resumable && matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            bail!("another `dfs sync` is copying this file");
        }
        file.seek(SeekFrom::Start(staging.offset))?;
        let staged = describe(&staging.name, &file)?;
        Ok((file, staged))
    }
}

async fn write(mut file: File, mut pieces: Pieces) -> Result<()> {
    while let Some(piece) = pieces.try_next().await? {
        let written = blocking(move || {
            match piece {
                Piece::Bytes(bytes) => file.write_all(&bytes)?,
                Piece::Hole(length) => append_hole(&mut file, length)?,
            }
            io::Result::Ok(file)
        });
        file = written.await?;
    }
    Ok(blocking(move || file.sync_all()).await?)
}

fn unless_gone(result: io::Result<()>) -> Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => Ok(result?),
    }
}

#[async_trait]
impl Target for LocalDirectory {
    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>> {
        Ok(self.child(directory).await?)
    }

    async fn make_directory(&self, name: &[u8]) -> Result<Entry> {
        let name = name.to_vec();
        self.with(move |it| {
            DirBuilder::new().mode(FILLING).create(it.path(&name))?;
            existing(it.examine(&name)?)
        })
        .await
    }

    async fn stage_file(&self, staging: &Staging, pieces: Pieces) -> Result<Entry> {
        let own = staging.clone();
        let (file, staged) = self.with(move |it| it.open_staged(&own)).await?;
        let written = write(file, pieces).await;
        match staging.is_resumable {
            true => written?,
            false => or_discard(self, &staged, written).await?,
        }
        Ok(staged)
    }

    async fn stage_node(&self, name: &[u8], like: &Attributes) -> Result<Entry> {
        let (name, like) = (name.to_vec(), like.clone());
        self.with(move |it| {
            let known = KINDS.iter().find(|(_, kind)| *kind == like.kind());
            match known.context("this kind of file is not supported")? {
                (_, InodeKind::Symlink) => {
                    symlink(OsStr::from_bytes(&like.symlink_target), it.path(&name))?
                }
                (file_type, _) => mknodat(
                    CWD,
                    it.path(&name),
                    *file_type,
                    Mode::from_raw_mode(0o600),
                    like.rdev,
                )
                .map_err(io::Error::from)?,
            }
            existing(it.examine(&name)?)
        })
        .await
    }

    async fn publish(&self, staged: &Entry, change: AttributeChange, name: &[u8]) -> Result<Entry> {
        let (staged, name) = (staged.clone(), name.to_vec());
        self.with(move |it| {
            let changed = it.change(&staged, &change)?;
            fs::rename(it.path(&staged.name), it.path(&name))?;
            Ok(Entry { name, ..changed })
        })
        .await
    }

    async fn discard(&self, staged: &Entry) -> Result<()> {
        self.remove(staged).await
    }

    async fn link(&self, origin: &LinkOrigin, name: &[u8]) -> Result<()> {
        let (origin, name) = (origin.clone(), name.to_vec());
        self.with(move |it| {
            let hidden = it.path(&new_staging_name(&name));
            fs::hard_link(
                path_of(&it.top).join(OsStr::from_bytes(&origin.path)),
                &hidden,
            )?;
            let renamed = (|| {
                let linked = fs::symlink_metadata(&hidden)?;
                let is_same = (linked.dev(), linked.ino()) == (origin.id.device, origin.id.inode);
                ensure!(
                    is_same,
                    "another program has replaced its other name meanwhile"
                );
                Ok(fs::rename(&hidden, it.path(&name))?)
            })();
            // A rename between two names of one file leaves both.
            renamed.and(unless_gone(fs::remove_file(&hidden)))
        })
        .await
    }

    async fn set_attributes(&self, entry: &Entry, change: AttributeChange) -> Result<Entry> {
        let entry = entry.clone();
        self.with(move |it| it.change(&entry, &change)).await
    }

    async fn set_xattr(
        &self,
        entry: &Entry,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<String>> {
        let (entry, name, value) = (entry.clone(), name.to_vec(), value.map(<[u8]>::to_vec));
        self.with(move |it| {
            let file = it.open_entry(&entry, OFlags::PATH)?;
            let result = match value {
                Some(value) => setxattr(path_of(&file), &*name, &value, XattrFlags::empty()),
                None => removexattr(path_of(&file), &*name),
            };
            let refusal = result.err().filter(|error| *error != Errno::NODATA);
            Ok(refusal.map(|error| without_number(&error.to_string())))
        })
        .await
    }

    async fn remove(&self, entry: &Entry) -> Result<()> {
        let (name, is_directory) = (entry.name.clone(), entry.is_directory());
        self.with(move |it| match is_directory {
            true => unless_gone(fs::remove_dir(it.path(&name))),
            false => unless_gone(fs::remove_file(it.path(&name))),
        })
        .await
    }

    async fn sync(&self) -> Result<()> {
        self.with(|it| {
            match open(&path_of(&it.directory), OFlags::RDONLY).and_then(|it| it.sync_all()) {
                // The directory is not readable, or its file system cannot sync one.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput
                    ) =>
                {
                    Ok(())
                }
                synced => Ok(synced?),
            }
        })
        .await
    }
}
