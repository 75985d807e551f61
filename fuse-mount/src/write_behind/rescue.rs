//! Saves what can be saved of an acknowledged operation that the cluster refuses, and reports it.
//!
//! The other client's change wins. A file that cannot take its place gets a recovery name beside
//! it, and is kept on the local disk if the cluster refuses that too.

use std::io;

use cairn_client::{Error, Subject, Upload};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{OperationKind, SetAttributes, Truncate};
use cairn_protocol::{ErrorCode, Failure};
use tokio::time::timeout;

use super::batch::{PendingOp, Request};
use super::describe::parts;
use super::holdback::Hold;
use super::sender::{Sender, is_conflict};
use crate::journal::conflicts::{ConflictReport, recovery_place};
use crate::journal::format::Entry;
use crate::journal::store::DISK_TIMEOUT;
use crate::ledger::FlushError;

/// The same operation, which gives its inode the recovery name instead of the intended one.
pub(super) fn to_recovery_name(entry: &Entry) -> Option<Entry> {
    let mut entry = entry.clone();
    let (place, inode) = match entry.step.operation.kind.as_mut()? {
        OperationKind::Create(it) => (&mut it.location, entry.step.inode),
        OperationKind::Mkdir(it) => (&mut it.location, entry.step.inode),
        OperationKind::Symlink(it) => (&mut it.location, entry.step.inode),
        OperationKind::Link(it) => (&mut it.location, it.source.inode),
        OperationKind::Rename(it) => (&mut it.target, entry.expected.source),
        _ => return None,
    };
    *place = recovery_place(place, inode);
    entry.expected.target = 0;
    Some(entry)
}

/// The same operation, for an inode to which an earlier conflict gave its recovery name.
fn from_recovery_name(entry: &Entry) -> Option<Entry> {
    let mut entry = entry.clone();
    let place = match entry.step.operation.kind.as_mut()? {
        OperationKind::Unlink(it) => &mut it.location,
        OperationKind::Rmdir(it) => &mut it.location,
        OperationKind::Rename(it) => &mut it.source,
        _ => return None,
    };
    *place = recovery_place(place, entry.expected.source);
    Some(entry)
}

fn refused(code: ErrorCode, cause: &str) -> Error {
    Error::Refused {
        subject: Subject::Cluster,
        failure: Failure::new(code, cause),
    }
}

impl Sender {
    /// Completes an operation that the cluster has refused. After an error the caller sends it again.
    pub(super) async fn rescue(
        &mut self,
        operation: &mut PendingOp,
        refusal: &Error,
    ) -> Result<(), Error> {
        let cause = match refusal {
            Error::Refused { failure, .. } => failure.to_string().replace("step 0: ", ""),
            other => other.to_string(),
        };
        self.note_conflict(&operation.entry).await;
        let renamed = to_recovery_name(&operation.entry);
        self.substitute(operation, &cause, [renamed, None]).await
    }

    /// Like [`Self::rescue`], for an operation that is not sent as it is.
    pub(super) async fn hold_back(
        &mut self,
        operation: &mut PendingOp,
        hold: Hold,
    ) -> Result<Result<(), FlushError>, Error> {
        if !operation.entry.is_journaled() {
            let cause = "an earlier change did not take effect";
            return Ok(Err(FlushError::Refused(refused(
                ErrorCode::PreconditionFailed,
                cause,
            ))));
        }
        if hold == Hold::Rewrite {
            // Apply refuses this size, so the probe succeeds only if the truncation has taken effect.
            let probe = Truncate {
                location: parts(&operation.entry.step).1.cloned().unwrap_or_default(),
                size: u64::MAX,
                written_ms: 0,
            };
            if !self
                .try_at(&operation.entry, OperationKind::Truncate(probe))
                .await?
            {
                self.note_conflict(&operation.entry).await;
                let cause = "the new content was not stored, so the file keeps the old one";
                self.substitute(operation, cause, [None, None]).await?;
            }
            return Ok(Ok(()));
        }
        self.upload(std::slice::from_mut(operation)).await?;
        let entry = &operation.entry;
        self.note_conflict(entry).await;
        // An existing name stays, because the file that was to take it next cannot follow.
        let may_move = entry.expected.source == 0;
        let moved = from_recovery_name(entry).map(|it| to_recovery_name(&it).unwrap_or(it));
        let variants = [moved, to_recovery_name(entry).filter(|_| may_move)];
        self.substitute(operation, "an earlier change did not take effect", variants)
            .await
            .map(Ok)
    }

