//! What the leader does for an operation before it proposes it: placement, checks that are too long
//! for apply, and waits for background work.

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{InodeId, Sequence, SessionId};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{CommitPlace, Operation, OperationKind};
use cairn_protocol::messages::properties::Property;
use cairn_protocol::rpc::RpcError;

use super::client::op_error;
use super::load::Payer;
use super::{NamenodeService, internal, recall};
use crate::namespace::command::ClientCommand;
use crate::namespace::{self, OpError, journal};
use crate::store::{SESSIONS, outcome};

/// Extents that the operations of one command may touch together: as many as the largest may alone. It goes into the command,
/// so that an entry keeps its outcome when this changes.
const COMMAND_EXTENTS_MAX: u64 = 65_536;

impl NamenodeService {
    /// Fills in the fields of a command that the leader decides.
    pub(super) async fn prepare(
        &self,
        payer: Payer<'_>,
        command: &mut ClientCommand,
    ) -> Result<(), RpcError> {
        self.prepare_moves(command).await?;
        if let Some(session) = self.session_to_end(command)? {
            let replayed = self.controllers.replay_redo(session, recall::patience());
            Box::pin(replayed).await?;
        }
        let (caller, session) = (&command.caller, command.session);
        match &command.operation.kind {
            Some(OperationKind::AllocateChunk(allocate)) => {
                let placed = self.controllers.place(allocate);
                if placed.is_ok() || !self.is_remembered(command)? {
                    command.placement = Some(placed?);
                }
            }
            Some(OperationKind::SealChunk(seal)) if !seal.failed.is_empty() => {
                self.controllers.check_pipeline(seal);
            }
            // A new tie would put off the end of a session that is no longer renewed.
            Some(OperationKind::TieChunk(_)) => {
                let ttl = Duration::from_millis(self.session_ttl_ms()?);
                if let Some(reason) = self.controllers.refusal(session.into(), ttl) {
                    let message = format!("session {session} is not renewed: {reason}");
                    return Err(RpcError::new(ErrorCode::PreconditionFailed, message));
                }
            }
            Some(OperationKind::Delegate(delegate)) if delegate.give_back.is_empty() => {
                if let [directory] = delegate.take[..]
                    && !self.readers.admit(InodeId(directory), SessionId(session))
                    && !self.is_remembered(command)?
                {
                    let message = format!("other clients keep reading directory inode {directory}");
                    return Err(RpcError::new(ErrorCode::PreconditionFailed, message));
                }
            }
            Some(OperationKind::RemoveTree(remove)) => {
                let caller = Caller {
                    session,
                    ..caller.clone()
                };
                let checked = self
                    .check_remove_tree(payer, &caller, &remove.location, &command.unproved)
                    .await;
                // The root is never removed, so nothing unchecked goes if a retry's outcome expires first.
                if caller.uid != 0 && !command.request_key.is_empty() {
                    command.checked_inode = InodeId::ROOT.0;
                }
                if !self.is_remembered(command)?
                    && !self.is_cached(caller.uid, &command.request_key)?
                    && let Some((inode, index)) = checked?
                {
                    (command.checked_inode, command.checked_index) = (inode.0, index);
                }
            }
            Some(operation) if has_rewrite(operation) => {
                let message = "only the leader rewrites the extents of a file";
                return Err(RpcError::new(ErrorCode::NotSupported, message));
            }
            Some(OperationKind::Transaction(_) | OperationKind::WriteBehind(_)) => {
                (command.extents_max, command.counts_writes) = (COMMAND_EXTENTS_MAX, true);
            }
            Some(OperationKind::SetQuota(_)) if caller.uid == 0 => {
                // The limit is then exact from the start.
                self.controllers.settle_usage().await?;
            }
            Some(OperationKind::SetProperties(set))
                if caller.uid == 0 && set.mask().any(|it| it == Property::Quota) =>
            {
                self.controllers.settle_usage().await?;
            }
            Some(OperationKind::SetLock(lock)) => {
                self.clear_locks(caller, session, lock, &command.unproved)
                    .await?;
            }
            Some(OperationKind::ChangeSnapshots(change)) if !self.is_remembered(command)? => {
                self.prepare_snapshots(caller, change).await?;
            }
            Some(OperationKind::ChangeVersioning(change)) if !self.is_remembered(command)? => {
                self.prepare_versioning(caller, change).await?;
            }
            Some(_) => {}
            None => {
                let message = "this version does not know the operation";
                return Err(RpcError::new(ErrorCode::NotSupported, message));
            }
        }
        Ok(())
    }

