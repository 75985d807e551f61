//! Selects the part of a backup that is restored, and finds what that needs before a program runs.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cairn_client::{InodeKind, StoragePolicy};

use crate::backup::index::{Index, Named, below, is_name};
use crate::text::escape;

/// With more paths than this, the program restores everything. They must fit into a command line.
const MEMBERS_MAX: usize = 200;

fn is_within(path: &[u8], top: &[u8]) -> bool {
    let rest = path.strip_prefix(top);
    top.is_empty() || rest.is_some_and(|it| matches!(it.first(), None | Some(b'/')))
}

/// Paths below a backup's top, of which none is within another. The empty path is the whole.
#[derive(Debug)]
pub(super) struct Selection(pub(super) Vec<Vec<u8>>);

impl Selection {
    /// An absolute path must be below `top`, the directory that was backed up.
    pub(super) fn parse(typed: &[Vec<u8>], top: &[u8]) -> Result<Self> {
        let mut paths = BTreeSet::new();
        for text in typed {
            let names = text.split(|it| *it == b'/');
            let names = Vec::from_iter(names.filter(|it| !matches!(*it, b"" | b".")));
            let (mut path, shown) = (names.join(&b'/'), escape(text));
            ensure!(
                !text.is_empty() && names.iter().all(|it| is_name(it)),
                "--only '{shown}': name a path within the backup, without `..`"
            );
            if text.starts_with(b"/") {
                let own = top.strip_prefix(b"/").unwrap_or(top);
                ensure!(
                    is_within(&path, own),
                    "--only {shown}: this is a backup of {}; leave out the first slash for a path within it",
                    escape(top)
                );
                path = path.split_off((own.len() + usize::from(!own.is_empty())).min(path.len()));
            }
            paths.insert(path);
        }
        paths.extend(typed.is_empty().then(Vec::new));
        let is_outermost =
            |it: &&Vec<u8>| !paths.iter().any(|top| top != *it && is_within(it, top));
        Ok(Self(paths.iter().filter(is_outermost).cloned().collect()))
    }

    pub(super) fn is_whole(&self) -> bool {
        self.0.iter().any(Vec::is_empty)
    }

    pub(super) fn contains(&self, path: &[u8]) -> bool {
        self.0.iter().any(|it| is_within(path, it))
    }

    /// Whether a name is selected, or is a directory above one that is.
    pub(super) fn needs(&self, path: &[u8]) -> bool {
        self.contains(path) || self.0.iter().any(|it| is_within(it, path))
    }
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The owners, the groups, and the ids in ACLs.
    pub(super) ids: BTreeSet<u32>,
    /// The bytes of one replica.
    pub(super) bytes: u64,
    pub(super) name_count: u64,
    /// By the places of their directories in the program's copy.
    pub(super) policies: Vec<(Vec<u8>, StoragePolicy)>,
    /// The paths that are published one by one: the selection, or all names of a cluster's root.
    pub(super) parts: Vec<Vec<u8>>,
    /// The places that the program must restore; `None` for all.
    pub(super) members: Option<Vec<Vec<u8>>>,
}

impl Plan {
    pub(super) fn of(index: &Index, selection: &Selection, is_for_root: bool) -> Result<Self> {
        let (mut plan, mut entries) = (Self::default(), index.entries()?);
        let (mut members, mut linked) = (Vec::new(), BTreeSet::new());
        let by_name = is_for_root && selection.is_whole();
        while let Some(Named {
            mut entry,
            path,
            depth,
        }) = entries.next()?
        {
            if !selection.needs(&path) {
                continue;
            }
            let is_part = if by_name {
                depth == 1
            } else {
                selection.0.contains(&path)
            };
            if is_part || (entry.stored.is_some() && selection.contains(&path)) {
                members.push(entry.place().to_vec());
            }
            plan.parts.extend(is_part.then_some(path));
            if !entry.is_linked || linked.insert(entry.inode) {
                plan.bytes = plan
                    .bytes
                    .saturating_add(entry.size.saturating_sub(entry.hole_bytes));
            }
            // Only a plain file is moved from the program's copy. Any other name exists twice for a while.
            plan.name_count += if entry.kind == InodeKind::File && !entry.is_linked {
                1
            } else {
                2
            };
            let policy = entry.properties.storage_policy();
            plan.policies
                .extend(policy.map(|it| (entry.place().to_vec(), it)));
            entry.map_ids(|_, id| {
                plan.ids.insert(id);
                id
            });
        }
        if selection.is_whole() {
            return Ok(plan);
        }
        for path in &selection.0 {
            let shown = escape(&below(index.manifest.path.bytes(), path));
            ensure!(
                plan.parts.contains(path),
                "the backup does not have {shown}"
            );
        }
        // tar has the contents of a file only under the name that it met first, which may be any.
        let mut entries = index.entries()?;
        while !linked.is_empty()
            && members.len() <= MEMBERS_MAX
            && let Some(Named { entry, path, .. }) = entries.next()?
        {
            if entry.is_linked && linked.contains(&entry.inode) && !selection.contains(&path) {
                members.push(entry.place().to_vec());
            }
        }
        members.sort();
        members.dedup();
        plan.members = (members.len() <= MEMBERS_MAX).then_some(members);
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::Selection;

    fn parse(typed: &[&str], top: &str) -> Option<String> {
        let typed = Vec::from_iter(typed.iter().map(|it| it.as_bytes().to_vec()));
        let paths = Selection::parse(&typed, top.as_bytes()).ok()?.0;
        String::from_utf8(paths.join(&b',')).ok()
    }

    #[test]
    fn a_path_is_read_as_people_type_it() {
        for typed in ["a/b", "./a/b", "a//b/", "/data/a/b", "a/b/."] {
            assert_eq!(parse(&[typed], "/data").unwrap(), "a/b");
        }
        assert_eq!(parse(&["/a/b"], "/").unwrap(), "a/b");
        assert_eq!(parse(&["a/b", "a.b", "a", "a"], "/data").unwrap(), "a,a.b");
        assert_eq!(parse(&["/data/", "a"], "/data").unwrap(), "");
        for typed in ["", "..", "a/../b", "/a/b", "/database"] {
            assert_eq!(parse(&[typed], "/data"), None, "{typed}");
        }
    }
}
