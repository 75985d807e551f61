//! Chooses the trash entries that a restore brings back.
//!
//! The trash also holds what programs deleted on purpose long before, such as a database's journal,
//! so a restore without a filter undoes only the last deletion. `rm -r` on a mount deletes name by
//! name; its entries are recognised by their deleter and by the short pauses between them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::trash::TrashEntry;

/// The longest pause between two entries of one deletion.
const PAUSE_NS_MAX: u64 = 5_000_000_000;

/// Selects trash entries. For a restore, the default selects the last deletion of the path or, if
/// the path is a directory that still exists, the last deletion below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrashFilter {
    /// Only this entry. A restore needs it to be at the path, and adds a directory's contents.
    pub id: Option<u64>,
    /// Only what this user deleted.
    pub deleter: Option<u32>,
    /// Only what was deleted at or after this time, in nanoseconds since 1970.
    pub since_ns: Option<u64>,
}

impl TrashFilter {
    /// Whether the entry meets all conditions.
    pub fn matches(&self, entry: &TrashEntry) -> bool {
        self.id.is_none_or(|id| id == entry.id)
            && self.deleter.is_none_or(|uid| uid == entry.deleter)
            && self.since_ns.is_none_or(|since| since <= entry.deleted_ns)
    }
}

pub(super) fn depth(path: &[u8]) -> usize {
    path.split(|&byte| byte == b'/')
        .filter(|name| !name.is_empty())
        .count()
}

pub(super) fn is_directory(entry: &TrashEntry) -> bool {
    entry.attributes.kind() == InodeKind::Directory
}

/// The entries to restore out of a complete listing of `path`, parents first. `exists`: a directory
/// has that path now.
pub(super) fn to_restore<'a>(
    entries: &'a [TrashEntry],
    path: &[u8],
    filter: TrashFilter,
    exists: bool,
) -> Vec<&'a TrashEntry> {
    let directories: Directories = entries
        .iter()
        .filter(|entry| is_directory(entry))
        .map(|entry| (entry.attributes.inode, entry))
        .collect();
    let top = depth(path);
    let mut newest_first: Vec<_> = entries.iter().filter(|it| depth(&it.path) >= top).collect();
    newest_first.sort_by_key(|entry| Reverse((entry.deleted_ns, entry.id)));
    let at_path = newest_first
        .iter()
        .copied()
        .find(|it| it.path == path && filter.matches(it));
    // The name of a replaced file is taken, so it comes back only if it is asked for.
    newest_first.retain(|entry| !entry.is_replaced);
    let mut selected = if filter.id.is_none() && filter != TrashFilter::default() {
        let mut all = newest_first;
        all.retain(|entry| filter.matches(entry));
        all
    } else {
        let of_path = at_path.map(|last| deletion(last, true, &newest_first, &directories));
        let last_ns = newest_first.first().map_or(0, |it| it.deleted_ns);
        let is_last = at_path.is_some_and(|it| it.deleted_ns >= last_ns);
        // An empty directory adds nothing to the one that exists.
        match of_path {
            Some(all) if (all.len() > 1 && is_last) || !exists || filter.id.is_some() => all,
            _ if filter.id.is_some() => Vec::new(),
            _ => {
                newest_first.retain(|entry| entry.path != path);
                let last = newest_first.first();
                last.map_or_else(Vec::new, |last| {
                    deletion(last, false, &newest_first, &directories)
                })
            }
        }
    };
    let mut paths = BTreeSet::new();
    selected.retain(|entry| paths.insert(&entry.path) || is_directory(entry));
    add_parents(&mut selected, &directories);
    selected.sort_by_cached_key(|entry| (depth(&entry.path), Reverse(entry.id)));
    selected
}

/// The entries of deleted directories, by inode.
type Directories<'a> = BTreeMap<u64, &'a TrashEntry>;

/// The entries of the deletion that ended with `last`, newest first for each path. With
/// `only_contents` they are `last` and what was in it.
fn deletion<'a>(
    last: &'a TrashEntry,
    only_contents: bool,
    newest_first: &[&'a TrashEntry],
    directories: &Directories<'a>,
) -> Vec<&'a TrashEntry> {
    let mut run = Vec::new();
    let mut begin_ns = last.deleted_ns;
    for &entry in newest_first {
        if entry.deleter == last.deleter && entry.deleted_ns <= last.deleted_ns {
            if begin_ns - entry.deleted_ns > PAUSE_NS_MAX {
                break;
            }
            begin_ns = entry.deleted_ns;
            run.push(entry);
        }
    }
    run.sort_by_cached_key(|entry| depth(&entry.path));
    let mut selected = Vec::from_iter(only_contents.then_some(last));
    let mut parents = BTreeSet::from_iter(only_contents.then_some(last.attributes.inode));
    let mut paths = BTreeSet::new();
    let in_run: BTreeSet<u64> = run.iter().map(|entry| entry.id).collect();
    for entry in run {
        let belongs = match directories.get(&entry.directory) {
            Some(parent) if parents.contains(&entry.directory) => {
                !parent.is_tree || parent.deleted_ns == entry.deleted_ns
            }
            Some(parent) => !only_contents && !in_run.contains(&parent.id),
            None => !only_contents,
        };
        if belongs && paths.insert(&entry.path) {
            parents.insert(entry.attributes.inode);
            selected.push(entry);
        }
    }
    selected
}

