//! Walks over a local tree on a thread, and hands over what is to be uploaded: directories before what they hold.
//!
//! Symbolic links that are named are followed if they lead anywhere and nothing else is asked for; those found on the way are
//! kept as they are unless [`Links::Follow`] says otherwise. Pipes and devices are read only if they are named.

use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::getxattr;
use rustix::io::Errno;
use tokio::sync::{SetOnce, mpsc};

use super::xattrs::local_names;
use crate::paths::join;
use crate::session::local_error;

/// Items that wait for a free hand.
const QUEUE: usize = 1024;

/// Opens once its directory exists (true) or never will (false).
pub(crate) type Gate = Arc<SetOnce<bool>>;

/// Something to upload.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) local: PathBuf,
    pub(crate) remote: Vec<u8>,
    pub(crate) metadata: Metadata,
    /// Its access control lists, which are rare.
    pub(crate) lists: Option<Box<Lists>>,
    /// The names of its other extended attributes. Their values are read when they are copied.
    pub(crate) xattr_names: Vec<Vec<u8>>,
    /// The directory that must exist first.
    pub(crate) above: Option<Gate>,
    pub(crate) what: What,
}

/// Access control lists as Linux keeps them; empty where there is none.
#[derive(Debug, Default)]
pub(crate) struct Lists {
    pub(crate) access: Vec<u8>,
    pub(crate) default: Vec<u8>,
}

/// Names of the extended attributes that they are to programs.
pub(crate) const ACCESS_LIST: &str = "system.posix_acl_access";
pub(crate) const DEFAULT_LIST: &str = "system.posix_acl_default";

/// Room for the longest one.
const LIST_BYTES_MAX: usize = 64 << 10;

/// `None` where both are empty, or the file system knows of none. Blocks.
fn lists_of(local: &Path, what: &What) -> Result<Option<Box<Lists>>, String> {
    let read = |name| {
        let mut bytes = vec![0; LIST_BYTES_MAX];
        match getxattr(local, name, &mut bytes[..]) {
            Ok(length) => bytes.truncate(length),
            Err(Errno::NODATA | Errno::NOTSUP) => bytes.clear(),
            Err(error) => return Err(local_error(local, &error.into())),
        }
        Ok(bytes)
    };
    let lists = match what {
        What::File => Lists {
            access: read(ACCESS_LIST)?,
            default: Vec::new(),
        },
        What::Directory(_) => Lists {
            access: read(ACCESS_LIST)?,
            default: read(DEFAULT_LIST)?,
        },
        What::Stream | What::Symlink(_) => return Ok(None),
    };
    let some = !lists.access.is_empty() || !lists.default.is_empty();
    Ok(some.then(|| Box::new(lists)))
}

/// What it is.
#[derive(Debug)]
pub(crate) enum What {
    Directory(Gate),
    File,
    /// A pipe or a device.
    Stream,
    Symlink(PathBuf),
}

/// What becomes of symbolic links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    /// All become links.
    Keep,
    /// Those that are named are followed.
    FollowNamed,
    /// All are followed.
    Follow,
}

/// An item, or why there is none.
pub(crate) type Walked = Result<Item, String>;

/// A walk over several sources, each with the remote path that it becomes. Blocks; ends early when nobody listens.
pub(crate) fn queue() -> (mpsc::Sender<Walked>, mpsc::Receiver<Walked>) {
    mpsc::channel(QUEUE)
}

/// Sends everything. Items have ACLs and extended attributes only `with_xattrs`. Blocks.
pub(crate) fn walk(
    sources: Vec<(PathBuf, Vec<u8>)>,
    links: Links,
    with_xattrs: bool,
    sender: &mpsc::Sender<Walked>,
) {
    for (local, remote) in sources {
        let own = fs::symlink_metadata(&local);
        let metadata = match fs::metadata(&local) {
            // A link that leads nowhere can only be kept.
            Err(_) if own.is_ok() && links != Links::Follow => own,
            _ if links == Links::Keep => own,
            followed => followed,
        };
        if visit(local, remote, metadata, links, with_xattrs, sender).is_none() {
            return;
        }
    }
}

