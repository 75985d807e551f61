//! Reports which files a batch of write-behind has left on disk, so that the mount's `fsync` needs
//! no `Sync` request. The report is part of the reply only, not of the stored outcome.

use std::collections::BTreeSet;

use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::{
    InodeOutcome, Operation, OperationKind, OutcomeKind, OutcomeValue, TransactionOutcome,
};

use super::NamenodeService;
use super::sync::chunks_to_sync;

/// The files of a batch, and the extents of a file, that are examined at most.
const FILES_MAX: usize = 64;
const EXTENTS_MAX: u32 = 32;

/// The files to which a batch commits bytes that their replicas have synced.
pub(super) fn candidates(operation: &Operation) -> BTreeSet<u64> {
    let Some(OperationKind::WriteBehind(batch)) = &operation.kind else {
        return BTreeSet::new();
    };
    let files = batch
        .steps
        .iter()
        .filter_map(|step| match &step.operation.kind {
            Some(OperationKind::Commit(commit)) if commit.location.path.is_empty() => commit
                .extents
                .last()?
                .synced
                .then_some(commit.location.inode),
            _ => None,
        });
    files.take(FILES_MAX).collect()
}

impl NamenodeService {
    /// Adds an outcome with `synced_since` 0 for each file that is wholly on disk.
    pub(super) fn report_synced(&self, files: BTreeSet<u64>, value: &mut OutcomeValue) {
        let store = self.group.state().store();
        let mut synced = files
            .into_iter()
            .filter_map(|inode| {
                let found = chunks_to_sync(&store.snapshot(), inode, 0, Some(EXTENTS_MAX));
                let (version, chunks) = found.ok()?;
                chunks.is_empty().then_some((inode, version))
            })
            .peekable();
        match (&mut value.kind, synced.peek()) {
            (Some(OutcomeKind::Inode(only)), Some(&(_, version)))
                if only.attributes.version == version =>
            {
                only.synced_since = Some(0);
            }
            (Some(OutcomeKind::Done(_)), Some(_)) => {
                let outcome = |(inode, version)| InodeOutcome {
                    attributes: Attributes {
                        inode,
                        version,
                        ..Attributes::default()
                    },
                    synced_since: Some(0),
                    ..InodeOutcome::default()
                };
                let outcomes = synced
                    .map(|it| OutcomeKind::Inode(outcome(it)).into())
                    .collect();
                *value = OutcomeKind::Transaction(TransactionOutcome { outcomes }).into();
            }
            _ => {}
        }
    }
}
