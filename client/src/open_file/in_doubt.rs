//! Resolves a commit whose reply was lost. Until then its bytes must not be committed again: if it
//! was applied, other clients may have overwritten them since, and would lose their writes.
//!
//! While the session is alive, resending the mutation under its sequence number gives a definite
//! answer. After the session ends the commit can no longer be applied, and the file is the
//! evidence. A range of a chunk is written once, so finding one of its extents proves that it was
//! applied. A version no later than the one before proves that it was not. Otherwise another client
//! may have overwritten all of it, and the outcome stays unknown.
//!
//! The file also shows its last writer. If that is another session, the remaining dirty bytes must
//! stay older than that change, so that the namenodes refuse them.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Extent, Location};
use cairn_protocol::messages::operation::{CommitExtent, OutcomeKind};
use cairn_protocol::messages::query::Extents;
use cairn_protocol::{ErrorCode, Failure};

use crate::context::Context;
use crate::error::{Error, Result, Subject};
use crate::session::Answer;
use crate::write::commit::{Doubt, InDoubt};

/// Most extents of a commit that are looked for. Any one proves it.
const LOOKS_MAX: usize = 32;

/// What became of a commit.
pub(super) enum Settled {
    /// It happened; the file as it left it, or as it is now, with nothing written by others since.
    Committed(Attributes),
    /// It happened, and others have written to the file since; the file as it is now.
    Overtaken(Attributes),
    /// It has not happened, and will not.
    NotCommitted,
    /// The outcome can never be determined.
    Unknown(Error),
}

/// Fails if no namenode answers, or if the file can no longer be queried.
pub(super) async fn settle(context: &Context, inode: InodeId, doubt: &Doubt) -> Result<Settled> {
    let subject = Subject::Inode(inode);
    let InDoubt::Mutation(unanswered) = &doubt.sent else {
        return look(context, &subject, inode, doubt).await;
    };
    match context
        .core()
        .sessions
        .ask_again(&subject, unanswered)
        .await
    {
        Answer::Known(Ok(OutcomeKind::Inode(outcome))) => {
            Ok(Settled::Committed(outcome.attributes))
        }
        Answer::Known(Ok(_)) => Err(Error::unexpected(&subject)),
        // The next attempt gets the same error.
        Answer::Known(Err(_)) => Ok(Settled::NotCommitted),
        Answer::None(error) => Err(error),
        Answer::SessionOver => look(context, &subject, inode, doubt).await,
    }
}

/// Looks for what the commit would have left in the file.
async fn look(
    context: &Context,
    subject: &Subject,
    inode: InodeId,
    doubt: &Doubt,
) -> Result<Settled> {
    let extents = |offset, length| {
        let query = Extents {
            location: Location::inode(inode),
            offset,
            length,
            limit: 0,
            without_locations: true,
        };
        context.located_extents(subject, query)
    };
    let sessions = &context.core().sessions;
    if doubt.sent.extents().is_empty() {
        // A size alone overwrites no bytes, and is committed again either way. But this client's
        // change must count as its own, or its dirty bytes would be refused as older than another
        // client's.
        return match extents(0, 0).await {
            Ok(found) if sessions.is_own(found.changed_by) => {
                Ok(Settled::Committed(found.attributes))
            }
            // One may write what one may not read.
            Err(error) if error.code() != ErrorCode::PermissionDenied => Err(error),
            Ok(_) | Err(_) => Ok(Settled::NotCommitted),
        };
    }
    for ours in doubt.sent.extents().iter().take(LOOKS_MAX) {
        let found = extents(ours.offset_in_file, ours.length).await?;
        let is_ours = |found: &Extent| is_part_of(found, ours);
        if found.extents.iter().any(|found| is_ours(&found.extent)) {
            return Ok(match sessions.is_own(found.changed_by) {
                true => Settled::Committed(found.attributes),
                false => Settled::Overtaken(found.attributes),
            });
        }
        if found.attributes.version <= doubt.version_before {
            return Ok(Settled::NotCommitted);
        }
    }
    let message = "the session ended during a commit, and the file was changed since";
    let failure = Failure::new(ErrorCode::OutcomeUnknown, message);
    Ok(Settled::Unknown(Error::OutcomeUnknown {
        subject: subject.clone(),
        failure,
    }))
}

/// True if some byte of `found` is one that `ours` brought.
fn is_part_of(found: &Extent, ours: &CommitExtent) -> bool {
    let ends_behind = |start: u64, length: u64, other: u64| start.saturating_add(length) > other;
    found.chunk == ours.chunk
        && ends_behind(found.offset_in_chunk, found.length, ours.offset_in_chunk)
        && ends_behind(ours.offset_in_chunk, ours.length, found.offset_in_chunk)
}
