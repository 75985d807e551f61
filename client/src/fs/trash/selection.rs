//! Chooses the trash entries that a restore brings back, by the rule of ADR 23.
//!
//! The trash also holds what programs deleted in their normal work, and a journal that returns can
//! destroy its database. The choice depends on who wrote a file, on its lifetime and on the order
//! of deletions, never on its name. Tombstones take part, so a repeated restore chooses alike.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::messages::trash::{DeletionKind, Fate, TrashEntry};

use super::history::{Record, depth};

const SECOND_NS: u64 = 1_000_000_000;
/// The longest pause between two runs of one deletion.
const PAUSE_NS_MAX: u64 = 5 * SECOND_NS;
/// The longest pause between two processes that share the removal of one tree.
const SHARED_PAUSE_NS_MAX: u64 = SECOND_NS / 4;
/// A file with a shorter lifetime is taken for a script's temporary file.
const LIFETIME_NS_MIN: u64 = SECOND_NS;
/// The same, if a program that writes other files deleted it.
const WRITER_LIFETIME_NS_MIN: u64 = 3600 * SECOND_NS;
/// An unknown program that deletes a file this soon after its last change may have written it.
const QUIET_NS_MIN: u64 = 5 * SECOND_NS;

/// Selects trash entries. For a restore, the default selects the last deletion of the path or, if
/// the path is a directory that still exists, the last deletion below it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrashFilter {
    /// Only this entry. A restore adds a directory's contents. If the entry lies below the path, it
    /// adds all that the same program deleted in a row.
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

pub(super) type PathTest = dyn Fn(&[u8]) -> bool + Send + Sync;

/// What the user asks for.
#[derive(Clone, Copy, Default)]
pub(super) struct Request<'a> {
    pub(super) path: &'a [u8],
    pub(super) filter: TrashFilter,
    /// The inode at the destination, if there is one.
    pub(super) occupant: Option<u64>,
    /// The path is an existing directory, and is itself the destination.
    pub(super) is_directory: bool,
    /// The destination is another path.
    pub(super) is_moved: bool,
    /// Limits the restore to these paths, and the directories above them.
    pub(super) only: Option<&'a PathTest>,
}

#[derive(Default)]
pub(super) struct Selection<'a> {
    /// What to restore, parents first.
    pub(super) records: Vec<&'a Record>,
    /// Files that belong to it, but whose name a later file had. They may not fit their neighbours.
    pub(super) superseded: Vec<&'a Record>,
    /// How many other deleted names match the request and stay in the trash.
    pub(super) left_count: usize,
    /// The replaced versions that match the request and stay in the trash, newest first.
    pub(super) replaced: Vec<&'a Record>,
}

/// The last record of a name, if one command removed it together with `file`.
pub(super) fn deleted_with<'a>(file: &Record, records: &'a [Record]) -> Option<&'a Record> {
    let beside = records
        .iter()
        .filter(|it| it.entry.directory == file.entry.directory);
    let last = beside.max_by_key(|it| (it.entry.deleted_ns, it.entry.id))?;
    let is_together = (last.details.run_ns != 0 && last.details.run_ns == file.details.run_ns)
        || (last.details.kind() == DeletionKind::Plain
            && last.end_ns().abs_diff(file.end_ns()) <= PAUSE_NS_MAX);
    let has_coexisted = last.entry.attributes.btime_ns <= file.end_ns()
        && file.entry.attributes.btime_ns <= last.end_ns();
    (is_together && has_coexisted && !last.entry.is_replaced).then_some(last)
}

/// Records are referred to by their index, which orders them by time.
type Indexes = BTreeSet<usize>;

/// `records` is the complete history of the path.
pub(super) fn select<'a>(records: &'a [Record], request: Request<'_>) -> Selection<'a> {
    let selector = Selector::new(records, request);
    let Request { filter, .. } = request;
    let last = selector.last_deletion();
    let mut chosen = last.map(|it| selector.deletion(it)).unwrap_or_default();
    if filter.id.is_none() && filter != TrashFilter::default() {
        chosen.extend(selector.losses());
    }
    selector.finish(chosen, last)
}

struct Selector<'a, 'r> {
    request: Request<'r>,
    /// Oldest first.
    records: Vec<&'a Record>,
    /// For each record, the next deletion of its directory.
    parents: Vec<Option<usize>>,
    /// For each record, when its name was created. A replacement by a rename keeps the name.
    named_ns: Vec<u64>,
    /// For each record, the first record of its run.
    run_of: Vec<usize>,
    /// The deleted names of each run that match the request.
    runs: BTreeMap<usize, Vec<usize>>,
    /// The runs that removed directories together with their files.
    recursive_runs: Indexes,
}

