//! Uploads: local files become files of the cluster, wholly or not at all, and what was written is compared by checksum
//! with what was read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use cairn_client::walk::about_path;
use cairn_client::{AccessLists, AttributeChange, FileChecksum, FileSystem, WriteOptions, Writer};
use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::buffer;
use cairn_protocol::checksum::{Crc32c, append_zeros, combine, crc32c};
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::BUFFER_BYTES;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::IfExists;
use rustix::fs::seek;
use rustix::io::Errno;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use super::attributes::{Keeping, found, give, lists_of};
use super::local_remove::Stored;
use super::local_walk::{self, Item, Links, What};
use super::losses::Losses;
use super::upload_attributes::{as_here, has_same_owner, preserve, times, unavoidable_losses};
use super::xattrs::is_portable;
use super::{
    FILLING, LARGE_AT_ONCE, PIECES_BETWEEN, Piece, SMALL_BYTES, checksum_of, lent_mode,
    mode_to_fill,
};
use crate::commands::through_links;
use crate::crew::{Crew, MANY};
use crate::output::{escape, is_directory, kind};
use crate::paths::parent;
use crate::progress::Progress;
use crate::session::{Session, about, local_error, no_directory};

/// Smaller holes between data are written as zeros: each would cost the namenodes an extent.
const HOLE_BYTES_MIN: u64 = 1 << 20;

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
        let (sender, mut pieces) = mpsc::channel(PIECES_BETWEEN);
        let mut thread = JoinSet::new();
        thread.spawn(blocking(move || source.read(&sender)));
        while let Some(piece) = pieces.recv().await {
            let before = writer.written();
            let written = match piece {
                Piece::Bytes(bytes) => writer.write_bytes(bytes).await,
                Piece::Hole(length) => writer.skip(length).await,
            };
            written.map_err(|error| error.to_string())?;
            self.progress.advance(writer.written() - before);
        }
        let crc = match thread.join_next().await {
            Some(Ok(read)) => read.map_err(|error| local_error(name, &error))?,
            _ => {
                return Err(format!(
                    "{}: reading was interrupted",
                    escape(name.as_os_str().as_bytes())
                ));
            }
        };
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

/// The content of a small file; of one that is not small any more, its beginning and the rest to read.
fn read_small(path: &Path) -> io::Result<(Vec<u8>, Option<File>)> {
    let mut file = File::open(path)?;
    let length = usize::try_from(file.metadata()?.len())
        .unwrap_or(0)
        .min(SMALL_BYTES as usize);
    let mut content = Vec::with_capacity(length + 1);
    file.by_ref().take(SMALL_BYTES).read_to_end(&mut content)?;
    let more = content.len() as u64 == SMALL_BYTES;
    Ok((content, more.then_some(file)))
}

/// What is read to its end.
enum Source {
    Stream(Box<dyn Read + Send>),
    /// Of which holes are kept.
    File(File),
}

impl Source {
    /// Sends everything; the CRC32C of it, holes as zeros. Ends early when nobody takes the pieces. Blocks.
    fn read(self, sender: &mpsc::Sender<Piece>) -> io::Result<u32> {
        match self {
            Self::Stream(mut reader) => Ok(read_pieces(&mut reader, sender)?.crc32c),
            Self::File(file) => read_file(file, sender),
        }
    }
}

fn read_file(mut file: File, sender: &mpsc::Sender<Piece>) -> io::Result<u32> {
    let metadata = file.metadata()?;
    // Of a file that has all its blocks nobody is asked about holes: there are file systems that see some in what was just written.
    if metadata.blocks() * 512 >= metadata.len() {
        return Ok(read_pieces(&mut file, sender)?.crc32c);
    }
    let (mut crc, mut offset) = (0, 0);
    loop {
        let data = next_data(&file, offset);
        // The end is the one that the file has by now.
        let hole = match &data {
            Some(data) => data.start - offset,
            None => file.metadata()?.len().saturating_sub(offset),
        };
        if hole > 0 {
            crc = append_zeros(crc, hole);
            if sender.blocking_send(Piece::Hole(hole)).is_err() {
                return Ok(crc);
            }
        }
        let Some(data) = data else { return Ok(crc) };
        file.seek(SeekFrom::Start(data.start))?;
        let mut run = file.by_ref().take(data.end - data.start);
        let read = read_pieces(&mut run, sender)?;
        crc = combine(crc, read.crc32c, read.length);
        offset = data.start + read.length;
        if offset < data.end || sender.is_closed() {
            return Ok(crc);
        }
    }
}

/// Where a file has data at or after `offset`, small holes included; `None` if there is only a hole. Where nobody knows of holes,
/// all is data.
fn next_data(file: &File, offset: u64) -> Option<Range<u64>> {
    let start = match seek(file, rustix::fs::SeekFrom::Data(offset)) {
        Ok(start) => start,
        Err(Errno::NXIO) => return None,
        Err(_) => return Some(offset..u64::MAX),
    };
    let mut end = start;
    loop {
        let Ok(hole) = seek(file, rustix::fs::SeekFrom::Hole(end)) else {
            return Some(start..u64::MAX);
        };
        end = hole;
        match seek(file, rustix::fs::SeekFrom::Data(end)) {
            Ok(next) if next - end < HOLE_BYTES_MIN => end = next,
            _ => return Some(start..end),
        }
    }
}

