//! Downloads: files of the cluster become local files, wholly or not at all. The client library verifies every byte.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_client::FileSystem;
use cairn_client::walk::{Found, Step, Walk};
use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use super::attributes::lists_of;
use super::local_write::{
    Preserved, Target, Unnamed, make_directory, preserve_existing, preserve_link, take_back,
};
use super::losses::{Loss, Losses};
use super::pieces::{Piece, next_piece};
use super::{
    FILLING, LARGE_AT_ONCE, PIECES_BETWEEN, SMALL_BYTES, checksum_of, lent_mode, mode_to_fill,
    xattrs,
};
use crate::commands::stat_named;
use crate::crew::{Crew, MANY};
use crate::output::{escape, kind};
use crate::progress::Progress;
use crate::session::{Session, about, local_error, no_directory};

/// How to download.
#[derive(Clone, Debug)]
pub(crate) struct DownloadOptions {
    /// Replace files that exist.
    pub(crate) overwrite: bool,
    /// Preserve mode, times, ACLs, extended attributes and, for the superuser, owner.
    pub(crate) preserve: bool,
    /// Symbolic links that are named become links.
    pub(crate) links: bool,
    /// No progress even on a terminal.
    pub(crate) quiet: bool,
}

/// What tasks share.
struct Download {
    fs: FileSystem,
    options: DownloadOptions,
    large: Semaphore,
    progress: Progress,
    losses: Losses,
}

/// Downloads all sources, each to the local target beside it. Failures are reported; the rest goes on.
pub(crate) async fn download(
    session: &mut Session,
    sources: Vec<(Vec<u8>, Target)>,
    options: DownloadOptions,
) {
    let progress = Progress::new(options.quiet);
    let download = Arc::new(Download {
        fs: session.fs.clone(),
        losses: Losses::new(progress.clone()),
        progress,
        options,
        large: Semaphore::new(LARGE_AT_ONCE),
    });
    let mut crew = Crew::new(MANY);
    let mut directories = Vec::new();
    for (remote, local) in sources {
        match download.named(&remote).await {
            Ok(attributes) => {
                let source = Source { remote, local };
                download
                    .tree(session, source, attributes, &mut crew, &mut directories)
                    .await;
            }
            Err(error) => download.report(session, error),
        }
    }
    // One level at a time, the deepest first: a directory's mode may close the way to those below.
    directories.sort_by_key(|directory| Reverse(directory.found.depth));
    let mut depth = None;
    for directory in directories {
        if depth != Some(directory.found.depth) {
            depth = Some(directory.found.depth);
            download.drain(session, &mut crew).await;
        }
        if let Some(result) = crew.start(download.clone().finish(directory)).await {
            download.note(session, result);
        }
    }
    download.drain(session, &mut crew).await;
    download.losses.finish(session);
}

/// A directory that is being filled.
struct Directory {
    local: PathBuf,
    found: Found,
    /// It was not there before.
    is_new: bool,
}

impl Directory {
    /// When nothing in it changes any more. Blocks.
    fn finish(&self, like: Option<&Preserved>) -> io::Result<Vec<Loss>> {
        if let Some(like) = like {
            return preserve_existing(&self.local, like);
        }
        let lent = lent_mode(self.found.attributes.mode);
        if lent != 0 && self.is_new {
            take_back(&self.local, lent)?;
        }
        Ok(Vec::new())
    }
}

struct Source {
    remote: Vec<u8>,
    local: Target,
}

type Downloaded = Result<(), String>;

impl Download {
    fn report(&self, session: &mut Session, error: impl std::fmt::Display) {
        self.progress.suspend(|| session.report(error));
    }

    fn note(&self, session: &mut Session, result: Downloaded) {
        if let Err(text) = result {
            self.report(session, text);
        }
    }

    async fn drain(&self, session: &mut Session, crew: &mut Crew<Downloaded>) {
        while let Some(result) = crew.next().await {
            self.note(session, result);
        }
    }

    fn report_losses(&self, local: &Path, losses: Vec<Loss>) {
        self.losses.report(local.as_os_str().as_bytes(), losses);
    }

    /// Gives a directory its attributes, once it is full.
    async fn finish(self: Arc<Self>, directory: Directory) -> Downloaded {
        let (local, found) = (directory.local.clone(), &directory.found);
        let like = self.kept(&found.path, &found.attributes).await?;
        let finished = blocking(move || directory.finish(like.as_ref())).await;
        let losses = finished.map_err(|error| local_error(&local, &error))?;
        self.report_losses(&local, losses);
        Ok(())
    }