impl<'a, 'r> Selector<'a, 'r> {
    fn new(records: &'a [Record], request: Request<'r>) -> Self {
        let mut records = Vec::from_iter(records);
        records.sort_by_key(|it| (it.entry.deleted_ns, it.entry.id));
        let mut directories = BTreeMap::new();
        for (index, record) in records.iter().enumerate().filter(|it| it.1.is_directory()) {
            directories.insert((record.inode(), record.entry.deleted_ns), index);
        }
        let mut selector = Self {
            request,
            named_ns: times_of_naming(&records),
            records,
            parents: Vec::new(),
            run_of: Vec::new(),
            runs: BTreeMap::new(),
            recursive_runs: Indexes::new(),
        };
        let mut firsts = BTreeMap::new();
        for (index, Record { entry, details }) in selector.records.iter().enumerate() {
            let later = (entry.directory, entry.deleted_ns)..=(entry.directory, u64::MAX);
            let parent = directories.range(later).next().map(|it| *it.1);
            // A directory that was restored into its former child would make a cycle.
            let parent =
                parent.filter(|&it| selector.records[it].entry.path.len() < entry.path.len());
            selector.parents.push(parent);
            selector.run_of.push(match parent {
                // The sweep records a tree's contents after the tree, with the same time.
                Some(parent) if parent < index => selector.run_of[parent],
                _ if details.run_ns == 0 => index,
                _ => *firsts
                    .entry((entry.deleter, details.run_ns))
                    .or_insert(index),
            });
        }
        for (index, record) in selector.records.iter().enumerate() {
            let run = selector.run_of[index];
            // A writer's run ends whenever it writes, which may be in the middle of a tree.
            let is_whole = record.details.kind() == DeletionKind::Plain && !record.is_directory();
            if record.entry.is_tree || (is_whole && selector.parent_in_run(index).is_some()) {
                selector.recursive_runs.insert(run);
            }
            if !record.entry.is_replaced && selector.matches(index) {
                selector.runs.entry(run).or_default().push(index);
            }
        }
        selector
    }

    fn matches(&self, index: usize) -> bool {
        let Request {
            path, filter, only, ..
        } = self.request;
        let entry = &self.records[index].entry;
        depth(&entry.path) >= depth(path)
            && TrashFilter { id: None, ..filter }.matches(entry)
            && only.is_none_or(|only| only(&entry.path))
    }

    fn is_at_path(&self, index: usize) -> bool {
        self.records[index].entry.path == self.request.path
    }