/// Reads to the end, in whole buffers; the checksum of everything. Ends early when nobody takes the pieces.
fn read_pieces(reader: &mut dyn Read, sender: &mpsc::Sender<Piece>) -> io::Result<FileChecksum> {
    let (mut crc, mut length) = (Crc32c::new(), 0);
    loop {
        let mut piece = buffer::pool().take(BUFFER_BYTES);
        let mut filled = 0;
        while filled < BUFFER_BYTES {
            match reader.read(&mut piece[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        piece.truncate(filled);
        crc.update(&piece);
        length += filled as u64;
        // Whoever types would have to end it twice if it were asked for more.
        let is_end = filled < BUFFER_BYTES;
        let is_unwanted = filled > 0 && sender.blocking_send(Piece::Bytes(piece.freeze())).is_err();
        if is_end || is_unwanted {
            let crc32c = crc.value();
            return Ok(FileChecksum { crc32c, length });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{self, Cursor};
    use std::os::unix::fs::{FileExt, MetadataExt};

    use cairn_protocol::checksum::crc32c;
    use rustix::fs::seek;
    use tokio::sync::mpsc;

    use super::{Piece, SMALL_BYTES, Source, read_small};

    /// A piece: its length, and its bytes unless it is a hole.
    type Read = (usize, Option<Vec<u8>>);

    /// Everything that a source gives, and the checksum that it tells.
    fn read(source: Source) -> (Vec<Read>, u32) {
        let (sender, mut receiver) = mpsc::channel(64);
        let crc = source.read(&sender).unwrap();
        drop(sender);
        let mut pieces = Vec::new();
        while let Some(piece) = receiver.blocking_recv() {
            pieces.push(match piece {
                Piece::Bytes(bytes) => (bytes.len(), Some(bytes.to_vec())),
                Piece::Hole(length) => (length as usize, None),
            });
        }
        (pieces, crc)
    }

    #[test]
    fn pieces_are_whole_buffers_with_the_checksum_of_everything() {
        let content: Vec<u8> = (0..2_500_000_u32).map(|n| n as u8).collect();
        let (pieces, crc) = read(Source::Stream(Box::new(Cursor::new(content.clone()))));
        assert_eq!(crc, crc32c(&content));
        let lengths: Vec<usize> = pieces.iter().map(|(length, _)| *length).collect();
        assert_eq!(lengths, [1 << 20, 1 << 20, 402_848]);
        let bytes: Vec<_> = pieces.into_iter().filter_map(|(_, bytes)| bytes).collect();
        assert_eq!(bytes.concat(), content);
    }

    /// A terminal, on which somebody ends the input once.
    struct Typed {
        line: &'static [u8],
        has_ended: bool,
    }

    impl io::Read for Typed {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            assert!(!self.has_ended, "it waits for more to be typed");
            let count = self.line.read(buffer)?;
            self.has_ended = count == 0;
            Ok(count)
        }
    }

    #[test]
    fn who_types_ends_it_once() {
        let typed = Typed {
            line: b"hello\n",
            has_ended: false,
        };
        let (pieces, _) = read(Source::Stream(Box::new(typed)));
        assert_eq!(pieces, [(6, Some(b"hello\n".to_vec()))]);
    }

    #[test]
    fn holes_count_as_zeros_and_are_told_where_the_file_system_knows_them() {
        const MIB: u64 = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sparse");
        let file = File::create(&path).unwrap();
        // Two small holes, a large one between data, and one at the end.
        for at in [MIB / 2, MIB, 9 * MIB] {
            file.write_all_at(&[7; 100_000], at).unwrap();
        }
        file.set_len(12 * MIB + 5).unwrap();
        let (pieces, crc) = read(Source::File(File::open(&path).unwrap()));
        let content = std::fs::read(&path).unwrap();
        assert_eq!(crc, crc32c(&content));
        let (mut rebuilt, mut held) = (Vec::new(), 0);
        for (length, bytes) in pieces {
            held += bytes.as_ref().map_or(0, Vec::len);
            rebuilt.extend(bytes.unwrap_or_else(|| vec![0; length]));
        }
        assert!(rebuilt == content);
        let is_known = seek(&file, rustix::fs::SeekFrom::Hole(0)) == Ok(0)
            && file.metadata().unwrap().blocks() * 512 < 3 * MIB;
        assert!(!is_known || held < 3 * MIB as usize, "{held} bytes held");
    }

    #[test]
    fn a_file_that_has_grown_is_read_on() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        std::fs::write(&path, "abc").unwrap();
        let (content, rest) = read_small(&path).unwrap();
        assert!(content == b"abc" && rest.is_none());
        std::fs::write(&path, vec![1; SMALL_BYTES as usize + 5]).unwrap();
        let (content, rest) = read_small(&path).unwrap();
        assert!(content.len() as u64 == SMALL_BYTES && rest.is_some());
    }
}
