//! Uploads: local files become files of the cluster, wholly or not at all, and what was written is compared by checksum
//! with what was read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use cairn_client::walk::about_path;
use cairn_client::{AccessLists, AttributeChange, FileChecksum, FileSystem, WriteOptions, Writer};
use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::IfExists;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::attributes::{Keeping, found, give, lists_of};
use super::local_remove::Stored;
use super::local_walk::{self, Item, Links, What};
use super::losses::Losses;
use super::pieces::{LocalReader, Source, read_small};
use super::upload_attributes::{as_here, has_same_owner, preserve, times, unavoidable_losses};
use super::xattrs::is_portable;
use super::{FILLING, LARGE_AT_ONCE, SMALL_BYTES, checksum_of, lent_mode, mode_to_fill};
use crate::commands::through_links;
use crate::crew::{Crew, MANY};
use crate::output::{escape, is_directory, kind};
use crate::paths::parent;
use crate::progress::Progress;
use crate::session::{Session, about, local_error, no_directory};

/// Directories that are remembered.
const GIVING_MAX: usize = 4096;

/// How to upload.
#[derive(Clone, Debug)]
pub(crate) struct UploadOptions {
    /// Replace files that exist.
    pub(crate) overwrite: bool,
    /// Preserve mode, times, ACLs, extended attributes and, for the superuser, owner.
    pub(crate) preserve: bool,
    /// Replicas; 0 inherits.
    pub(crate) replication: u32,
    /// On all disks before it counts as done.
    pub(crate) sync: bool,
    /// What becomes of symbolic links.
    pub(crate) links: Links,
    /// No progress even on a terminal.
    pub(crate) quiet: bool,
    /// Tell what was stored, one record for each file.
    pub(crate) tell: bool,
}

/// What tasks share.
struct Upload {
    fs: FileSystem,
    options: UploadOptions,
    umask: u32,
    uid: u32,
    gid: u32,
    large: Semaphore,
    progress: Progress,
    losses: Losses,
    /// Directories that were asked about, and whether what is made there gets an access control list from them.
    giving: Mutex<BTreeMap<Vec<u8>, bool>>,
}

/// An item that is stored. A directory's attributes are set when nothing in it changes any more.
struct Done {
    directory: Option<Directory>,
    item: Item,
}

struct Directory {
    made: Attributes,
    /// Its mode in the end, if it was made with another one.
    mode: Option<u32>,
}

/// How a file is written.
struct Place<'a> {
    remote: Vec<u8>,
    options: WriteOptions,
    /// What it gets before it has its name, if it can be made without, and why.
    like: Option<(AccessLists, Keeping)>,
    /// The local file whose attributes are preserved, if any.
    original: Option<&'a Item>,
}

/// What a run has stored so far.
#[derive(Default)]
struct Results {
    unfinished: Vec<(Directory, Item)>,
    stored: Vec<Stored>,
}

type Uploaded = Result<Done, String>;

/// Uploads all sources, each to the remote path beside it, and tells what is stored if that is wanted. Failures are reported;
/// the rest goes on.
pub(crate) async fn upload(
    session: &mut Session,
    sources: Vec<(PathBuf, Vec<u8>)>,
    options: UploadOptions,
) -> Vec<Stored> {
    let progress = Progress::new(options.quiet);
    let upload = Arc::new(Upload::new(session, options, progress));
    let (sender, mut items) = local_walk::queue();
    let mut walker = JoinSet::new();
    let (links, with_xattrs) = (upload.options.links, upload.options.preserve);
    walker.spawn(blocking(move || {
        local_walk::walk(sources, links, with_xattrs, &sender)
    }));
    let mut crew = Crew::new(MANY);
    let mut results = Results::default();
    while let Some(item) = items.recv().await {
        match item {
            Ok(item) => {
                if matches!(item.what, What::File | What::Stream) {
                    upload.progress.expect(item.metadata.len());
                }
                if let Some(result) = crew.start(upload.clone().one(item)).await {
                    upload.note(session, result, &mut results);
                }
            }
            Err(text) => upload.progress.suspend(|| session.report(text)),
        }
    }
    while let Some(result) = crew.next().await {
        upload.note(session, result, &mut results);
    }
    finish(session, &upload, results.unfinished).await;
    upload.losses.finish(session);
    results.stored
}