    /// What a copy is to have of its source, if anything.
    async fn kept(
        &self,
        remote: &[u8],
        attributes: &Attributes,
    ) -> Result<Option<Preserved>, String> {
        if !self.options.preserve {
            return Ok(None);
        }
        let lists = lists_of(&self.fs, attributes.clone()).await;
        let lists = lists.map_err(|error| about(remote, &error))?;
        // `Attributes` has no flag for extended attributes, so every inode is asked for them.
        let xattrs = xattrs::download(&self.fs, InodeId(attributes.inode)).await;
        let xattrs = xattrs.map_err(|error| about(remote, &error))?;
        Ok(Some(Preserved { lists, xattrs }))
    }

    /// In which mode a copy is made, and what it gets before it has its name.
    async fn made_like(
        &self,
        remote: &[u8],
        attributes: &Attributes,
    ) -> Result<(u32, Option<Preserved>), String> {
        let mode = attributes.mode;
        let like = self.kept(remote, attributes).await?;
        // Until it has its owner and lists it is nobody else's.
        let mode = if like.is_some() { mode & 0o700 } else { mode };
        Ok((mode, like))
    }

    /// What is named is followed if it is a link that leads anywhere, unless links are asked for; what is found below is
    /// kept as it is.
    async fn named(&self, remote: &[u8]) -> cairn_client::Result<Attributes> {
        let own = stat_named(&self.fs, remote).await?;
        if kind(&own) != InodeKind::Symlink || self.options.links {
            return Ok(own);
        }
        match self.fs.stat(remote).await {
            Err(error) if error.code() == ErrorCode::NotFound => Ok(own),
            followed => followed,
        }
    }

    async fn tree(
        self: &Arc<Self>,
        session: &mut Session,
        source: Source,
        attributes: Attributes,
        crew: &mut Crew<Downloaded>,
        directories: &mut Vec<Directory>,
    ) {
        let mut walk = Walk::from(&self.fs, &source.remote, attributes);
        // Local paths of the directories that the walk is in.
        let mut above: Vec<PathBuf> = Vec::new();
        // Below a directory that could not be made.
        let mut skipping: Option<usize> = None;
        loop {
            let found = match walk.next().await {
                Ok(Some(Step::Enter(found))) => found,
                Ok(Some(Step::Leave(found))) => {
                    above.truncate(found.depth);
                    skipping = skipping.filter(|&depth| depth != found.depth);
                    continue;
                }
                Ok(None) => return,
                Err(error) => {
                    self.report(session, error);
                    continue;
                }
            };
            if skipping.is_some() {
                continue;
            }
            let target = match local_target(&above, &source, &found) {
                Ok(target) => target,
                Err(text) => {
                    self.report(session, text);
                    continue;
                }
            };
            if kind(&found.attributes) == InodeKind::Directory {
                let local = target.path().to_path_buf();
                let path = local.clone();
                let mode = match self.options.preserve {
                    // Until it has its owner and lists it is nobody else's.
                    true => FILLING,
                    false => mode_to_fill(found.attributes.mode, 0),
                };
                let made = blocking(move || make_directory(&path, mode)).await;
                above.truncate(found.depth);
                above.push(local.clone());
                match made {
                    Ok(is_new) => directories.push(Directory {
                        local,
                        found,
                        is_new,
                    }),
                    Err(error) => {
                        let text = match error.kind() {
                            io::ErrorKind::AlreadyExists => {
                                no_directory(local.as_os_str().as_bytes())
                            }
                            _ => local_error(&local, &error),
                        };
                        self.report(session, text);
                        skipping = Some(found.depth);
                    }
                }
                continue;
            }
            if kind(&found.attributes) == InodeKind::File {
                self.progress.expect(found.attributes.size);
            }
            if let Some(result) = crew.start(self.clone().one(found, target)).await {
                self.note(session, result);
            }
        }
    }

    async fn one(self: Arc<Self>, found: Found, local: Target) -> Downloaded {
        let done = match kind(&found.attributes) {
            InodeKind::File if found.attributes.size <= SMALL_BYTES => {
                self.small(&found, local.clone()).await
            }
            InodeKind::File => self.large(&found, local.clone()).await,
            InodeKind::Symlink => self.symlink(&found, local.path().to_path_buf()).await,
            _ => Err(format!(
                "{}: neither a file nor a directory, skipped",
                escape(&found.path)
            )),
        };
        match done {
            Err(_) if self.is_there(&found, local.path()).await => {
                self.count_as_done(&found.attributes);
                Ok(())
            }
            done => done,
        }
    }

