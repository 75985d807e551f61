//! Carries out the plan of a restore.
//!
//! Deletions come last, and only if nothing has failed. A file that needs the room or the name of
//! something to be deleted waits for that as a complete copy without a name.

use std::mem::take;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind, Location};
use cairn_protocol::messages::operation::{
    Create, IfExists, Link, Mkdir, OperationKind, OutcomeKind, Symlink, Unlink,
};
use cairn_protocol::messages::trash::{DeletionKind, DeletionOrigin};
use futures::future::join_all;

use super::SnapshotRestoreAction::{Deleted, Kept};
use super::attributes::{copy_attributes, copy_properties};
use super::plan::{File, Name, Restore, Step};
use super::{FILES_AT_ONCE, found, refusal};
use crate::error::{Error, Result, Subject};
use crate::fs::copy::CopyOptions;

/// Most operations of one transaction.
const OPERATIONS_MAX: usize = 1024;

/// What happens to a change that a quota refuses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OverQuota {
    Postpone,
    Fail,
}

impl OverQuota {
    fn postpones<T>(self, result: &Result<T>) -> bool {
        self == Self::Postpone
            && result
                .as_ref()
                .is_err_and(|it| it.code() == ErrorCode::QuotaExceeded)
    }
}

fn unlink(location: Location) -> OperationKind {
    OperationKind::Unlink(Unlink { location })
}