/// Gives directories their modes, owners and times.
async fn finish(session: &mut Session, upload: &Arc<Upload>, unfinished: Vec<(Directory, Item)>) {
    let mut crew = Crew::new(MANY);
    for (directory, item) in unfinished {
        let upload = upload.clone();
        let finished = crew
            .start(async move { upload.finish(&directory, &item).await })
            .await;
        finished.and_then(|result| session.check(result));
    }
    while let Some(result) = crew.next().await {
        session.check(result);
    }
}

/// Uploads standard input, whose end is not known, as one file.
pub(crate) async fn upload_stdin(
    session: &Session,
    remote: &[u8],
    options: UploadOptions,
) -> Result<(), String> {
    let progress = Progress::of_input(options.quiet);
    let upload = Upload::new(session, options, progress);
    let remote = &match upload.options.overwrite {
        true => through_links(&upload.fs, remote).await?,
        false => remote.to_vec(),
    };
    let place = upload.place(remote, None).await?;
    let (input, name) = (
        Source::Stream(Box::new(io::stdin())),
        Path::new("standard input"),
    );
    upload.stream(input, name, &place).await
}

impl Upload {
    fn new(session: &Session, options: UploadOptions, progress: Progress) -> Self {
        Self {
            fs: session.fs.clone(),
            losses: Losses::new(progress.clone()),
            progress,
            options,
            umask: session.umask,
            uid: session.uid,
            gid: session.gid,
            large: Semaphore::new(LARGE_AT_ONCE),
            giving: Mutex::default(),
        }
    }

    fn note(&self, session: &mut Session, result: Uploaded, results: &mut Results) {
        match result {
            Ok(Done { directory, item }) => {
                if self.options.tell {
                    results.stored.push(Stored::of(&item));
                }
                let preserve = self.options.preserve;
                if let Some(directory) = directory.filter(|one| preserve || one.mode.is_some()) {
                    results.unfinished.push((directory, item));
                }
            }
            // What lies below a directory that failed says nothing of its own.
            Err(text) if text.is_empty() => session.fail(),
            Err(text) => self.progress.suspend(|| session.report(text)),
        }
    }

    async fn one(self: Arc<Self>, mut item: Item) -> Uploaded {
        let possible = match &item.above {
            Some(gate) => *gate.wait().await,
            None => true,
        };
        if let What::Directory(gate) = &item.what {
            let made = if possible {
                self.directory(&item).await
            } else {
                Err(String::new())
            };
            // Nobody else opens this gate.
            let _ = gate.set(made.is_ok());
            let directory = Some(made?);
            return Ok(Done { directory, item });
        }
        if !possible {
            return Err(String::new());
        }
        match &item.what {
            What::Symlink(target) => self.symlink(&item, target).await?,
            What::Directory(_) | What::File | What::Stream => {
                // What lies in a tree replaces links, and never goes where they lead.
                if self.options.overwrite && item.above.is_none() {
                    item.remote = through_links(&self.fs, &item.remote).await?;
                }
                self.file(&item).await?;
            }
        }
        Ok(Done {
            directory: None,
            item,
        })
    }

    async fn directory(&self, item: &Item) -> Result<Directory, String> {
        let mode = match self.options.preserve {
            // Until it has its owner and lists it is nobody else's.
            true => FILLING,
            false => mode_to_fill(item.metadata.mode(), self.umask),
        };
        match self.fs.mkdir(&item.remote, mode).await {
            Ok(made) => {
                let lent = lent_mode(item.metadata.mode());
                Ok(Directory {
                    mode: (lent != 0).then_some(made.mode & !lent),
                    made,
                })
            }
            Err(error) if error.code() == ErrorCode::AlreadyExists => {
                let existing = self
                    .fs
                    .stat(&item.remote)
                    .await
                    .map_err(|error| error.to_string())?;
                if is_directory(&existing) {
                    Ok(Directory {
                        made: existing,
                        mode: None,
                    })
                } else {
                    Err(no_directory(&item.remote))
                }
            }
            Err(error) => Err(error.to_string()),
        }
    }

