//! Commits batches of one session's operations, for a running mount and for a replay.
//!
//! An operation in the journal is never dropped silently. The sender retries it, in another session
//! if necessary, until the cluster either applies it or refuses it for a conflict (`rescue`).

use std::sync::Arc;

use cairn_client::{Error, FileSystem, Upload};
use cairn_protocol::ErrorCode;
use futures::future::try_join_all;
use tokio::sync::Semaphore;

use super::batch::{BATCH_MAX, PendingOp, Request};
use super::dependence::boundaries;
use super::describe::PathNames;
use super::holdback::Holdback;
use crate::journal::conflicts::ConflictReport;
use crate::ledger::FlushError;

/// Operations that need no further attempt, and their result.
pub(crate) type Progress = (Vec<PendingOp>, Result<(), FlushError>);

/// See the module.
pub(crate) struct Sender {
    client: FileSystem,
    /// The session under whose delegations the operations were applied.
    pub(crate) session: u64,
    /// The cluster has refused an operation, so it may differ from what later ones assume.
    pub(crate) is_late: bool,
    /// Most operations in the next request. A refusal halves it, to find the one at fault.
    window: usize,
    /// Set if any operation is in a journal.
    pub(super) report: Option<ConflictReport>,
    pub(super) names: PathNames,
    /// Held while the report is written, which may hang.
    pub(super) report_turn: Arc<Semaphore>,
    pub(super) holdback: Holdback,
    /// See [`crate::Journal::may_be_copy`].
    pub(super) may_be_copy: bool,
}

/// Whether the state of the namespace caused a refusal. Any other cause may pass.
pub(super) fn is_conflict(error: &Error) -> bool {
    use ErrorCode as Code;
    matches!(
        error.code(),
        Code::NotFound
            | Code::AlreadyExists
            | Code::NotADirectory
            | Code::IsADirectory
            | Code::NotEmpty
            | Code::PermissionDenied
            | Code::NotPermitted
            | Code::InvalidArgument
            | Code::NameTooLong
            | Code::LinkLimit
            | Code::PreconditionFailed
            | Code::TooLarge
            | Code::FileTooLarge
            | Code::NotSupported
    )
}

/// Has the contents uploaded again if the refusal concerns a chunk.
fn abandon_sealed(batch: &mut [PendingOp], refusal: &Error) {
    if matches!(refusal.code(), ErrorCode::Sealed | ErrorCode::StaleEpoch) {
        batch
            .iter_mut()
            .filter_map(|it| it.upload.take())
            .for_each(Upload::abandon);
    }
}

impl Sender {
    pub(crate) fn new(client: &FileSystem, session: u64, report: Option<ConflictReport>) -> Self {
        let mut names = PathNames::default();
        names.client = Some(client.clone());
        Self {
            client: client.clone(),
            session,
            is_late: false,
            window: BATCH_MAX,
            report,
            names,
            report_turn: Arc::new(Semaphore::new(1)),
            holdback: Holdback::default(),
            may_be_copy: false,
        }
    }

    /// Completes at least the first operation of a batch. After an error the caller may try again.
    pub(crate) async fn advance(&mut self, batch: &mut Vec<PendingOp>) -> Result<Progress, Error> {
        // Dependent steps are sent apart only if they exceed a limit together.
        let mut is_divisible = false;
        let (count, result) = loop {
            if let Some(hold) = self.holdback.judge(&batch[0].entry) {
                let held = Box::pin(self.hold_back(&mut batch[0], hold)).await;
                break (1, held.inspect_err(|error| abandon_sealed(batch, error))?);
            }
            let is_alive = self.client.session_may_live(self.session);
            let ends_anywhere = self.window >= batch.len()
                || is_divisible
                || self.holdback.first_conflict.is_some();
            let lengths = if ends_anywhere {
                Vec::new()
            } else {
                boundaries(batch)
            };
            let window = lengths
                .iter()
                .rfind(|&&it| it <= self.window)
                .or(lengths.first());
            let sendable = batch
                .iter()
                .take(*window.unwrap_or(&self.window))
                .take_while(|it| {
                    (is_alive || it.entry.is_journaled())
                        && self.holdback.judge(&it.entry).is_none()
                });
            let count = sendable.count();
            if count == 0 {
                let after = batch[0].sent_after;
                break (
                    1,
                    Err(after.map_or(FlushError::NotSent, |after| FlushError::Unknown { after })),
                );
            }
            let operations = &mut batch[..count];
            self.upload(operations).await?;
            let Err(error) = self.commit(operations).await else {
                self.window = BATCH_MAX.min(2 * self.window);
                break (count, Ok(()));
            };
            let code = error.code();
            if code.is_retryable()
                || matches!(code, ErrorCode::OutcomeUnknown | ErrorCode::SessionExpired)
            {
                return Err(error);
            }
            self.window = count.div_ceil(2);
            abandon_sealed(batch, &error);
            match &mut batch[..count] {
                [only] if !only.entry.is_journaled() => break (1, Err(FlushError::Refused(error))),
                [_] if !is_conflict(&error) => return Err(error),
                [only] if self.is_late => {
                    let rescued = Box::pin(self.rescue(only, &error)).await;
                    rescued.inspect_err(|error| abandon_sealed(batch, error))?;
                    break (1, Ok(()));
                }
                // The ordinary rules refuse after any change in the directory. The late ones are exact.
                [_] => self.is_late = true,
                // A shorter request can follow only if these steps have a boundary among them.
                _ if lengths.first().is_none_or(|&it| it < count) => {}
                _ if !is_conflict(&error) || code == ErrorCode::TooLarge => is_divisible = true,
                [first, ..] if self.is_late => {
                    Box::pin(self.refuse_together(&first.entry, &error)).await
                }
                _ => self.is_late = true,
            }
        };
        Ok((batch.drain(..count).collect(), result))
    }

    pub(super) async fn upload(&self, operations: &mut [PendingOp]) -> Result<(), Error> {
        let mut uploads = Vec::new();
        for PendingOp { entry, upload, .. } in operations {
            if let Some(content) = entry.content.as_ref().filter(|_| upload.is_none()) {
                uploads.push(async move {
                    *upload = Some(
                        self.client
                            .internal()
                            .upload(&content.bytes, content.replication)
                            .await?,
                    );
                    Ok(())
                });
            }
        }
        try_join_all(uploads).await.map(drop)
    }

    async fn commit(&self, operations: &mut [PendingOp]) -> Result<(), Error> {
        let mut request = Request::default();
        for it in &*operations {
            request.push(&it.entry, it.upload.as_ref());
        }
        let index = self.client.applied_index();
        let sent = self.send(request).await;
        if sent
            .as_ref()
            .is_err_and(|it| it.code() == ErrorCode::OutcomeUnknown)
        {
            for it in operations {
                it.sent_after.get_or_insert(index);
            }
        }
        sent
    }

    pub(super) async fn send(&self, request: Request) -> Result<(), Error> {
        let Request {
            steps,
            origins,
            mut journal,
        } = request;
        let journaled = journal.steps.iter().filter(|it| it.position != 0).count();
        if journaled == 0 {
            return self
                .client
                .write_behind_from(self.session, steps, origins)
                .await;
        }
        (journal.session, journal.is_late) = (self.session, self.is_late);
        journal.may_be_copy = self.may_be_copy;
        // Only its own session keeps any other step from being applied twice.
        let session = (journaled < steps.len()).then_some(self.session);
        self.client
            .internal()
            .write_journaled(session, steps, origins, journal)
            .await
    }
}
