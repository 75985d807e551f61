//! Saves what can be saved of an acknowledged operation that the cluster refuses, and reports it.
//!
//! The other client's change wins. A file that cannot take its place gets a recovery name beside
//! it, and is kept on the local disk if the cluster refuses that too.

use std::io;

use cairn_client::{Error, Subject};
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::{ErrorCode, Failure};

use super::batch::{PendingOp, Request};
use super::describe::parts;
use super::sender::{Sender, is_conflict};
use crate::journal::conflicts::{ConflictReport, recovery_place};
use crate::journal::format::Entry;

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

impl Sender {
    /// After an error the caller sends the operation again.
    pub(super) async fn rescue(
        &mut self,
        operation: &mut PendingOp,
        refusal: &Error,
    ) -> Result<(), Error> {
        let entry = &operation.entry;
        // The report comes first, so that a crash leaves no recovery name without one.
        if !std::mem::replace(&mut operation.has_conflict, true) {
            let cause = match refusal {
                Error::Refused { failure, .. } => failure.to_string().replace("step 0: ", ""),
                other => other.to_string(),
            };
            self.report_failure(entry, &cause).await;
        }
        let moved = from_recovery_name(entry);
        let both = moved.as_ref().and_then(to_recovery_name);
        for variant in [moved, to_recovery_name(entry), both].into_iter().flatten() {
            let mut request = Request::default();
            request.push(&variant, operation.upload.as_ref());
            match self.send(request).await {
                Ok(()) => {
                    let line = format!(
                        "did this instead: {}",
                        self.names.describe(&variant.step).await
                    );
                    self.with_report(move |report| report.add(&line)).await;
                    return Ok(());
                }
                Err(error) if is_conflict(&error) => {}
                Err(error) => return Err(error),
            }
        }
        self.keep_locally(entry.clone())
            .await
            .map_err(|error| Error::Refused {
                subject: Subject::Cluster,
                failure: Failure::new(
                    ErrorCode::DiskFailed,
                    format!("cannot keep a refused file beside the journal: {error}"),
                ),
            })
    }

    pub(super) async fn report_failure(&mut self, entry: &Entry, cause: &str) {
        let cause = cause.replace(char::is_control, " ");
        let line = format!("cannot {}: {cause}", self.names.describe(&entry.step).await);
        self.with_report(move |report| report.add(&line)).await;
    }

    pub(super) async fn keep_locally(&self, entry: Entry) -> io::Result<()> {
        let keep = move |report: ConflictReport| {
            let kept = match (parts(&entry.step), &entry.content) {
                ((_, Some(place), _), Some(content)) => Some(report.keep(place, content)?),
                ((_, Some(to), Some(from)), _) => report.add_name(entry.expected.source, from, to),
                _ => None,
            };
            if let Some(path) = kept {
                report.add(&format!("kept the file on this machine as {path:?}"));
            }
            Ok(())
        };
        self.with_report(keep).await
    }

    async fn with_report<T: Send + 'static>(
        &self,
        work: impl FnOnce(ConflictReport) -> T + Send + 'static,
    ) -> T {
        let report = self.report.clone().expect("the operation is in a journal");
        cairn_daemon::blocking(move || work(report)).await
    }
}