    fn ancestors(&self, index: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.parents[index], |&it| self.parents[it])
    }

    fn parent_in_run(&self, index: usize) -> Option<usize> {
        self.parents[index].filter(|&it| self.run_of[it] == self.run_of[index])
    }

    /// The topmost name that the same run removed, of this one and its directories.
    fn top(&self, index: usize) -> usize {
        std::iter::successors(Some(index), |&it| self.parent_in_run(it))
            .last()
            .unwrap_or(index)
    }

    /// Whether the program that deleted it, or the tree around it, had written it or may have.
    fn is_temporary(&self, index: usize) -> bool {
        let top = self.records[self.top(index)];
        match top.details.kind() {
            DeletionKind::OwnFile => true,
            DeletionKind::Unknown => !top.is_directory() && quiet_ns(top) < QUIET_NS_MIN,
            DeletionKind::Plain | DeletionKind::ByWriter => false,
        }
    }

    /// Whether it existed at the time of `--since`, or lived too long for a by-product.
    fn is_established(&self, index: usize) -> bool {
        let record = self.records[index];
        let lifetime_ns_min = match record.details.kind() {
            DeletionKind::ByWriter | DeletionKind::OwnFile => WRITER_LIFETIME_NS_MIN,
            DeletionKind::Plain | DeletionKind::Unknown => LIFETIME_NS_MIN,
        };
        record.end_ns().saturating_sub(self.named_ns[index]) >= lifetime_ns_min
            || self
                .request
                .filter
                .since_ns
                .is_some_and(|since| self.named_ns[index] < since)
    }

    /// Whether its deletion can be one that the user wants to undo without naming it.
    fn is_candidate(&self, index: usize) -> bool {
        !matches!(self.records[index].fate(), Fate::Purged | Fate::Foreign)
            && !self.is_temporary(index)
    }

    fn is_by_writer(&self, index: usize) -> bool {
        matches!(
            self.records[index].details.kind(),
            DeletionKind::ByWriter | DeletionKind::OwnFile
        )
    }

    /// The record that the user names, or else the last one of the last deletion below the path.
    fn last_deletion(&self) -> Option<usize> {
        let Request {
            filter,
            occupant,
            is_directory,
            ..
        } = self.request;
        let newest_first = (0..self.records.len()).rev().filter(|&it| {
            let record = self.records[it];
            let is_elsewhere = self.is_at_path(it)
                && record.fate() == Fate::Restored
                && occupant != Some(record.inode());
            self.matches(it) && !is_elsewhere
        });
        if let Some(id) = filter.id {
            return newest_first
                .clone()
                .find(|&it| self.records[it].entry.id == id);
        }
        let named = newest_first.clone().find(|&it| self.is_at_path(it));
        if !is_directory && self.request.only.is_none() {
            return named;
        }
        // An empty directory adds nothing to the one that exists, unless it is that one.
        let named = named.filter(|&it| {
            self.parents.contains(&Some(it)) || occupant == Some(self.records[it].inode())
        });
        let mut below = newest_first.filter(|&it| {
            !self.is_at_path(it) && !self.records[it].entry.is_replaced && self.is_candidate(it)
        });
        let last = below
            .clone()
            .find(|&it| !self.is_by_writer(it) || self.is_established(it));
        match (named, last) {
            (Some(named), Some(last)) if self.run_of[named] == self.run_of[last] => Some(named),
            _ => named.max(last).or_else(|| below.next()),
        }
    }

    /// The records of the deletion that ended with `last`.
    fn deletion(&self, last: usize) -> Indexes {
        let is_named = self.is_at_path(last);
        let is_explicit = is_named || self.request.filter.id.is_some();
        let is_within = |it: &usize| !is_named || self.ancestors(*it).any(|above| above == last);
        let own_run = self
            .runs
            .get(&self.run_of[last])
            .into_iter()
            .flatten()
            .copied();
        let mut chosen: Indexes = own_run
            .filter(|it| is_within(it) && (is_explicit || !self.is_temporary(*it)))
            .collect();
        chosen.insert(last);
        if is_explicit && !is_named {
            return chosen;
        }
        let mut span = self.span(&chosen);
        let mut earlier = Vec::from_iter(self.runs.values().filter(|run| run.last() < Some(&last)));
        earlier.sort_by_key(|run| Reverse(run.last()));
        for run in earlier {
            let members = run
                .iter()
                .copied()
                .filter(|it| is_within(it) && self.may_join(*it, last, &chosen));
            let mut members = Indexes::from_iter(members);
            // `rm -r d/*; rm -r d`, `xargs rm -r` and concurrent removals all share one tree.
            let pause_ns = span.begin_ns.saturating_sub(self.span(&members).end_ns);
            let established = members
                .iter()
                .filter(|&&it| self.is_established(it))
                .count();
            if pause_ns > 0 && (pause_ns > SHARED_PAUSE_NS_MAX || established < 2) {
                let is_complete = |it: usize| {
                    chosen.contains(&it) && self.recursive_runs.contains(&self.run_of[it])
                };
                members.retain(|&it| !self.ancestors(it).any(is_complete));
            }
            let other = self.span(&members);
            let pause_ns = span.begin_ns.saturating_sub(other.end_ns);
            // All names of a deletion existed at one instant, and for longer than the pause.
            if pause_ns <= other.age_ns.min(PAUSE_NS_MAX) && span.born_ns <= other.end_ns {
                span.begin_ns = span.begin_ns.min(other.begin_ns);
                span.born_ns = span.born_ns.max(other.born_ns);
                chosen.extend(members);
            }
        }
        chosen
    }

    /// Whether a record of an earlier run can be part of the deletion that ended with `last`.
    fn may_join(&self, index: usize, last: usize, chosen: &Indexes) -> bool {
        let is_in_tree = self.ancestors(index).any(|it| chosen.contains(&it));
        let is_unknown = |it: usize| self.records[it].details.kind() == DeletionKind::Unknown;
        self.records[index].entry.deleter == self.records[last].entry.deleter
            && (!self.is_temporary(index) || (is_unknown(index) && is_unknown(last) && is_in_tree))
            && (!self.is_by_writer(index) || self.is_by_writer(last))
    }

    fn span(&self, indexes: &Indexes) -> Span {
        let mut span = Span {
            begin_ns: u64::MAX,
            end_ns: 0,
            born_ns: 0,
            age_ns: 0,
        };
        for &index in indexes {
            let record = self.records[index];
            span.begin_ns = span.begin_ns.min(record.end_ns());
            span.end_ns = span.end_ns.max(record.end_ns());
            span.born_ns = span.born_ns.max(record.entry.attributes.btime_ns);
            span.age_ns = span.age_ns.max(match self.is_temporary(index) {
                true => quiet_ns(record),
                false => record.lifetime_ns(),
            });
        }
        span
    }

    /// The records of every run that deleted an established file.
    fn losses(&self) -> impl Iterator<Item = usize> {
        let is_loss = |&it: &usize| self.is_candidate(it) && self.is_established(it);
        let runs = self
            .runs
            .values()
            .filter(move |run| run.iter().any(is_loss));
        runs.flatten().copied().filter(|&it| !self.is_temporary(it))
    }

    /// Adds the deleted directories that the chosen records need.
    fn add_parents(&self, chosen: &mut Indexes) {
        let kept = self
            .records
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_directory() && it.fate() == Fate::Kept);
        let kept: BTreeMap<u64, usize> = kept.map(|(index, it)| (it.inode(), index)).collect();
        let mut pending = Vec::from_iter(
            chosen
                .iter()
                .copied()
                .filter(|&it| self.records[it].fate() == Fate::Kept),
        );
        while let Some(index) = pending.pop() {
            let parent = kept.get(&self.records[index].entry.directory);
            pending.extend(parent.filter(|&&it| chosen.insert(it)));
        }
    }

    /// Keeps the last version of each path. Two versions of a directory are not mixed.
    fn keep_last_versions(&self, chosen: &mut Indexes, last: Option<usize>) {
        let filled: BTreeSet<u64> = chosen
            .iter()
            .map(|&it| self.records[it].entry.directory)
            .collect();
        let mut ordered = Vec::from_iter(chosen.iter().copied());
        ordered.sort_by_cached_key(|&it| (depth(&self.records[it].entry.path), Reverse(it)));
        let (mut taken, mut dropped) = (BTreeMap::new(), BTreeSet::new());
        for index in ordered {
            let record = self.records[index];
            // What a user purged counts as missing only from a tree.
            let is_unwanted = record.fate() == Fate::Purged
                && Some(index) != last
                && self.parents[index].is_none_or(|it| !chosen.contains(&it));
            let later = taken.get(&record.entry.path).copied();
            if is_unwanted || later.is_some() || dropped.contains(&record.entry.directory) {
                chosen.remove(&index);
                dropped.extend((later != Some(record.inode())).then_some(record.inode()));
            } else if !record.is_directory() || filled.contains(&record.inode()) {
                taken.insert(&record.entry.path, record.inode());
            }
        }
    }

    fn finish(&self, mut chosen: Indexes, last: Option<usize>) -> Selection<'a> {
        self.add_parents(&mut chosen);
        self.keep_last_versions(&mut chosen, last);
        // A tree that goes elsewhere, or an older version, does not meet the files of its successor.
        let is_apart = self.request.is_moved || self.request.filter.id.is_some();
        let key = |it: &'a Record| (is_apart.then_some(it.entry.directory), &it.entry.path);
        let newest: BTreeMap<_, usize> = self.records.iter().map(|it| key(it)).zip(0..).collect();
        let is_kept = |index: usize| self.records[index].fate() == Fate::Kept;
        let mut selection = Selection {
            left_count: self
                .runs
                .values()
                .flatten()
                .filter(|&&it| is_kept(it) && !chosen.contains(&it))
                .count(),
            ..Selection::default()
        };
        if self.request.is_directory {
            let left = (0..self.records.len())
                .rev()
                .filter(|&it| is_kept(it) && self.matches(it) && !chosen.contains(&it));
            selection.replaced = left
                .map(|it| self.records[it])
                .filter(|it| it.entry.is_replaced)
                .collect();
        }
        for index in chosen {
            let record = self.records[index];
            let is_superseded = newest[&key(record)] != index && !record.is_directory();
            if is_superseded && is_kept(index) && !self.is_at_path(index) {
                selection.superseded.push(record);
            } else {
                selection.records.push(record);
            }
        }
        selection
            .records
            .sort_by_cached_key(|it| (depth(&it.entry.path), Reverse(it.entry.id)));
        selection
    }
}

fn times_of_naming(records: &[&Record]) -> Vec<u64> {
    let mut replaced = BTreeMap::new();
    let mut times = Vec::new();
    for Record { entry, .. } in records {
        let key = (entry.directory, &entry.path);
        let named_ns = replaced
            .remove(&key)
            .unwrap_or(u64::MAX)
            .min(entry.attributes.btime_ns);
        replaced.extend(entry.is_replaced.then_some((key, named_ns)));
        times.push(named_ns);
    }
    times
}

/// The times of a set of records.
struct Span {
    /// The first and the last deletion.
    begin_ns: u64,
    end_ns: u64,
    /// The last creation.
    born_ns: u64,
    /// The longest that one of them had lasted.
    age_ns: u64,
}

/// The time from a file's last change to its deletion.
fn quiet_ns(record: &Record) -> u64 {
    record.end_ns().abs_diff(record.entry.attributes.mtime_ns)
}

#[cfg(test)]
mod tests;
