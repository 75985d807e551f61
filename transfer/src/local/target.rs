//! A directory of this machine, as a target. Everything is staged under a hidden name, and renamed.

use std::fs::{self, File, Permissions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{PermissionsExt, chown};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{AttributeChange, Attributes, InodeKind, file_time};
use cairn_daemon::blocking;
use futures::TryStreamExt;
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, RenameFlags, Timespec, Timestamps, XattrFlags, linkat, mkdirat,
    mknodat, removexattr, renameat, renameat_with, setxattr, symlinkat, unlinkat, utimensat,
};
use rustix::io::Errno;
use tokio::sync::mpsc;

use super::{KINDS, LocalDirectory, describe, if_exists, open, path_of};
use crate::paths::partial_name;
use crate::pieces::{PIECES_BETWEEN, Piece};
use crate::staging::new_staging_name;
use crate::text::without_number;
use crate::tree::{CHANGED, Entry, ITSELF, LinkOrigin, Pieces, Staging, Target, existing, refusal};

/// Makes a lookup and a rename one step for this process, where the file system cannot.
static RENAMING: Mutex<()> = Mutex::new(());

/// A hidden name, which is removed when this is dropped.
struct HiddenName(Arc<File>, Vec<u8>);

impl Drop for HiddenName {
    fn drop(&mut self) {
        if !self.1.is_empty() {
            let _ = unlinkat(&self.0, &*self.1, AtFlags::empty());
        }
    }
}

impl LocalDirectory {
    /// Blocks.
    fn change(&self, entry: &Entry, change: &AttributeChange) -> Result<Entry> {
        if *change == AttributeChange::default() {
            return Ok(entry.clone());
        }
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
    fn rename(&self, from: &[u8], to: &[u8], replaces: bool) -> io::Result<()> {
        let directory = &self.directory;
        if replaces {
            return Ok(renameat(directory, from, directory, to)?);
        }
        match renameat_with(directory, from, directory, to, RenameFlags::NOREPLACE) {
            Err(Errno::INVAL | Errno::NOSYS) => {
                let _alone = RENAMING.lock();
                match self.examine(to)? {
                    Some(_) => Err(Errno::EXIST.into()),
                    None => self.rename(from, to, true),
                }
            }
            renamed => Ok(renamed?),
        }
    }

    /// Blocks.
    fn unlink(&self, entry: &Entry) -> Result<()> {
        let flags = if entry.is_directory() {
            AtFlags::REMOVEDIR
        } else {
            AtFlags::empty()
        };
        if_exists(unlinkat(&self.directory, &*entry.name, flags).map_err(io::Error::from))?;
        Ok(())
    }

    /// Blocks.
    fn open_staged(&self, staging: &Staging) -> Result<(File, Entry)> {
        let flags = match staging.offset {
            0 => OFlags::CREATE | OFlags::EXCL,
            _ => OFlags::NOFOLLOW | OFlags::NONBLOCK,
        };
        let mut file = open(
            &self.directory,
            &staging.name,
            OFlags::WRONLY | flags,
            staging.mode,
        )?;
        if staging.is_resumable && matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            bail!("another `dfs sync` is copying this file");
        }
        file.seek(SeekFrom::Start(staging.offset))?;
        let mut staged = describe(&staging.name, &file)?;
        if !staging.is_resumable {
            staged.guard = Some(Arc::new(HiddenName(
                self.directory.clone(),
                staging.name.clone(),
            )));
        }
        Ok((file, staged))
    }
}

/// One thread writes while the next pieces are read.
async fn write(mut file: File, mut pieces: Pieces, is_durable: bool) -> Result<()> {
    let (sender, mut receiver) = mpsc::channel(PIECES_BETWEEN);
    let written = blocking(move || {
        while let Some(piece) = receiver.blocking_recv() {
            match piece {
                Piece::Bytes(bytes) => file.write_all(&bytes)?,
                Piece::Hole(length) => append_hole(&mut file, length)?,
            }
        }
        flush(&file, is_durable)
    });
    let read = async move {
        while let Some(piece) = pieces.try_next().await?
            && sender.send(piece).await.is_ok()
        {}
        anyhow::Ok(())
    };
    let (written, read) = tokio::join!(written, read);
    read.and(written.map_err(Into::into))
}

/// Extends a file whose position is at its end. Blocks.
fn append_hole(file: &mut File, length: u64) -> io::Result<()> {
    let end = file.stream_position()?.saturating_add(length);
    // The size first: a file system that has no such large files says so.
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end)).map(|_| ())
}

fn timestamps(atime_ns: u64, mtime_ns: u64) -> Timestamps {
    let time = |ns: u64| Timespec {
        tv_sec: file_time::seconds(ns),
        tv_nsec: file_time::decode(ns).rem_euclid(1_000_000_000) as _,
    };
    Timestamps {
        last_access: time(atime_ns),
        last_modification: time(mtime_ns),
    }
}

/// Blocks.
fn flush(file: &File, is_durable: bool) -> io::Result<()> {
    if is_durable { file.sync_all() } else { Ok(()) }
}

#[async_trait]
impl Target for LocalDirectory {
    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>> {
        Ok(self.child(directory).await?)
    }

