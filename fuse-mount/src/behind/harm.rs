//! Files and directories of which a change was lost after the call that made it had returned: their next fsync fails.

use std::collections::BTreeSet;

use cairn_protocol::messages::operation::{OperationKind, Step};

use super::{Behind, KNOWN_MAX, State};

/// Their inodes. Beyond [`KNOWN_MAX`] the lowest are forgotten.
#[derive(Debug, Default)]
pub(super) struct Harmed(BTreeSet<u64>);

impl Harmed {
    pub(super) fn insert(&mut self, inode: u64) {
        if self.0.len() >= KNOWN_MAX {
            self.0.pop_first();
        }
        self.0.insert(inode);
    }

    /// What a step would have made or changed.
    pub(super) fn insert_step(&mut self, step: &Step) {
        let place = match &step.operation.kind {
            Some(OperationKind::Create(create)) => &create.location,
            Some(OperationKind::Mkdir(mkdir)) => &mkdir.location,
            Some(OperationKind::Symlink(symlink)) => &symlink.location,
            Some(OperationKind::Unlink(unlink)) => &unlink.location,
            Some(OperationKind::Rmdir(rmdir)) => &rmdir.location,
            Some(OperationKind::SetAttributes(set)) => &set.location,
            Some(OperationKind::Commit(commit)) => &commit.location,
            Some(OperationKind::Rename(rename)) => {
                self.insert(rename.source.inode);
                &rename.target
            }
            Some(OperationKind::Link(link)) => {
                self.insert(link.source.inode);
                &link.location
            }
            _ => return,
        };
        self.insert(place.inode);
        if step.inode != 0 {
            self.insert(step.inode);
        }
    }
}

impl State {
    /// All steps after this one are lost.
    pub(super) fn harm_after(&mut self, told: u64) {
        let directories = self.delegated.iter().map(|(inode, it)| (inode, &it.step));
        let own = self.own.iter().map(|(inode, it)| (inode, &it.step));
        for (inode, step) in directories.chain(own).chain(&self.common) {
            if *step > told {
                self.harmed.insert(*inode);
            }
        }
    }
}

impl Behind {
    /// True, once, if a change of this inode was lost.
    pub(crate) fn take_harmed(&self, inode: u64) -> bool {
        self.lock().harmed.0.remove(&inode)
    }
}