impl Restore<'_> {
    pub(super) async fn apply(&mut self) -> Result<()> {
        // Twice, because files that shrink make room for those that grow.
        for _ in 0..2 {
            self.create(OverQuota::Postpone).await?;
        }
        let is_complete =
            self.steps.is_empty() && !self.directories.iter().any(|it| it.is_missing());
        if self.options.delete && !is_complete {
            self.log.failures.extend(self.over_quota.take());
        }
        if self.options.delete && self.log.failures.is_empty() {
            self.delete_extras().await?;
            if self.log.failures.is_empty() {
                self.delete_obstacles().await?;
            }
        }
        self.create(OverQuota::Fail).await?;
        for step in take(&mut self.steps) {
            let message = "the directory in the place of this file was not deleted";
            self.log
                .failures
                .push(refusal(step.path(), ErrorCode::IsADirectory, message));
        }
        for extra in &self.extras {
            self.log.add(&extra.path, Kept);
        }
        self.finish_directories().await
    }

    async fn create(&mut self, over_quota: OverQuota) -> Result<()> {
        self.create_directories(over_quota).await?;
        self.drop_skipped_names();
        let mut steps = take(&mut self.steps);
        for batch in steps.chunks_mut(FILES_AT_ONCE) {
            let results = join_all(batch.iter_mut().map(|step| self.run_step(step))).await;
            // The whole batch is logged before an error ends the restore.
            let mut outcome = Ok(());
            for (step, result) in batch.iter_mut().map(take).zip(results) {
                if result == Ok(false) || over_quota.postpones(&result) {
                    self.steps.push(step);
                } else if result.is_ok() {
                    step.record(&mut self.log);
                } else {
                    outcome = outcome.and(self.log.check(step.path(), result).map(drop));
                    self.extras.extend(step.journals);
                }
            }
            outcome?;
        }
        Ok(())
    }

    async fn create_directories(&mut self, over_quota: OverQuota) -> Result<()> {
        for index in 0..self.directories.len() {
            let directory = &self.directories[index];
            if !directory.is_missing() {
                continue;
            }
            let name = &directory.name;
            let Some(location) = self.location(name) else {
                self.directories[index].is_skipped = self.directories[name.parent].is_skipped;
                continue;
            };
            let mut operations =
                Vec::from_iter(name.existing.is_some().then(|| unlink(location.clone())));
            operations.push(OperationKind::Mkdir(Mkdir {
                location,
                mode: 0o700,
                parents: false,
            }));
            let made = self.commit(operations).await;
            if over_quota.postpones(&made) {
                continue;
            }
            let made = self.log.check(&name.path, made)?;
            if let Some(made) = &made {
                self.log.add(&name.path, name.action());
                if let Some(source) = &directory.source {
                    self.begin_directory(source, made.inode.into()).await?;
                }
            }
            self.directories[index].is_skipped = made.is_none();
            self.directories[index].live = made;
        }
        Ok(())
    }

    /// `None` if the name's directory is missing, or a directory has the name.
    fn location(&self, name: &Name) -> Option<Location> {
        let parent = self.directories[name.parent].live.as_ref()?;
        (!name.holds_directory()).then(|| Location::entry(InodeId(parent.inode), &name.name[..]))
    }

    /// Returns false if the step has to wait.
    async fn run_step(&self, step: &mut Step) -> Result<bool> {
        for file in &mut step.files {
            self.stage(file).await?;
        }
        let Some(operations) = self.operations(step) else {
            return Ok(false);
        };
        for part in operations.chunks(OPERATIONS_MAX) {
            self.commit(part.to_vec()).await?;
        }
        for file in &mut step.files {
            if let Some(staged) = &file.staged {
                staged.mark_linked();
            } else if let (None, Some(place)) = (&file.intact, self.place(&file.names[0])) {
                let copy = self.fs.stat_link(place).await?;
                // Another user may have put a file there, which must not get this owner and mode.
                if copy.kind == file.source.kind {
                    copy_attributes(self.fs, &self.caller, &file.source, &copy).await?;
                }
            }
        }
        Ok(true)
    }

    /// Copies a regular file, with its attributes, into the nearest directory that exists.
    async fn stage(&self, file: &mut File) -> Result<()> {
        if file.source.kind() != InodeKind::File || file.intact.is_some() || file.staged.is_some() {
            return Ok(());
        }
        let mut name = &file.names[0];
        let place = loop {
            match self.place(name) {
                Some(place) => break place,
                None => name = &self.directories[name.parent].name,
            }
        };
        let options = CopyOptions {
            mode: Some(0o600),
            replication: file.source.replication,
            replace: true,
        };
        let staged = match self.fs.stage_copy(&file.source, place, options).await {
            // Postponing it would delete files for a copy that does not exist.
            Err(error) if error.code() == ErrorCode::QuotaExceeded => {
                let message = "the space quota has no room for a copy; raise the quota";
                return Err(refusal(&name.path, ErrorCode::NoSpace, message));
            }
            staged => staged?,
        };
        file.refusals = copy_properties(self.fs, &file.source, staged.inode()).await?;
        copy_attributes(self.fs, &self.caller, &file.source, staged.attributes()).await?;
        file.staged = Some(staged);
        Ok(())
    }

    fn operations(&self, step: &Step) -> Option<Vec<OperationKind>> {
        let mut operations = Vec::new();
        for journal in &step.journals {
            operations.push(unlink(self.location(journal)?));
        }
        for file in &step.files {
            let copy = file
                .staged
                .as_ref()
                .map(|it| it.attributes())
                .or(file.intact.as_ref());
            let mut copy = copy.map(|it| Location::inode(InodeId(it.inode)));
            for name in &file.names {
                let (location, replaces) = (self.location(name)?, name.existing.is_some());
                if let Some(source) = copy.clone() {
                    let if_exists = if replaces {
                        IfExists::Replace
                    } else {
                        IfExists::Fail
                    } as i32;
                    operations.push(OperationKind::Link(Link {
                        source,
                        location,
                        if_exists,
                    }));
                } else {
                    operations.extend(replaces.then(|| unlink(location.clone())));
                    operations.push(create_special(&file.source, location.clone()));
                    copy = Some(location);
                }
            }
        }
        Some(operations)
    }

    /// Runs operations atomically, and returns the inode of the last.
    async fn commit(&self, mut operations: Vec<OperationKind>) -> Result<Attributes> {
        let subject = Subject::Cluster;
        if operations.len() == 1 {
            return Ok(self
                .fs
                .context
                .change(&subject, operations.remove(0))
                .await?
                .attributes);
        }
        // A journal that goes with its database must not come back from the trash without it.
        let fs = self.fs.deleting_from(DeletionOrigin {
            kind: DeletionKind::OwnFile as i32,
            ..DeletionOrigin::default()
        });
        match fs.transaction(Vec::new(), operations).await?.pop() {
            Some(OutcomeKind::Inode(outcome)) => Ok(outcome.attributes),
            _ => Err(Error::unexpected(&subject)),
        }
    }

    async fn delete_extras(&mut self) -> Result<()> {
        for extra in take(&mut self.extras) {
            if !self.delete(&extra).await? {
                self.extras.push(extra);
            }
        }
        Ok(())
    }

    /// Deletes the directories that have taken the place of files.
    async fn delete_obstacles(&mut self) -> Result<()> {
        let mut steps = take(&mut self.steps);
        for step in &mut steps {
            for file in &mut step.files {
                for name in &mut file.names {
                    if name.holds_directory() && self.delete(name).await? {
                        name.existing = None;
                    }
                }
            }
        }
        self.steps = steps;
        Ok(())
    }

    /// Returns whether the name is gone. What has changed since the plan stays, as a failure.
    async fn delete(&mut self, name: &Name) -> Result<bool> {
        let (Some(place), Some(listed)) = (self.place(name), &name.existing) else {
            return Err(Error::unexpected(&Subject::Path(name.path.clone())));
        };
        let removed = found(match self.fs.remove_listed(&place, listed, true).await {
            // The precondition held, but only root may remove a tree in a transaction.
            Err(error) if error.code() == ErrorCode::NotSupported => {
                self.fs.remove_tree(place).await.map(drop)
            }
            result => result,
        });
        let removed = self.log.check(&name.path, removed)?;
        if matches!(removed, Some(Some(_))) {
            self.log.add(&name.path, Deleted);
        }
        Ok(removed.is_some())
    }
}

/// Creates a symbolic link, pipe, socket or device node.
fn create_special(source: &Attributes, location: Location) -> OperationKind {
    match source.kind() {
        InodeKind::Symlink => OperationKind::Symlink(Symlink {
            location,
            target: source.symlink_target.clone(),
        }),
        _ => OperationKind::Create(Create {
            location,
            kind: source.kind,
            mode: 0o600,
            rdev: source.rdev,
            ..Create::default()
        }),
    }
}
