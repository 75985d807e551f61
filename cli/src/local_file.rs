//! Files on the local disk that appear under their names complete, or not at all.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use cairn_transfer::paths::partial_name;

/// What a local path means to somebody who writes to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A name that is given, or taken over, when the file is complete.
    File(PathBuf),
    /// A pipe, a device, or a file that this process was handed open: written in place.
    Stream(PathBuf),
}

impl Target {
    /// Follows symbolic links, as cp does; a link that leads nowhere is its own target. Blocks.
    pub(crate) fn find(path: &Path) -> Self {
        let link = fs::read_link(path);
        let Ok(metadata) = fs::metadata(path) else {
            return Self::File(path.to_path_buf());
        };
        // `/dev/stdout` and the like: what they name may have another name, or none.
        let handed = link.as_ref().is_ok_and(|to| to.starts_with("/proc"))
            || path
                .parent()
                .and_then(|directory| directory.canonicalize().ok())
                .is_some_and(|directory| directory.starts_with("/proc"));
        let regular = metadata.is_file() || metadata.is_dir();
        if !regular || (handed && metadata.is_file()) {
            return Self::Stream(path.to_path_buf());
        }
        match link.and_then(|_| fs::canonicalize(path)) {
            Ok(real) if metadata.is_file() => Self::File(real),
            _ => Self::File(path.to_path_buf()),
        }
    }
}

/// A file that is being written beside its final name; dropping it removes it.
#[derive(Debug)]
pub(crate) struct Unnamed {
    file: File,
    temporary: Option<PathBuf>,
    name: PathBuf,
}

impl Unnamed {
    /// Makes it where `target` says. Blocks.
    pub(crate) fn create(target: &Target) -> io::Result<Self> {
        let name = match target {
            Target::File(name) => name.as_path(),
            Target::Stream(name) => return Self::existing(name),
        };
        let hidden = partial_name(name.file_name().unwrap_or_default().as_bytes());
        let temporary = name.with_file_name(OsStr::from_bytes(&hidden));
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).open(&temporary)?;
        Ok(Self {
            file,
            temporary: Some(temporary),
            name: name.to_path_buf(),
        })
    }

    /// What takes bytes as they come has no other name meanwhile.
    fn existing(name: &Path) -> io::Result<Self> {
        Ok(Self {
            file: OpenOptions::new().write(true).truncate(true).open(name)?,
            temporary: None,
            name: name.to_path_buf(),
        })
    }

    /// Adds bytes. Blocks.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    /// Gives it its name, in place of any file that has it. Blocks.
    pub(crate) fn name(mut self) -> io::Result<()> {
        if let Some(temporary) = &self.temporary {
            fs::rename(temporary, &self.name)?;
        }
        self.temporary = None;
        Ok(())
    }
}

impl Drop for Unnamed {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            // Nothing depends on it; what cannot be removed is recognised by its name.
            let _ = fs::remove_file(temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Target, Unnamed};

    fn names(directory: &std::path::Path) -> Vec<String> {
        let entries = std::fs::read_dir(directory).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }

    #[test]
    fn a_file_appears_complete_or_not_at_all() {
        let directory = tempfile::tempdir().unwrap();
        let name = directory.path().join("x");
        let mut file = Unnamed::create(&Target::find(&name)).unwrap();
        file.write(b"half").unwrap();
        assert!(!name.exists());
        drop(file);
        assert!(names(directory.path()).is_empty());

        let mut file = Unnamed::create(&Target::find(&name)).unwrap();
        file.write(b"whole").unwrap();
        file.name().unwrap();
        assert_eq!(std::fs::read(&name).unwrap(), b"whole");
        assert_eq!(names(directory.path()), ["x"]);
    }

    #[test]
    fn links_are_followed_and_devices_written_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let place = |name: &str| directory.path().join(name);
        std::fs::write(place("file"), "").unwrap();
        for (link, to) in [("link", "file"), ("again", "link"), ("dangling", "nowhere")] {
            std::os::unix::fs::symlink(to, place(link)).unwrap();
        }
        let file = Target::File(place("file").canonicalize().unwrap());
        assert_eq!(Target::find(&place("link")), file);
        assert_eq!(Target::find(&place("again")), file);
        for own in ["dangling", "none", "."] {
            assert_eq!(Target::find(&place(own)), Target::File(place(own)));
        }
        let null = std::path::Path::new("/dev/null");
        assert_eq!(Target::find(null), Target::Stream(null.to_path_buf()));
        let mut device = Unnamed::create(&Target::find(null)).unwrap();
        device.write(b"gone").unwrap();
        device.name().unwrap();
        assert!(!std::fs::metadata(null).unwrap().is_file());
    }
}