    /// Holds back an operation, and all after it, because one that it prepares was refused.
    pub(super) async fn refuse_together(&mut self, first: &Entry, refusal: &Error) {
        self.note_conflict(first).await;
        self.report_failure(
            first,
            &format!("it belongs with other changes, and one was refused: {refusal}"),
        )
        .await;
    }

    async fn note_conflict(&mut self, entry: &Entry) {
        if self.holdback.first_conflict.is_none() {
            let position = *self.holdback.first_conflict.insert(entry.expected.position);
            let _ = self
                .with_report(move |report| report.set_first_conflict(position))
                .await;
        }
    }

    /// Applies the first variant that the cluster takes, or else keeps the content locally.
    async fn substitute(
        &mut self,
        operation: &mut PendingOp,
        cause: &str,
        variants: [Option<Entry>; 2],
    ) -> Result<(), Error> {
        let entry = &operation.entry;
        // The report comes first, so that a crash leaves no recovery name without one.
        if !std::mem::replace(&mut operation.has_conflict, true) {
            self.report_failure(entry, cause).await;
        }
        self.holdback.note_failure(entry);
        let is_exposed = parts(&entry.step)
            .1
            .is_some_and(|it| self.holdback.unprotected.contains(&it.inode));
        for variant in variants.into_iter().flatten().filter(|_| !is_exposed) {
            if self.try_step(&variant, operation.upload.as_ref()).await? {
                let line = format!(
                    "did this instead: {}",
                    self.names.describe(&variant.step).await
                );
                self.report_line(line).await;
                return Ok(());
            }
        }
        self.keep_locally(entry.clone()).await.map_err(|error| {
            refused(
                ErrorCode::DiskFailed,
                &format!("cannot keep a refused file beside the journal: {error}"),
            )
        })?;
        // This uses the position up, so that no later replay applies the step after all.
        let nothing = SetAttributes {
            location: Location::inode(InodeId::ROOT),
            ..SetAttributes::default()
        };
        self.try_at(entry, OperationKind::SetAttributes(nothing))
            .await
            .map(drop)
    }

    /// Sends another operation at an entry's position.
    async fn try_at(&self, original: &Entry, operation: OperationKind) -> Result<bool, Error> {
        let mut entry = super::log::entry(operation, original.step.at_ns);
        entry.expected.position = original.expected.position;
        self.try_step(&entry, None).await
    }

    /// Returns false after a conflict.
    async fn try_step(&self, entry: &Entry, upload: Option<&Upload>) -> Result<bool, Error> {
        let mut request = Request::default();
        request.push(entry, upload);
        match self.send(request).await {
            Err(error) if is_conflict(&error) => Ok(false),
            sent => sent.map(|()| true),
        }
    }

    /// The log gets the line even if the journal's disk does not.
    pub(super) async fn report_line(&self, line: String) {
        tracing::error!("{line}");
        let _ = self.with_report(move |report| report.add(&line)).await;
    }

    pub(super) async fn report_failure(&mut self, entry: &Entry, cause: &str) {
        let cause = cause.replace(char::is_control, " ");
        let line = format!("cannot {}: {cause}", self.names.describe(&entry.step).await);
        self.report_line(line).await;
    }

    pub(super) async fn keep_locally(&self, entry: Entry) -> io::Result<()> {
        let has_content = entry.content.is_some();
        let keep = move |report: ConflictReport| match (parts(&entry.step), &entry.content) {
            ((_, Some(place), _), Some(content)) => report.keep(place, content).map(Some),
            ((_, Some(to), Some(from)), _) => Ok(report.add_name(entry.expected.source, from, to)),
            _ => Ok(None),
        };
        match self.with_report(keep).await.flatten() {
            Ok(Some(path)) => {
                self.report_line(format!("kept the file on this machine as {path:?}"))
                    .await
            }
            Err(error) if has_content => return Err(error),
            Ok(None) | Err(_) => {}
        }
        Ok(())
    }

    async fn with_report<T: Send + 'static>(
        &self,
        work: impl FnOnce(ConflictReport) -> T + Send + 'static,
    ) -> io::Result<T> {
        let report = self.report.clone().expect("the operation is in a journal");
        let turn = self
            .report_turn
            .clone()
            .try_acquire_owned()
            .map_err(|_| io::ErrorKind::TimedOut)?;
        let written = cairn_daemon::blocking(move || {
            let _turn = turn;
            work(report)
        });
        Ok(timeout(DISK_TIMEOUT, written).await?)
    }
}