    /// Of what was there already. Links are not counted, and the bytes of a small file were when it was read.
    fn count_as_done(&self, attributes: &Attributes) {
        if kind(attributes) != InodeKind::File {
            return;
        }
        if attributes.size > SMALL_BYTES {
            self.progress.advance(attributes.size);
        }
        self.progress.file_done();
    }

    /// Whether the copy of something in a tree is there already: so a run goes on where an earlier one was interrupted.
    async fn is_there(&self, found: &Found, local: &Path) -> bool {
        let (attributes, path) = (found.attributes.clone(), local.to_path_buf());
        if found.depth == 0 || self.options.overwrite {
            return false;
        }
        if kind(&attributes) == InodeKind::Symlink {
            let target = blocking(move || std::fs::read_link(path)).await;
            return target
                .is_ok_and(|target| target.as_os_str().as_bytes() == attributes.symlink_target);
        }
        let (size, copy) = (attributes.size, path.clone());
        let content = blocking(move || {
            let there = copy.symlink_metadata().ok()?;
            let is_likely = there.is_file() && there.len() == size;
            is_likely.then(|| checksum_of(&copy).ok()).flatten()
        });
        let Some(content) = content.await else {
            return false;
        };
        let wanted = self.fs.checksum(InodeId(attributes.inode)).await;
        if !wanted.is_ok_and(|wanted| wanted == content) {
            return false;
        }
        let like = match self.kept(&found.path, &attributes).await {
            Ok(Some(like)) => like,
            Ok(None) => return true,
            Err(_) => return false,
        };
        let Ok(losses) = blocking(move || preserve_existing(&path, &like)).await else {
            return false;
        };
        self.report_losses(local, losses);
        true
    }

    async fn small(&self, found: &Found, local: Target) -> Downloaded {
        let reader = self
            .fs
            .open(&found.path)
            .await
            .map_err(|error| error.to_string())?;
        let attributes = reader.attributes();
        if attributes.size > SMALL_BYTES {
            // It has grown since it was listed.
            return self.large(found, local).await;
        }
        let (content, made_like) = tokio::join!(
            reader.read_at(0, attributes.size as usize),
            self.made_like(&found.path, &attributes),
        );
        let content = content.map_err(|error| error.to_string())?;
        self.progress.advance(content.len() as u64);
        let (mode, like) = made_like?;
        let (path, overwrite) = (local.clone(), self.options.overwrite);
        let written = blocking(move || {
            let mut file = Unnamed::create(&path, mode)?;
            file.write(&content)?;
            finish(file, like.as_ref(), overwrite)
        });
        let losses = written
            .await
            .map_err(|error| not_written(local.path(), &error))?;
        self.report_losses(local.path(), losses);
        self.progress.file_done();
        Ok(())
    }

    async fn large(&self, found: &Found, local: Target) -> Downloaded {
        let _turn = self.large.acquire().await;
        // Better known before than after many bytes.
        let is_file = matches!(local, Target::File(_));
        if is_file && !self.options.overwrite && local.path().symlink_metadata().is_ok() {
            return Err(exists(local.path()));
        }
        let reader = self
            .fs
            .open(&found.path)
            .await
            .map_err(|error| error.to_string())?;
        let attributes = reader.attributes();
        let (sender, pieces) = mpsc::channel(PIECES_BETWEEN);
        let mut thread = JoinSet::new();
        let (mode, like) = self.made_like(&found.path, &attributes).await?;
        let (path, overwrite) = (local.clone(), self.options.overwrite);
        thread.spawn(blocking(move || {
            write_pieces(&path, pieces, mode, like.as_ref(), overwrite)
        }));
        let mut stream = reader.stream(0);
        loop {
            let piece = match next_piece(&mut stream).await {
                Ok(Some(piece)) => piece,
                Ok(None) => break,
                Err(error) => return Err(error.to_string()),
            };
            self.progress.advance(piece.len());
            if sender.send(Some(piece)).await.is_err() {
                // The thread has failed and says why.
                break;
            }
        }
        // The end, as opposed to a sender that went away half-way.
        let _ = sender.send(None).await;
        match thread.join_next().await {
            Some(Ok(written)) => {
                let losses = written.map_err(|error| not_written(local.path(), &error))?;
                self.report_losses(local.path(), losses);
            }
            _ => {
                return Err(format!(
                    "{}: writing was interrupted",
                    local.path().display()
                ));
            }
        }
        self.progress.file_done();
        Ok(())
    }

