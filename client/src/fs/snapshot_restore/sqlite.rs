//! Keeps an SQLite database and its journals at the same instant.
//!
//! SQLite replays the journal that it finds beside a database, even one that was written for a later
//! version. So they change in one step, or not at all.

use std::collections::BTreeMap;
use std::mem::take;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};

use super::plan::{Name, Restore};
use super::{found, refusal};
use crate::error::{Error, Result, Subject};
use crate::fs::FileSystem;
use crate::path::Place;

pub(in crate::fs) const JOURNAL_SUFFIXES: [&[u8]; 2] = [b"-journal", b"-wal"];

const HEADER: &[u8] = b"SQLite format 3\0";

/// False for a file that cannot be read.
async fn starts_with(fs: &FileSystem, file: &Attributes, prefix: &[u8]) -> Result<bool> {
    if file.kind() != InodeKind::File {
        return Ok(false);
    }
    let start = async {
        fs.open(InodeId(file.inode))
            .await?
            .read_at(0, prefix.len())
            .await
    };
    match start.await {
        Err(Error::Refused { .. } | Error::DataLost { .. }) => Ok(false),
        start => Ok(start? == prefix),
    }
}

pub(super) async fn is_database(fs: &FileSystem, file: &Attributes) -> Result<bool> {
    starts_with(fs, file, HEADER).await
}

/// SQLite ignores a journal that is empty or whose header is zeroed.
async fn is_active(fs: &FileSystem, journal: &Name) -> Result<bool> {
    match &journal.existing {
        Some(file) if file.kind() == InodeKind::File && file.size > 0 => {
            Ok(!starts_with(fs, file, &[0]).await?)
        }
        _ => Ok(false),
    }
}

/// The path of the database that would have this journal.
fn database_path(journal: &[u8]) -> Option<&[u8]> {
    JOURNAL_SUFFIXES
        .iter()
        .find_map(|suffix| journal.strip_suffix(*suffix))
}

impl Restore<'_> {
    /// Moves the changes of journals into the step of their database.
    pub(super) async fn group_databases(&mut self) -> Result<()> {
        let mut steps = BTreeMap::new();
        for (index, step) in self.steps.iter().enumerate() {
            steps.extend(step.names().map(|name| (name.path.clone(), index)));
        }
        for (path, &index) in &steps {
            if let Some(database) = self.step_of_database(&steps, path).await? {
                let journal = take(&mut self.steps[index].files);
                self.steps[database].files.extend(journal);
            }
        }
        for extra in take(&mut self.extras) {
            if let Some(database) = self.step_of_database(&steps, &extra.path).await?
                && is_active(self.fs, &extra).await?
            {
                if self.options.delete {
                    self.steps[database].journals.push(extra);
                    continue;
                }
                let message = format!(
                    "the newer journal {} would corrupt the restored database; close the database, or use --delete or --to",
                    Subject::Path(extra.name.clone())
                );
                let step = take(&mut self.steps[database]);
                self.log.failures.push(refusal(
                    step.path(),
                    ErrorCode::PreconditionFailed,
                    &message,
                ));
            } else if !self.options.delete && self.changes_database(&extra).await? {
                let message = "this journal holds newer changes to its database; close the database, or use --delete or --to";
                self.log.failures.push(refusal(
                    &extra.path,
                    ErrorCode::PreconditionFailed,
                    message,
                ));
            }
            self.extras.push(extra);
        }
        self.steps.retain(|step| !step.files.is_empty());
        Ok(())
    }

    /// Whether a name that the snapshot lacks is an active journal of a database that it has.
    async fn changes_database(&self, extra: &Name) -> Result<bool> {
        let Some(name) = database_path(&extra.name).filter(|it| !it.is_empty()) else {
            return Ok(false);
        };
        let is_journal = match &self.directories[extra.parent].source {
            Some(directory) => match found(
                self.fs
                    .stat_link(Place::entry(InodeId(directory.inode), name))
                    .await,
            )? {
                Some(file) => is_database(self.fs, &file).await?,
                None => false,
            },
            // Beside a single file, only the journals of a database are planned.
            None => true,
        };
        Ok(is_journal && is_active(self.fs, extra).await?)
    }

    async fn step_of_database(
        &self,
        steps: &BTreeMap<Vec<u8>, usize>,
        journal: &[u8],
    ) -> Result<Option<usize>> {
        let Some(&index) = database_path(journal).and_then(|path| steps.get(path)) else {
            return Ok(None);
        };
        match self.steps[index].files.first() {
            Some(file) => Ok(is_database(self.fs, &file.source).await?.then_some(index)),
            None => Ok(None),
        }
    }
}