fn add_parents<'a>(selected: &mut Vec<&'a TrashEntry>, directories: &Directories<'a>) {
    let mut ids: BTreeSet<u64> = selected.iter().map(|entry| entry.id).collect();
    let mut next = 0;
    while let Some(entry) = selected.get(next) {
        if let Some(parent) = directories.get(&entry.directory)
            && ids.insert(parent.id)
        {
            selected.push(parent);
        }
        next += 1;
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::Attributes;

    use super::*;

    /// Each row is the path, the inode, the directory's inode, the second of the deletion, and flags:
    /// `d`irectory, `t`ree, `r`eplaced, by an`o`ther user. Ids count from 1.
    fn trash(rows: &[(&str, u64, u64, u64, &str)]) -> Vec<TrashEntry> {
        let entry = |(&(path, inode, directory, second, flags), id): (
            &(&str, u64, u64, u64, &str),
            u64,
        )| {
            let kind = if flags.contains('d') {
                InodeKind::Directory
            } else {
                InodeKind::File
            };
            TrashEntry {
                id,
                path: path.into(),
                directory,
                attributes: Attributes {
                    inode,
                    kind: kind as i32,
                    ..Attributes::default()
                },
                deleter: flags.contains('o').into(),
                deleted_ns: second * 1_000_000_000,
                is_replaced: flags.contains('r'),
                is_tree: flags.contains('t'),
                ..TrashEntry::default()
            }
        };
        rows.iter().zip(1..).map(entry).collect()
    }

    fn ids(entries: &[TrashEntry], path: &str, filter: TrashFilter, exists: bool) -> Vec<u64> {
        let selected = to_restore(entries, path.as_bytes(), filter, exists);
        selected.iter().map(|entry| entry.id).collect()
    }

    #[test]
    fn a_tree_comes_back_without_what_was_deleted_from_it_a_moment_before() {
        let entries = trash(&[
            ("/d/journal", 3, 2, 99, ""),
            ("/d", 2, 1, 100, "dt"),
            ("/d/db", 4, 2, 100, ""),
        ]);
        assert_eq!(ids(&entries, "/d", TrashFilter::default(), false), [2, 3]);
        assert_eq!(ids(&entries, "/", TrashFilter::default(), true), [2, 3]);
    }

    #[test]
    fn a_removal_name_by_name_reaches_back_to_the_first_long_pause() {
        let entries = trash(&[
            ("/d/old", 3, 2, 10, ""),
            ("/d/a", 4, 2, 90, ""),
            ("/d/s/b", 6, 5, 94, ""),
            ("/d/theirs", 7, 2, 95, "o"),
            ("/d/s", 5, 2, 98, "d"),
            ("/d", 2, 1, 100, "d"),
        ]);
        assert_eq!(
            ids(&entries, "/d", TrashFilter::default(), false),
            [6, 5, 2, 3]
        );
    }

    #[test]
    fn a_file_comes_back_in_its_last_version_or_the_one_asked_for_with_its_parents() {
        let entries = trash(&[
            ("/d/f", 3, 2, 10, "r"),
            ("/d/f", 4, 2, 20, ""),
            ("/d", 2, 1, 30, "d"),
        ]);
        let id = |id| TrashFilter {
            id: Some(id),
            ..TrashFilter::default()
        };
        assert_eq!(ids(&entries, "/d/f", TrashFilter::default(), false), [3, 2]);
        assert_eq!(ids(&entries, "/d/f", id(1), false), [3, 1]);
        assert_eq!(ids(&entries, "/d/f", id(3), false), [0; 0]);
    }

    #[test]
    fn a_filter_selects_the_last_version_of_all_that_a_user_deleted_since_a_time() {
        let entries = trash(&[
            ("/early", 2, 1, 5, ""),
            ("/f", 3, 1, 10, ""),
            ("/theirs", 4, 1, 50, "o"),
            ("/g", 5, 1, 60, ""),
            ("/f", 6, 1, 200, ""),
            ("/saved", 7, 1, 300, "r"),
        ]);
        let filter = TrashFilter {
            id: None,
            deleter: Some(0),
            since_ns: Some(10_000_000_000),
        };
        assert_eq!(ids(&entries, "/", filter, true), [5, 4]);
    }

    #[test]
    fn an_emptied_entry_of_an_existing_directory_does_not_hide_a_later_deletion_in_it() {
        let entries = trash(&[("/d", 2, 1, 10, "dt"), ("/d/f", 4, 3, 100, "")]);
        assert_eq!(ids(&entries, "/d", TrashFilter::default(), true), [2]);
    }

    #[test]
    fn an_older_directory_of_the_same_name_does_not_hide_a_later_deletion() {
        let entries = trash(&[
            ("/d", 2, 1, 10, "dt"),
            ("/d/f", 3, 2, 10, ""),
            ("/d/f", 5, 4, 100, ""),
        ]);
        assert_eq!(ids(&entries, "/d", TrashFilter::default(), true), [3]);
        assert_eq!(
            ids(&entries[..2], "/d", TrashFilter::default(), true),
            [1, 2]
        );
    }
}