    /// The session whose chunks a command seals: its own, or one whose journal it may replay.
    fn session_to_end(&self, command: &ClientCommand) -> Result<Option<SessionId>, RpcError> {
        if matches!(command.operation.kind, Some(OperationKind::CloseSession(_))) {
            return Ok(Some(command.session.into()));
        }
        let orphan = command.journal.as_ref().map(|it| it.session);
        let Some(orphan) = orphan.filter(|it| *it != command.session) else {
            return Ok(None);
        };
        let store = self.group.state().store();
        let find = |id| {
            SESSIONS
                .get(&store.snapshot(), SessionId(id))
                .map_err(internal)
        };
        let level = self.founded_cluster()?.feature_level;
        let both = find(command.session)?.zip(find(orphan)?);
        let may_replay = both.is_some_and(|(sender, it)| journal::may_replay(level, &sender, &it));
        Ok(may_replay.then_some(orphan.into()))
    }

    /// Whether this is a retry that apply answers from memory. Its preparation must not fail it.
    pub(super) fn is_remembered(&self, command: &ClientCommand) -> Result<bool, RpcError> {
        let store = self.group.state().store();
        let (session, sequence) = (SessionId(command.session), Sequence(command.sequence));
        let found = outcome::get(&store.snapshot(), session, sequence);
        Ok(found.map_err(internal)?.is_some())
    }

    /// Apply detaches a tree in one step, so who may not remove something in it is found out before, page by page.
    /// Answers which inode was checked, and as of which entry of the log at the earliest; none for the superuser.
    async fn check_remove_tree(
        &self,
        payer: Payer<'_>,
        caller: &Caller,
        location: &Location,
        unproved: &[u64],
    ) -> Result<Option<(InodeId, u64)>, RpcError> {
        if caller.uid == 0 {
            return Ok(None);
        }
        self.group.linearize().await?;
        let (session, until) = (caller.session.into(), recall::patience());
        loop {
            let (caller, location) = (caller.clone(), location.clone());
            let unproved = unproved.to_vec();
            let entries_max = self.recursive_remove_entries_max;
            // Before the snapshot is taken.
            let index = self.applied_index();
            let checked = self.scan_in_turn(
                &self.load.walks,
                payer.for_request("delete"),
                move |snapshot| {
                    // First, for a refusal tells of what is in the tree.
                    namespace::check_reach(snapshot, &caller, &unproved)?;
                    namespace::check_remove_tree(snapshot, &caller, &location, entries_max)
                },
            );
            match checked.await? {
                Err(OpError::Delegated(directory)) => {
                    self.recall(directory, (session, payer.host), until).await?;
                }
                checked => return checked.map(|inode| Some((inode, index))).map_err(op_error),
            }
        }
    }
}

/// Apply still accepts a client's rewrite, because old logs have some.
fn has_rewrite(operation: &OperationKind) -> bool {
    let in_step = |it: &Operation| it.kind.as_ref().is_some_and(has_rewrite);
    match operation {
        OperationKind::Commit(commit) => commit.place() == CommitPlace::Rewrite,
        OperationKind::Transaction(it) => it.operations.iter().any(in_step),
        OperationKind::WriteBehind(it) => it.steps.iter().any(|it| in_step(&it.operation)),
        _ => false,
    }
}
