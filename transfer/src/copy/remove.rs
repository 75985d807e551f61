//! Removes local files that were uploaded: those alone, and only as they were uploaded. What appeared or changed since it was
//! looked at is in no cluster, so it stays and is told.
//!
//! Between the last look at a file and its removal is a moment in which nothing can be noticed; a program that keeps a file open
//! can write to it even later. Both are the caller's to avoid.

use std::path::PathBuf;
use std::{fs, io};

use rustix::fs::CWD;

use crate::local::describe_at;
use crate::paths::{ends_in_dots, local};
use crate::text::local_error;
use crate::tree::Stamp;

/// The path of a source that is in the cluster, and what it was before it was read.
type Stored = (Vec<u8>, Stamp);

/// Removes what is stored, and tells what had to stay. Of a symbolic link among the `named`, the link goes and what it leads to
/// stays. Blocks.
pub(crate) fn remove_stored(named: Vec<PathBuf>, mut stored: Vec<Stored>) -> Vec<String> {
    let links: Vec<PathBuf> = named.into_iter().filter(|path| path.is_symlink()).collect();
    // What is in a directory has a longer path than the directory, and comes before it.
    stored.sort_by(|a, b| b.0.cmp(&a.0));
    let mut left = Vec::new();
    for (name, stamp) in stored {
        let path = local(&name);
        let removed = match links.iter().find(|link| path.starts_with(link)) {
            Some(link) if *link != path => Ok(()),
            // Of `a/.` only the contents were copied.
            _ if ends_in_dots(&name) => Ok(()),
            link => remove(&name, stamp, link.is_some()),
        };
        left.extend(removed.err().map(|error| local_error(&path, &error)));
    }
    left
}

fn remove(path: &[u8], stamp: Stamp, is_link: bool) -> io::Result<()> {
    let has_stamp = |follows| describe_at(CWD, path, follows).map(|it| it.stamp() == stamp);
    if !(has_stamp(false)? || is_link && has_stamp(true)?) {
        return Err(io::Error::other(
            "has changed since it was read, and was not removed",
        ));
    }
    match is_link || stamp.contents.is_some() {
        true => fs::remove_file(local(path)),
        false => fs::remove_dir(local(path)),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::{Path, PathBuf};

    use super::{CWD, Stored, describe_at, remove_stored};

    /// What an upload of these would have stored.
    fn stored(sources: &[PathBuf], follows: bool) -> Vec<Stored> {
        let mut all = Vec::new();
        for path in sources {
            let entry = describe_at(CWD, path.as_os_str().as_encoded_bytes(), follows).unwrap();
            all.push((entry.name.clone(), entry.stamp()));
            if entry.is_directory() {
                all.extend(
                    fs::read_dir(path)
                        .unwrap()
                        .flat_map(|it| stored(&[it.unwrap().path()], false)),
                );
            }
        }
        all
    }

    fn tree(at: &Path) {
        fs::create_dir_all(at.join("a/b")).unwrap();
        fs::write(at.join("a/b/file"), "x").unwrap();
        fs::write(at.join("a/other"), "y").unwrap();
        symlink("nowhere", at.join("a/link")).unwrap();
    }

    #[test]
    fn all_that_was_stored_goes() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        tree(&root);
        fs::hard_link(root.join("a/other"), root.join("twin")).unwrap();
        let all = stored(std::slice::from_ref(&root), true);
        assert_eq!(remove_stored(vec![root.clone()], all), [""; 0]);
        assert!(!root.exists());
    }

    #[test]
    fn what_came_or_changed_since_stays() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("root");
        tree(&root);
        let all = stored(std::slice::from_ref(&root), true);
        fs::write(root.join("a/b/new"), "new").unwrap();
        fs::write(root.join("a/other"), "y and more").unwrap();
        let left = remove_stored(vec![root.clone()], all);
        let place = |name: &str, why: &str| format!("{}: {why}", root.join(name).display());
        let (full, changed) = (
            "Directory not empty",
            "has changed since it was read, and was not removed",
        );
        let mut expected = [
            format!("{}: {full}", root.display()),
            place("a", full),
            place("a/b", full),
            place("a/other", changed),
        ];
        expected.reverse();
        assert_eq!(left, expected);
        assert_eq!(fs::read(root.join("a/b/new")).unwrap(), b"new");
        assert_eq!(fs::read(root.join("a/other")).unwrap(), b"y and more");
        assert!(!root.join("a/b/file").exists() && !root.join("a/link").is_symlink());
    }

    #[test]
    fn another_file_under_the_name_stays() {
        let directory = tempfile::tempdir().unwrap();
        let (file, newer) = (directory.path().join("f"), directory.path().join("g"));
        fs::write(&file, "old").unwrap();
        let all = stored(std::slice::from_ref(&file), true);
        let time = fs::metadata(&file).unwrap().modified().unwrap();
        fs::write(&newer, "new").unwrap();
        let times = fs::FileTimes::new().set_modified(time);
        let opened = fs::File::options().write(true).open(&newer).unwrap();
        opened.set_times(times).unwrap();
        fs::rename(&newer, &file).unwrap();
        assert_eq!(remove_stored(vec![file.clone()], all).len(), 1);
        assert_eq!(fs::read(&file).unwrap(), b"new");
    }

    #[test]
    fn of_a_named_link_the_link_goes() {
        let directory = tempfile::tempdir().unwrap();
        let place = |name: &str| directory.path().join(name);
        tree(&place("root"));
        symlink("root", place("to-tree")).unwrap();
        symlink("root/a/other", place("to-file")).unwrap();
        symlink("root", place("kept-as-link")).unwrap();
        for (links, names) in [
            (true, vec!["to-tree", "to-file"]),
            (false, vec!["kept-as-link"]),
        ] {
            let named: Vec<PathBuf> = names.iter().map(|name| place(name)).collect();
            let all = stored(&named, links);
            assert_eq!(remove_stored(named.clone(), all), [""; 0]);
            assert!(named.iter().all(|path| !path.is_symlink()));
        }
        assert!(place("root/a/b/file").exists() && place("root/a/other").exists());
    }
}