    async fn symlink(&self, item: &Item, target: &Path) -> Result<(), String> {
        let target = target.as_os_str().as_bytes();
        let made = match self.fs.symlink(target, &item.remote).await {
            Err(error) if error.code() == ErrorCode::AlreadyExists && self.options.overwrite => {
                self.fs
                    .unlink(&item.remote)
                    .await
                    .map_err(|error| error.to_string())?;
                self.fs.symlink(target, &item.remote).await
            }
            Err(error) if error.code() == ErrorCode::AlreadyExists && item.above.is_some() => {
                match self.fs.stat_link(&item.remote).await {
                    Ok(there) if there.symlink_target == target => Ok(there),
                    _ => Err(error),
                }
            }
            made => made,
        };
        let made = made.map_err(|error| error.to_string())?;
        if self.options.preserve {
            let (atime_ns, mtime_ns) = times(item);
            let owner = (self.uid == 0).then_some(&item.metadata);
            let change = AttributeChange {
                uid: owner.map(MetadataExt::uid),
                gid: owner.map(MetadataExt::gid),
                atime_ns: Some(atime_ns),
                mtime_ns: Some(mtime_ns),
                ..AttributeChange::default()
            };
            let kept = self.fs.set_attributes(InodeId(made.inode), change).await;
            kept.map_err(|error| about(&item.remote, &error))?;
            let losses = unavoidable_losses(self.uid, item, &made);
            self.losses.report(&item.remote, losses);
        }
        Ok(())
    }

    async fn file(&self, item: &Item) -> Result<(), String> {
        let place = self.place(&item.remote, Some(item)).await?;
        match item.what {
            What::Stream => self.pipe(item, &place).await?,
            _ if item.metadata.len() < SMALL_BYTES => self.small(item, &place).await?,
            _ => self.large(item, &place).await?,
        }
        self.progress.file_done();
        Ok(())
    }