/// `None` when nobody listens any more.
fn visit(
    local: PathBuf,
    remote: Vec<u8>,
    metadata: std::io::Result<Metadata>,
    links: Links,
    with_xattrs: bool,
    sender: &mpsc::Sender<Walked>,
) -> Option<()> {
    let mut stack: Vec<(fs::ReadDir, Vec<u8>, Gate)> = Vec::new();
    // Which directories these are.
    let mut inside: Vec<(u64, u64)> = Vec::new();
    let identity = metadata.as_ref().map(identity).unwrap_or_default();
    if let Some(opened) = hand_over(local, remote, metadata, None, with_xattrs, sender)? {
        stack.push(opened);
        inside.push(identity);
    }
    while let Some((entries, remote, gate)) = stack.last_mut() {
        let Some(entry) = entries.next() else {
            stack.pop();
            inside.pop();
            continue;
        };
        let mut identity = Default::default();
        let opened = match entry {
            Ok(entry) => {
                let remote = join(remote, entry.file_name().as_bytes());
                let (path, gate) = (entry.path(), gate.clone());
                let metadata = match links {
                    Links::Follow => followed(&path, &inside),
                    Links::Keep | Links::FollowNamed => entry.metadata(),
                };
                identity = metadata.as_ref().map(self::identity).unwrap_or_default();
                hand_over(path, remote, metadata, Some(gate), with_xattrs, sender)?
            }
            Err(error) => {
                let text = format!("{}: {error}", crate::output::escape(remote));
                sender.blocking_send(Err(text)).ok()?;
                None
            }
        };
        if let Some(opened) = opened {
            stack.push(opened);
            inside.push(identity);
        }
    }
    Some(())
}

/// Device and inode.
fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// What is there, or where a link leads that does not lead to one of the directories that it is in.
fn followed(path: &Path, inside: &[(u64, u64)]) -> std::io::Result<Metadata> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() && inside.contains(&identity(&metadata)) {
        return Err(std::io::Error::from(Errno::LOOP));
    }
    Ok(metadata)
}

/// Sends one item; a directory comes back opened.
fn hand_over(
    local: PathBuf,
    remote: Vec<u8>,
    metadata: std::io::Result<Metadata>,
    above: Option<Gate>,
    with_xattrs: bool,
    sender: &mpsc::Sender<Walked>,
) -> Option<Option<(fs::ReadDir, Vec<u8>, Gate)>> {
    let mut opened = None;
    let named = above.is_none();
    let described = describe(&local, metadata, named);
    let described = described.and_then(|(metadata, what)| {
        if !with_xattrs || !matches!(what, What::File | What::Directory(_)) {
            return Ok((metadata, what, None, Vec::new()));
        }
        let lists = lists_of(&local, &what)?;
        let xattr_names = local_names(&local).map_err(|error| local_error(&local, &error))?;
        Ok((metadata, what, lists, xattr_names))
    });
    let walked = described.map(|(metadata, what, lists, xattr_names)| {
        if let (What::Directory(gate), Ok(entries)) = (&what, fs::read_dir(&local)) {
            opened = Some((entries, remote.clone(), gate.clone()));
        }
        Item {
            lists,
            xattr_names,
            local: local.clone(),
            remote,
            metadata,
            above,
            what,
        }
    });
    let unreadable =
        matches!(&walked, Ok(Item { what: What::Directory(_), .. }) if opened.is_none());
    sender.blocking_send(walked).ok()?;
    if unreadable {
        let error = fs::read_dir(&local).err();
        let text = error.map_or_else(String::new, |error| local_error(&local, &error));
        sender.blocking_send(Err(text)).ok()?;
    }
    Some(opened)
}