    async fn make_directory(&self, name: &[u8], mode: u32) -> Result<Entry> {
        let name = name.to_vec();
        self.with(move |it| {
            mkdirat(&it.directory, &*name, Mode::from_raw_mode(mode)).map_err(io::Error::from)?;
            existing(it.examine(&name)?)
        })
        .await
    }

    async fn create_small(
        &self,
        name: &[u8],
        content: &Bytes,
        staging: &Staging,
        change: &AttributeChange,
    ) -> Result<Option<Entry>> {
        let (name, content, staging, change) = (
            name.to_vec(),
            content.clone(),
            staging.clone(),
            change.clone(),
        );
        self.with(move |it| {
            let mut file = open(
                &it.directory,
                &staging.name,
                OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
                staging.mode,
            )?;
            let mut hidden = HiddenName(it.directory.clone(), staging.name);
            let staged = existing(it.examine(&hidden.1)?)?;
            // An inherited ACL must go before the mode opens the file to its entries.
            if change.mode.is_some() && staged.may_have_xattrs {
                return Ok(None);
            }
            file.write_all(&content)?;
            flush(&file, staging.is_durable)?;
            drop(file);
            let changed = match it.change(&staged, &change) {
                Err(error) if refusal(&error).is_some() => return Ok(None),
                changed => changed?,
            };
            it.rename(&hidden.1, &name, staging.replaces)?;
            hidden.1.clear();
            Ok(Some(Entry {
                name,
                may_have_xattrs: false,
                ..changed
            }))
        })
        .await
    }

    /// A rename between two spellings of one name does nothing on some file systems.
    async fn respell(&self, old: &[u8], new: &[u8]) -> Result<()> {
        let (old, between, new) = (old.to_vec(), partial_name(new), new.to_vec());
        self.with(move |it| {
            it.rename(&old, &between, false)?;
            Ok(it
                .rename(&between, &new, false)
                .inspect_err(|_| drop(it.rename(&between, &old, false)))?)
        })
        .await
    }

    async fn sync_file(&self, file: &Entry) -> Result<()> {
        let file = file.clone();
        self.with(move |it| Ok(it.open_entry(&file, OFlags::RDONLY)?.sync_all()?))
            .await
    }

    async fn stage_file(&self, staging: &Staging, pieces: Pieces) -> Result<Entry> {
        let own = staging.clone();
        let (file, staged) = self.with(move |it| it.open_staged(&own)).await?;
        write(file, pieces, staging.is_durable).await?;
        Ok(staged)
    }

    async fn stage_node(&self, name: &[u8], like: &Attributes) -> Result<Entry> {
        let (name, like) = (name.to_vec(), like.clone());
        self.with(move |it| {
            let known = KINDS.iter().find(|(_, kind)| *kind == like.kind());
            match known.context("this kind of file is not supported")? {
                (_, InodeKind::Symlink) => symlinkat(&*like.symlink_target, &it.directory, &*name),
                (file_type, _) => mknodat(
                    &it.directory,
                    &*name,
                    *file_type,
                    Mode::from_raw_mode(0o600),
                    like.rdev,
                ),
            }
            .map_err(io::Error::from)?;
            existing(it.examine(&name)?)
        })
        .await
    }

    async fn publish(
        &self,
        staged: &Entry,
        change: AttributeChange,
        name: &[u8],
        replaces: bool,
    ) -> Result<Entry> {
        let (staged, name) = (staged.clone(), name.to_vec());
        self.with(move |it| {
            let changed = it.change(&staged, &change)?;
            it.rename(&staged.name, &name, replaces)?;
            Ok(Entry { name, ..changed })
        })
        .await
    }

    async fn discard(&self, staged: &Entry) -> Result<()> {
        let staged = staged.clone();
        self.with(move |it| it.unlink(&staged)).await
    }

    async fn link(&self, origin: &LinkOrigin, name: &[u8], replaces: bool) -> Result<()> {
        let (origin, name) = (origin.clone(), name.to_vec());
        self.with(move |it| {
            // A rename between two names of one file leaves both.
            let hidden = HiddenName(it.directory.clone(), new_staging_name(&name));
            linkat(
                &it.top,
                &*origin.path,
                &it.directory,
                &*hidden.1,
                AtFlags::empty(),
            )
            .map_err(io::Error::from)?;
            ensure!(
                existing(it.examine(&hidden.1)?)?.id() == origin.id,
                "another program has replaced its other name meanwhile"
            );
            Ok(it.rename(&hidden.1, &name, replaces)?)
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
            Ok(match result {
                Ok(()) | Err(Errno::NODATA) => None,
                // ext4 limits a file's attributes to one block, and reports that as a full disk.
                Err(Errno::NOSPC | Errno::TOOBIG | Errno::RANGE) => {
                    Some("too large for this file system, or no space left".to_owned())
                }
                Err(error) => Some(without_number(&error.to_string())),
            })
        })
        .await
    }

    async fn remove(&self, entry: &Entry) -> Result<()> {
        let entry = entry.clone();
        self.with(move |it| match it.examine(&entry.name)? {
            Some(now) if now.stamp() == entry.stamp() => it.unlink(&entry),
            Some(_) => bail!(CHANGED),
            None => Ok(()),
        })
        .await
    }

    async fn sync(&self) -> Result<()> {
        self.with(|it| {
            match open(&it.directory, ITSELF, OFlags::RDONLY, 0).and_then(|it| it.sync_all()) {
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
