//! What a client did by itself in directories that are delegated to its session: in one step or not at all, as if each had been asked
//! for when it was done.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::journal::JournalStep;
use cairn_protocol::messages::operation::{
    Done, OperationKind, OutcomeKind, OutcomeValue, Step, WriteBehind,
};
use cairn_protocol::{ErrorCode, level};

use super::transaction::{self, ITEMS_MAX};
use crate::namespace::context::{Context, Stamp};
use crate::namespace::error::OpError;
use crate::namespace::scope::Locator;
use crate::namespace::{delegation, journal, late_steps, quota};
use crate::store::records::SessionRecord;
use crate::store::{self, Txn};

/// A failure names the step that failed.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &WriteBehind,
    ctx: &Context,
) -> Result<OutcomeValue, OpError> {
    let count = cmd.steps.len();
    if count > ITEMS_MAX {
        let message = format!("{count} steps, at most {ITEMS_MAX} are allowed");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let Some(mut session) = store::SESSIONS.get(txn, ctx.sender)? else {
        let message = format!("session {}", ctx.sender);
        return Err(OpError::new(ErrorCode::SessionExpired, message));
    };
    if ctx.session != ctx.sender {
        session = journal::begin_replay(txn, ctx, &session)?;
    }
    let mut outcome = OutcomeKind::Done(Done {}).into();
    let (mut extents, mut budget) = (0, late_steps::ENTRIES_MAX);
    for (index, step) in cmd.steps.iter().enumerate() {
        if let Some(JournalStep { position, .. }) = journal_step(ctx, index) {
            if position <= session.journal_position {
                journal::check_skipped(txn, ctx, &session, (position, step))?;
                continue;
            }
            session.journal_position = position;
            if ctx.stamp.level >= level::V0_6
                && ctx.session != ctx.sender
                && session.first_replayed == 0
            {
                session.first_replayed = position;
            }
        }
        let before = txn.extents_counted();
        let done = take(txn, (index, step), ctx, &mut session, &mut budget);
        outcome = done.map_err(|error| error.within(&format!("step {index}")))?;
        if is_counted(step, count, ctx) {
            extents += txn.extents_counted() - before;
            transaction::check_extents(extents, ctx)
                .map_err(|error| error.within(&format!("step {index}")))?;
        }
    }
    match session.ended {
        true => store::ended_session::update(txn, ctx.session, &session),
        false => store::SESSIONS.put(txn, ctx.session, &session),
    }
    Ok(if count == 1 {
        outcome
    } else {
        OutcomeKind::Done(Done {}).into()
    })
}

fn journal_step(ctx: &Context, index: usize) -> Option<JournalStep> {
    let step = ctx.journal.as_ref()?.steps.get(index)?;
    (step.position != 0).then_some(*step)
}

/// Whether a step counts towards the limit of extents. A mount has told its programs that all this is done, so it sends what is
/// refused again in parts. One step has no parts, and a limit of its own: to refuse it here would be to lose it.
fn is_counted(step: &Step, step_count: usize, ctx: &Context) -> bool {
    if ctx.counts_writes {
        return step_count > 1;
    }
    !matches!(
        step.operation.kind,
        Some(OperationKind::Commit(_) | OperationKind::Create(_))
    )
}

fn take(
    txn: &mut Txn,
    (step_index, step): (usize, &Step),
    ctx: &Context,
    session: &mut SessionRecord,
    budget: &mut usize,
) -> Result<OutcomeValue, OpError> {
    let mut caller = caller_of(step, ctx)?;
    if ctx.stamp.level >= level::V0_6 {
        caller.umask |= step.umask;
    }
    let ctx = Context {
        stamp: Stamp {
            at_ns: time_of(step, ctx, session),
            ..ctx.stamp
        },
        inode: number(step, session)?,
        caller,
        step_index,
        ..ctx.clone()
    };
    let is_replay = ctx.session != ctx.sender;
    journal::check_owner_is_gone(&ctx, session)?;
    let is_late = is_replay
        || journal::is_revoked(&ctx, session)
        || ctx.journal.as_ref().is_some_and(|it| it.is_late);
    let expected = journal_step(&ctx, step_index).filter(|_| is_late);
    if let (Some(kind), Some(expected)) = (&step.operation.kind, expected) {
        late_steps::check_late(txn, &ctx, kind, expected)?;
        late_steps::check_untouched(txn, &ctx, session, (kind, expected), budget)?;
    } else if let Some(kind) = &step.operation.kind {
        delegation::check_late(txn, &ctx, kind)?;
        delegation::check_late_link(txn, &ctx, session, kind)?;
        delegation::check_late_attributes(txn, &ctx, session, kind)?;
    }
    let mut outcome = transaction::apply_one(txn, &step.operation, &ctx)?;
    if let (Some(OperationKind::Mkdir(_)), Some(OutcomeKind::Inode(made))) =
        (&step.operation.kind, &mut outcome.kind)
        && made.created
        && !is_replay
    {
        let id = InodeId(made.attributes.inode);
        if step.inode == 0
            && (quota::is_tight(txn, id)?
                || !Locator::new(txn, &ctx.caller)?.position(id)?.is_inside())
        {
            // Mounts of every version take this flag to mean that the directory is not delegated.
            made.attributes.has_acl = true;
        } else {
            delegate(txn, &ctx, session, id)?;
        }
    }
    Ok(outcome)
}

fn caller_of(step: &Step, ctx: &Context) -> Result<Caller, OpError> {
    match &step.caller {
        None => Ok(ctx.caller.clone()),
        Some(caller) if ctx.caller.uid == 0 => Ok(Caller {
            session: ctx.caller.session,
            scope: ctx.caller.scope.clone(),
            ..caller.clone()
        }),
        Some(caller) => {
            let message = format!("in the name of user {}", caller.uid);
            Err(OpError::new(ErrorCode::NotPermitted, message))
        }
    }
}

fn time_of(step: &Step, ctx: &Context, session: &SessionRecord) -> u64 {
    match step.at_ns {
        0 => ctx.stamp.time_ns,
        at_ns => at_ns.max(session.opened_ns).min(ctx.stamp.time_ns),
    }
}

/// The number that the step's inode gets. Rising, so that none is used twice, also not after the inode is gone.
fn number(step: &Step, session: &mut SessionRecord) -> Result<Option<InodeId>, OpError> {
    if step.inode == 0 {
        return Ok(None);
    }
    let (next, end) = (session.reserved_next, session.reserved_end);
    if !(next..end).contains(&step.inode) {
        let message = format!("inode {} is not reserved, {next} to {end} are", step.inode);
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let makes_one = match &step.operation.kind {
        Some(OperationKind::Mkdir(mkdir)) => !mkdir.parents,
        Some(OperationKind::Create(create)) => !create.parents,
        Some(OperationKind::Symlink(_)) => true,
        _ => false,
    };
    if !makes_one {
        let message = "a number is for what makes one inode";
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    session.reserved_next = step.inode + 1;
    Ok(Some(InodeId(step.inode)))
}

/// A new directory: nobody has seen it yet.
fn delegate(
    txn: &mut Txn,
    ctx: &Context,
    session: &mut SessionRecord,
    id: InodeId,
) -> Result<(), OpError> {
    // A holder that has numbered the directory has also computed what it inherits.
    let knows_acl = ctx.inode.is_some() && ctx.stamp.level >= level::V0_6;
    if let Some(mut record) = store::inode::get(txn, id)?
        && delegation::is_possible(&record, knows_acl)
    {
        session.has_delegations = true;
        record.delegate(delegation::to(ctx.session, session));
        store::inode::put_unnoticed(txn, id, &record);
    }
    Ok(())
}