    async fn symlink(&self, found: &Found, local: PathBuf) -> Downloaded {
        let target = PathBuf::from(OsStr::from_bytes(&found.attributes.symlink_target));
        let (path, options) = (local.clone(), self.options.clone());
        let attributes = found.attributes.clone();
        let made = blocking(move || {
            match std::os::unix::fs::symlink(&target, &path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists && options.overwrite => {
                    std::fs::remove_file(&path)?;
                    std::os::unix::fs::symlink(&target, &path)?;
                }
                made => made?,
            }
            match options.preserve {
                true => preserve_link(&path, &attributes),
                false => Ok(Vec::new()),
            }
        });
        let losses = made.await.map_err(|error| local_error(&local, &error))?;
        self.report_losses(&local, losses);
        Ok(())
    }
}

/// `EEXIST`, for the usual wording.
const EXISTS: i32 = 17;

fn exists(local: &Path) -> String {
    let text = local_error(local, &io::Error::from_raw_os_error(EXISTS));
    format!("{text} (get -f replaces it)")
}

/// Why a file did not get its name.
fn not_written(local: &Path, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AlreadyExists if !local.is_dir() => exists(local),
        _ => local_error(local, error),
    }
}

/// Where something goes: the source's own local path, or its name in the local directory that it is in.
/// Only what was named is looked at more closely: what lies below replaces links, and never goes where they lead.
fn local_target(above: &[PathBuf], source: &Source, found: &Found) -> Result<Target, String> {
    if found.depth == 0 {
        return Ok(source.local.clone());
    }
    let name = found
        .path
        .rsplit(|&byte| byte == b'/')
        .next()
        .unwrap_or_default();
    // Such names cannot be made; a cluster that claims one must not lead us out of the directory.
    if name.is_empty() || name == b"." || name == b".." {
        return Err(format!("{}: invalid file name", escape(&found.path)));
    }
    match above.get(found.depth - 1) {
        Some(directory) => Ok(Target::File(directory.join(OsStr::from_bytes(name)))),
        None => Err(format!(
            "{}: not below {}",
            escape(&found.path),
            escape(&source.remote)
        )),
    }
}

fn write_pieces(
    path: &Target,
    mut pieces: mpsc::Receiver<Option<Piece>>,
    mode: u32,
    like: Option<&Preserved>,
    overwrite: bool,
) -> io::Result<Vec<Loss>> {
    let mut file = Unnamed::create(path, mode)?;
    while let Some(piece) = pieces.blocking_recv() {
        match piece {
            Some(Piece::Bytes(bytes)) => file.write(&bytes)?,
            Some(Piece::Hole(length)) => file.skip(length)?,
            None => return finish(file, like, overwrite),
        }
    }
    // Whoever read has failed and says why.
    Ok(Vec::new())
}

fn finish(file: Unnamed, like: Option<&Preserved>, overwrite: bool) -> io::Result<Vec<Loss>> {
    let losses = match like {
        Some(like) => file.preserve(like)?,
        None => Vec::new(),
    };
    file.name(overwrite)?;
    Ok(losses)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use bytes::Bytes;
    use cairn_protocol::messages::common::Attributes;
    use tokio::sync::mpsc;

    use super::{Found, Piece, Source, Target, local_target, write_pieces};

    fn found(path: &str, depth: usize) -> Found {
        Found {
            path: path.into(),
            attributes: Attributes::default(),
            depth,
        }
    }

    #[test]
    fn nothing_leads_out_of_the_target() {
        let source = Source {
            remote: b"/r".to_vec(),
            local: Target::File(PathBuf::from("t")),
        };
        let above = [PathBuf::from("t"), PathBuf::from("t/a")];
        assert_eq!(
            local_target(&above, &source, &found("/r", 0)).unwrap(),
            Target::File(PathBuf::from("t"))
        );
        assert_eq!(
            local_target(&above, &source, &found("/r/a/b", 2)).unwrap(),
            Target::File(PathBuf::from("t/a/b"))
        );
        for bad in ["/r/..", "/r/.", "/r/"] {
            assert!(
                local_target(&above, &source, &found(bad, 1)).is_err(),
                "{bad}"
            );
        }
    }

    #[test]
    fn half_a_file_never_gets_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        for (complete, exists) in [(false, false), (true, true)] {
            let (sender, receiver) = mpsc::channel(4);
            sender
                .blocking_send(Some(Piece::Bytes(Bytes::from_static(b"half"))))
                .unwrap();
            if complete {
                sender.blocking_send(None).unwrap();
            }
            drop(sender);
            write_pieces(&Target::File(path.clone()), receiver, 0o644, None, false).unwrap();
            assert_eq!(path.exists(), exists);
            assert_eq!(
                std::fs::read_dir(directory.path()).unwrap().count(),
                usize::from(exists)
            );
        }
    }
}