fn describe(
    local: &Path,
    metadata: std::io::Result<Metadata>,
    named: bool,
) -> Result<(Metadata, What), String> {
    let metadata = metadata.map_err(|error| local_error(local, &error))?;
    let kind = metadata.file_type();
    let what = if kind.is_dir() {
        What::Directory(Gate::default())
    } else if kind.is_file() {
        What::File
    } else if named && (kind.is_fifo() || kind.is_char_device() || kind.is_block_device()) {
        What::Stream
    } else if kind.is_symlink() {
        let target = fs::read_link(local).map_err(|error| local_error(local, &error))?;
        What::Symlink(target)
    } else {
        let name = crate::output::escape(local.as_os_str().as_bytes());
        return Err(format!("{name}: neither a file nor a directory, skipped"));
    };
    Ok((metadata, what))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::{Links, What, queue, walk};

    #[test]
    fn directories_come_before_what_they_hold_and_links_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("a/b/file"), "x").unwrap();
        symlink("..", root.join("a/loop")).unwrap();
        let (sender, mut receiver) = queue();
        let missing = directory.path().join("missing");
        walk(
            vec![(root, b"/r".to_vec()), (missing, b"/m".to_vec())],
            Links::FollowNamed,
            false,
            &sender,
        );
        drop(sender);
        let (mut seen, mut errors) = (Vec::new(), Vec::new());
        while let Some(walked) = receiver.blocking_recv() {
            match walked {
                Ok(item) => {
                    let kind = match item.what {
                        What::Directory(_) => 'd',
                        What::File => 'f',
                        What::Stream => 'p',
                        What::Symlink(_) => 'l',
                    };
                    assert_eq!(item.above.is_none(), item.remote == b"/r");
                    seen.push((String::from_utf8(item.remote).unwrap(), kind));
                }
                Err(text) => errors.push(text),
            }
        }
        let at = |path: &str| seen.iter().position(|(seen, _)| seen == path).unwrap();
        assert!(at("/r") < at("/r/a") && at("/r/a") < at("/r/a/b"));
        assert_eq!(seen[at("/r/a/b/file")].1, 'f');
        assert_eq!(seen[at("/r/a/loop")].1, 'l');
        assert_eq!(seen.len(), 5);
        assert!(errors.len() == 1 && errors[0].ends_with("missing: No such file or directory"));
    }

    #[test]
    fn all_links_are_followed_if_that_is_asked_for() {
        let directory = tempfile::tempdir().unwrap();
        let place = |name: &str| directory.path().join(name);
        std::fs::create_dir_all(place("root/a")).unwrap();
        std::fs::create_dir(place("elsewhere")).unwrap();
        std::fs::write(place("elsewhere/file"), "x").unwrap();
        symlink("../../elsewhere", place("root/a/there")).unwrap();
        symlink("..", place("root/a/loop")).unwrap();
        symlink("nowhere", place("root/dangling")).unwrap();
        let (sender, mut receiver) = queue();
        let sources = vec![(place("root"), b"/r".to_vec())];
        walk(sources, Links::Follow, false, &sender);
        drop(sender);
        let (mut seen, mut errors) = (Vec::new(), Vec::new());
        while let Some(walked) = receiver.blocking_recv() {
            match walked {
                Ok(item) => seen.push(String::from_utf8(item.remote).unwrap()),
                Err(text) => errors.push(text),
            }
        }
        seen.sort();
        assert_eq!(seen, ["/r", "/r/a", "/r/a/there", "/r/a/there/file"]);
        errors.sort();
        assert!(errors[0].contains("a/loop: "), "{errors:?}");
        assert!(errors[1].ends_with("dangling: No such file or directory"));
        assert_eq!(errors.len(), 2);
    }

    #[test]
    fn named_links_are_followed_unless_asked_for_or_dangling() {
        let directory = tempfile::tempdir().unwrap();
        let place = |name: &str| directory.path().join(name);
        std::fs::write(place("file"), "x").unwrap();
        symlink("file", place("link")).unwrap();
        symlink("nowhere", place("dangling")).unwrap();
        let null = std::path::PathBuf::from("/dev/null");
        for (source, links, expected) in [
            (place("link"), Links::FollowNamed, "File"),
            (place("link"), Links::Keep, "Symlink"),
            (place("dangling"), Links::FollowNamed, "Symlink"),
            (null, Links::Keep, "Stream"),
        ] {
            let (sender, mut receiver) = queue();
            walk(vec![(source, b"/x".to_vec())], links, false, &sender);
            let item = receiver.blocking_recv().unwrap().unwrap();
            let what = format!("{:?}", item.what);
            assert!(what.starts_with(expected), "{what} is not {expected}");
        }
    }
}
