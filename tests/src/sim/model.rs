//! What clients may rely on: a reference of each client's own directory, and of what all clients share.
//!
//! A client is the only one that changes its directory, so its model is exact, but for names whose last operation has no
//! known outcome: those are set aside as *tainted* and never used again.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::history::History;
use super::power::Expectations;

/// So many datanodes must lose power before bytes that were flushed and not synced may be gone: a pipeline has at least
/// two datanodes.
const LOSSES_MIN: usize = 2;

/// One closed file. No fault may change it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileModel {
    pub(crate) content: Vec<u8>,
}

impl FileModel {
    pub(crate) fn new(content: Vec<u8>) -> Self {
        Self { content }
    }

    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if self.content.len() < end {
            self.content.resize(end, 0);
        }
        self.content[offset..end].copy_from_slice(bytes);
    }
}

/// One client's directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientModel {
    pub(crate) root: String,
    pub(crate) files: BTreeMap<String, FileModel>,
    pub(crate) directories: BTreeSet<String>,
    /// Names about which nothing is known.
    pub(crate) tainted: BTreeSet<String>,
    /// Snapshots by name, each with its own paths.
    pub(crate) snapshots: Vec<(String, ClientModel)>,
}

impl ClientModel {
    pub(crate) fn take_snapshot(&mut self, name: String) {
        let root = format!("{}/.snapshot/{name}", self.root);
        let moved = |path: &String| path.replacen(&self.root, &root, 1);
        let files = self.files.iter();
        let snapshot = Self {
            files: files
                .map(|(path, file)| (moved(path), file.clone()))
                .collect(),
            directories: self.directories.iter().map(moved).collect(),
            tainted: self.tainted.iter().map(moved).collect(),
            snapshots: Vec::new(),
            root,
        };
        self.snapshots.push((name, snapshot));
    }

    pub(crate) fn taint(&mut self, path: &str) {
        self.files.remove(path);
        self.tainted.insert(path.to_owned());
    }

    /// Sets aside a directory with all below it.
    pub(crate) fn taint_tree(&mut self, path: &str) {
        for file in self.below(path) {
            self.taint(&file);
        }
        self.directories.remove(path);
        self.tainted.insert(path.to_owned());
    }

    pub(crate) fn remove_tree(&mut self, path: &str) {
        for file in self.below(path) {
            self.files.remove(&file);
        }
        self.directories.remove(path);
    }

    fn below(&self, path: &str) -> Vec<String> {
        let prefix = format!("{path}/");
        self.files
            .keys()
            .filter(|file| file.starts_with(&prefix))
            .cloned()
            .collect()
    }

    /// Paths that a listing of `directory` must have.
    pub(crate) fn children(&self, directory: &str) -> BTreeSet<String> {
        let prefix = format!("{directory}/");
        let direct = |path: &&String| {
            path.strip_prefix(&prefix)
                .is_some_and(|name| !name.contains('/'))
        };
        self.files
            .keys()
            .chain(&self.directories)
            .filter(direct)
            .cloned()
            .collect()
    }
}

/// What all clients change together.
#[derive(Debug, Default)]
pub(crate) struct SharedModel {
    /// Records appended: their offsets as acknowledged; `None` if the outcome is unknown.
    pub(crate) records: BTreeMap<Vec<u8>, Option<u64>>,
    /// Who made a name that only one can make. A client whose outcome is unknown is `None`.
    pub(crate) claims: BTreeMap<String, Vec<Option<usize>>>,
}

/// All models of a run, shared by its clients and the driver.
#[derive(Clone, Default)]
pub(crate) struct Models {
    pub(crate) clients: Rc<RefCell<Vec<ClientModel>>>,
    pub(crate) shared: Rc<RefCell<SharedModel>>,
    pub(crate) power_losses: Rc<RefCell<Vec<usize>>>,
    pub(crate) history: History,
    pub(crate) expectations: Expectations,
    /// The scenario makes a power loss leave unreadable ranges.
    pub(crate) allows_gaps: bool,
}

impl Models {
    pub(crate) fn power_loss_count(&self) -> usize {
        self.power_losses.borrow().len()
    }

    /// Whether unsynced bytes may be gone that were written after this many power losses.
    pub(crate) fn may_have_lost_since(&self, since: usize) -> bool {
        BTreeSet::from_iter(&self.power_losses.borrow()[since..]).len() >= LOSSES_MIN
    }

    pub(crate) fn may_have_gaps(&self) -> bool {
        self.allows_gaps && self.may_have_lost_since(0)
    }
}