    /// How a file is written that is to have this name. What takes the place of another file, or is to have more than it can be made with, is
    /// complete before anybody sees it.
    async fn place<'a>(&self, remote: &[u8], item: Option<&'a Item>) -> Result<Place<'a>, String> {
        let item = item.filter(|item| is_file(item));
        let there = match self.options.overwrite {
            true => {
                found(self.fs.stat_link(remote).await).map_err(|error| about(remote, &error))?
            }
            false => None,
        };
        let there = there.filter(|there| kind(there) == InodeKind::File);
        let copied = item.filter(|_| self.options.preserve);
        let mode = item.map_or(0o666, |item| item.metadata.mode() & 0o777);
        let mut options = WriteOptions {
            mode: if copied.is_some() {
                mode
            } else {
                mode & !self.umask
            },
            ..self.write_options()
        };
        let mut like = None;
        if let Some(item) = copied {
            (options.atime_ns, options.mtime_ns) = times(item);
            let more = item.metadata.mode() & 0o7000 != 0
                || item.lists.is_some()
                || item.xattr_names.iter().any(|name| is_portable(name));
            if more || self.changes_owner(item) || self.gives_lists(remote).await {
                like = Some((as_here(item), Keeping::Copy));
            }
        } else if let Some(there) = there.clone() {
            if options.replication == 0 {
                options.replication = there.replication;
            }
            let lists = lists_of(&self.fs, there).await;
            let lists = lists.map_err(|error| about(remote, &error))?;
            like = Some((lists, Keeping::Replacement));
        }
        if let Some((like, _)) = &like {
            // Files can be opened by number: until it has its owner and lists it is nobody else's.
            options.mode = like.attributes.mode & 0o700;
        }
        Ok(Place {
            remote: remote.to_vec(),
            options,
            like,
            original: copied,
        })
    }

    /// Whether what is made in the directory of this path gets an access control list from it. Asked once for each.
    async fn gives_lists(&self, remote: &[u8]) -> bool {
        let directory = parent(remote);
        let known = |directory: &[u8]| {
            let known = self.giving.lock().unwrap_or_else(PoisonError::into_inner);
            known.get(directory).copied()
        };
        if let Some(known) = known(&directory) {
            return known;
        }
        // What is wrong shows when the file is written.
        let Ok(attributes) = self.fs.stat(&directory).await else {
            return true;
        };
        let gives = attributes.has_acl;
        let mut known = self.giving.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= GIVING_MAX {
            known.clear();
        }
        known.insert(directory, gives);
        gives
    }

    /// Closes what was written, and gives it its name.
    async fn close(
        &self,
        writer: Writer,
        expected: FileChecksum,
        place: &Place<'_>,
    ) -> cairn_client::Result<Attributes> {
        let about = |error| about_path(&place.remote, error);
        let Some((like, keeping)) = &place.like else {
            let made = writer.close_verified(expected).await?;
            if let Some(item) = place.original {
                // The directory may have got a default ACL since it was asked, or be set-group-id.
                let has_inherited = made.has_acl || (self.uid == 0 && !has_same_owner(item, &made));
                let losses = match has_inherited {
                    true => preserve(&self.fs, self.uid, item, &made).await,
                    false => Ok(unavoidable_losses(self.uid, item, &made)),
                };
                self.losses.report(&place.remote, losses.map_err(about)?);
            }
            return Ok(made);
        };
        let made = writer.close_unnamed(expected).await?;
        let inode = InodeId(made.inode);
        let named = async {
            let losses = match place.original {
                Some(item) => preserve(&self.fs, self.uid, item, &made).await,
                None => {
                    let given = give(&self.fs, self.uid, like, &made, *keeping).await;
                    given.map(|()| Vec::new())
                }
            };
            let losses = losses.map_err(about)?;
            let (remote, if_exists) = (place.remote.as_slice(), place.options.if_exists);
            let named = self.fs.link_with(inode, remote, if_exists).await;
            if named.is_ok() {
                self.losses.report(remote, losses);
            }
            named
        };
        let named = named.await;
        // With its name it is the session's no more.
        if named.is_err()
            && let Err(error) = self.fs.release(inode).await
        {
            tracing::debug!(%inode, %error, "not released; it goes with the session");
        }
        named
    }

    fn write_options(&self) -> WriteOptions {
        let if_exists = if self.options.overwrite {
            IfExists::Replace
        } else {
            IfExists::Fail
        };
        let (replication, sync) = (self.options.replication, self.options.sync);
        WriteOptions {
            if_exists,
            replication,
            sync,
            ..WriteOptions::default()
        }
    }

    async fn small(&self, item: &Item, place: &Place<'_>) -> Result<(), String> {
        let local = item.local.clone();
        let read = blocking(move || read_small(&local)).await;
        let (content, file) = read.map_err(|error| local_error(&item.local, &error))?;
        if let Some(file) = file {
            // It has grown since it was listed.
            let rest = Source::Stream(Box::new(io::Cursor::new(content).chain(file)));
            return self.stream(rest, &item.local, place).await;
        }
        let (crc32c, length) = (crc32c(&content), content.len() as u64);
        // Better known before than after a file was made that cannot have its name.
        let is_taken = place.like.is_some()
            && !self.options.overwrite
            && self.fs.stat_link(&item.remote).await.is_ok();
        let write = async {
            if is_taken {
                return Ok(None);
            }
            let options = place.options.clone();
            let mut writer = self.fs.create_writer(&place.remote, options)?;
            writer.write_bytes(content.into()).await?;
            let expected = FileChecksum { crc32c, length };
            self.close(writer, expected, place).await.map(Some)
        };
        let made = match write.await {
            Err(error) if error.code() == ErrorCode::AlreadyExists => None,
            written => written.map_err(|error| error.to_string())?,
        };
        if made.is_none() {
            let there = self.stored_before(item, FileChecksum { crc32c, length });
            there.await.ok_or_else(|| exists(&item.remote))?;
        }
        self.progress.advance(length);
        Ok(())
    }

    /// The file that is there already, if it lies in a tree and has this content: so a run goes on where an earlier one was interrupted.
    /// What is named itself may be a claim, which only one can make.
    async fn stored_before(&self, item: &Item, content: FileChecksum) -> Option<()> {
        item.above.as_ref()?;
        let there = self.fs.stat_link(&item.remote).await.ok()?;
        let inode = InodeId(there.inode);
        if self.fs.checksum(inode).await.ok()? != content {
            return None;
        }
        if self.options.sync {
            self.fs.sync(inode).await.ok()?;
        }
        if self.options.preserve {
            self.preserve(&there, item).await.ok()?;
        }
        Some(())
    }

    /// What has no length of its own: read to its end, like standard input.
    async fn pipe(&self, item: &Item, place: &Place<'_>) -> Result<(), String> {
        let local = item.local.clone();
        let file = blocking(move || File::open(&local)).await;
        let file = file.map_err(|error| local_error(&item.local, &error))?;
        let pipe = Source::Stream(Box::new(file));
        self.stream(pipe, &item.local, place).await
    }

    async fn large(&self, item: &Item, place: &Place<'_>) -> Result<(), String> {
        let _turn = self.large.acquire().await;
        // Better known before than after many bytes.
        let there = match self.options.overwrite {
            true => None,
            false => self.fs.stat_link(&item.remote).await.ok(),
        };
        let local = item.local.clone();
        if let Some(there) = there {
            let length = item.metadata.len();
            if item.above.is_some()
                && there.size == length
                && let Ok(content) = blocking(move || checksum_of(&local)).await
                && self.stored_before(item, content).await.is_some()
            {
                self.progress.advance(length);
                return Ok(());
            }
            return Err(exists(&item.remote));
        }
        let file = blocking(move || File::open(&local)).await;
        let file = file.map_err(|error| local_error(&item.local, &error))?;
        self.stream(Source::File(file), &item.local, place).await
    }

    /// Writes all that `source` gives. The name appears at the end.
    async fn stream(&self, source: Source, name: &Path, place: &Place<'_>) -> Result<(), String> {
        let writer = self.fs.create_writer(&place.remote, place.options.clone());
        let mut writer = writer.map_err(|error| error.to_string())?;
        let mut reader = LocalReader::start(source);
        while let Some(piece) = reader.next().await {
            let before = writer.written();
            let written = piece.write_to(&mut writer).await;
            written.map_err(|error| error.to_string())?;
            self.progress.advance(writer.written() - before);
        }
        let crc = reader.finish().await;
        let crc = crc.map_err(|error| local_error(name, &error))?;
        let length = writer.written();
        let expected = FileChecksum {
            crc32c: crc,
            length,
        };
        let closed = self.close(writer, expected, place).await;
        closed.map(drop).map_err(|error| error.to_string())
    }

    async fn finish(&self, directory: &Directory, item: &Item) -> Result<(), String> {
        if self.options.preserve {
            return self.preserve(&directory.made, item).await;
        }
        let change = AttributeChange {
            mode: directory.mode,
            ..AttributeChange::default()
        };
        let changed = self
            .fs
            .set_attributes(InodeId(directory.made.inode), change)
            .await;
        changed
            .map(|_| ())
            .map_err(|error| about(&item.remote, &error))
    }

    /// Only the superuser gives files away.
    fn changes_owner(&self, item: &Item) -> bool {
        let metadata = &item.metadata;
        self.uid == 0 && (metadata.uid() != self.uid || metadata.gid() != self.gid)
    }

    async fn preserve(&self, made: &Attributes, item: &Item) -> Result<(), String> {
        let losses = preserve(&self.fs, self.uid, item, made).await;
        let losses = losses.map_err(|error| about(&item.remote, &error))?;
        self.losses.report(&item.remote, losses);
        Ok(())
    }
}

fn is_file(item: &Item) -> bool {
    matches!(item.what, What::File)
}

fn exists(remote: &[u8]) -> String {
    let text = ErrorCode::AlreadyExists.text();
    format!("{}: {text} (put -f replaces it)", escape(remote))
}
