//! A new token for a user. The first one brings the key that tokens are signed with. Each makes room by removing a few that are
//! over for good: that stays done also if there is no room yet.

use cairn_protocol::ErrorCode;

use super::done;
use super::rotate_keys::check_secret;
use crate::namespace::command::{IssueUserToken, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::records::UserTokenRecord;
use crate::store::{TOKENS_OF_USER, Txn, USER_TOKENS};

/// Most tokens at a time.
const TOKENS_MAX: u64 = 1_000_000;
const TOKENS_MAX_BELOW_LEVEL_17: u64 = 100_000;

/// Most tokens of one user at a time. The superuser's are not counted.
pub(crate) const TOKENS_OF_USER_MAX: usize = 1_000;

/// Further tokens for logins, so that a user at the limit can log in and revoke some.
const LOGIN_RESERVE: usize = 300;

/// Further tokens for a user who works on many joined machines, each of which needs its own.
const MACHINE_RESERVE: usize = 10_000;

/// A token, the one it was issued with, and so on: so many at most.
pub(crate) const GENERATIONS_MAX: usize = 16;

/// Longest name of a user.
const USER_BYTES_MAX: usize = 255;

/// Tokens that are looked at, and removed if they are over.
const SWEEP_MAX: usize = 32;

/// Answers the token's number.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &IssueUserToken,
    ctx: &Context,
) -> Result<Outcome, OpError> {
    check_secret(&cmd.secret)?;
    if txn.cluster().cluster_id.is_empty() {
        return Err(OpError::not_founded());
    }
    if cmd.user.len() > USER_BYTES_MAX {
        let message = format!("a user's name has at most {USER_BYTES_MAX} bytes");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let now_ms = ctx.stamp.time_ns / 1_000_000;
    let parent_end_ms = end_of_parent(txn, cmd.parent)?;
    let (parent, until_ms) = if cmd.outlives_parent {
        (0, cmd.until_ms)
    } else {
        (cmd.parent, cmd.until_ms.min(parent_end_ms))
    };
    sweep(txn, now_ms)?;
    let uid = cmd.bearer.uid;
    sweep_user(txn, uid, now_ms)?;
    let reserve = match &cmd.login {
        Some(login) if login.machine != 0 => MACHINE_RESERVE,
        Some(_) if !cmd.is_s3_key => LOGIN_RESERVE,
        _ => 0,
    };
    let cluster_max = match (ctx.stamp.level >= cairn_protocol::level::V0_6, uid) {
        (false, _) => TOKENS_MAX_BELOW_LEVEL_17,
        // The superuser must be able to log in and revoke some.
        (true, 0) => TOKENS_MAX + reserve as u64,
        (true, _) => TOKENS_MAX,
    };
    if let Some(full) = full(txn, uid, cluster_max, TOKENS_OF_USER_MAX + reserve)? {
        return Ok(full);
    }
    let cluster = txn.cluster_mut();
    if cluster.user_token_secret.is_empty() && cluster.user_token_keys.is_empty() {
        cluster.user_token_secret.clone_from(&cmd.secret);
    }
    cluster.last_user_token += 1;
    cluster.user_token_count += 1;
    let id = cluster.last_user_token;
    let record = UserTokenRecord {
        user: cmd.user.clone(),
        bearer: cmd.bearer.clone(),
        acts_for_others: cmd.acts_for_others,
        issued_at_ms: now_ms,
        expires_at_ms: now_ms.saturating_add(cmd.lifetime_ms).min(until_ms),
        renewable_until_ms: now_ms
            .saturating_add(cmd.renewable_ms.max(cmd.lifetime_ms))
            .min(until_ms),
        revoked: false,
        parent,
        login: cmd.login.clone(),
        renewer: cmd.renewer.clone(),
        real_user: cmd.real_user.clone(),
        is_s3_key: cmd.is_s3_key,
        name: cmd.name.clone(),
    };
    USER_TOKENS.put(txn, id, &record);
    TOKENS_OF_USER.put(txn, uid, id);
    Ok(done(id, false))
}

/// When the token is over for good with which this one is issued.
fn end_of_parent(txn: &Txn, parent: u64) -> Result<u64, OpError> {
    if parent == 0 {
        return Ok(u64::MAX);
    }
    let (mut next, mut end_ms) = (parent, u64::MAX);
    // The new one is a generation, too.
    for _ in 1..GENERATIONS_MAX {
        let record = USER_TOKENS.get(txn, next)?.filter(|record| !record.revoked);
        let Some(record) = record else {
            let message = format!("token {parent} is good no more");
            return Err(OpError::new(ErrorCode::NotPermitted, message));
        };
        end_ms = end_ms.min(record.renewable_until_ms);
        next = record.parent;
        if next == 0 {
            return Ok(end_ms);
        }
    }
    let message = format!("token {parent} is the last of {GENERATIONS_MAX} that begot each other");
    Err(OpError::new(ErrorCode::NotPermitted, message))
}

/// The refusal if there is no room. It is no error: what was removed would come back.
fn full(
    txn: &Txn,
    uid: u32,
    cluster_max: u64,
    user_max: usize,
) -> Result<Option<Outcome>, OpError> {
    let message = if txn.cluster().user_token_count >= cluster_max {
        format!("{cluster_max} tokens exist, no more are allowed")
    } else if uid != 0 && TOKENS_OF_USER.page(txn, uid, 0, user_max)?.len() == user_max {
        format!("user {uid} has {user_max} tokens, no more are allowed")
    } else {
        return Ok(None);
    };
    Ok(Some(Outcome {
        code: ErrorCode::Overloaded as u32,
        message,
        ..Outcome::default()
    }))
}

/// As in HDFS, a delegation token is lost if it is not renewed in time.
fn is_over(record: &UserTokenRecord, now_ms: u64) -> bool {
    record.renewable_until_ms <= now_ms
        || (record.renewer.is_some() && record.expires_at_ms <= now_ms)
}

/// Removes some of those that no renewal brings back, going round.
fn sweep(txn: &mut Txn, now_ms: u64) -> Result<(), OpError> {
    let mut seen = 0;
    let mut over = Vec::new();
    let mut cursor = 0;
    USER_TOKENS.scan(txn, txn.cluster().user_token_cursor, &mut |id, record| {
        if seen == SWEEP_MAX {
            cursor = id;
            return Ok(false);
        }
        seen += 1;
        if is_over(&record, now_ms) {
            over.push((id, record.bearer.uid));
        }
        Ok(true)
    })?;
    txn.cluster_mut().user_token_cursor = cursor;
    remove(txn, over);
    Ok(())
}

/// The same among the oldest of one user.
fn sweep_user(txn: &mut Txn, uid: u32, now_ms: u64) -> Result<(), OpError> {
    let mut over = Vec::new();
    for id in TOKENS_OF_USER.page(txn, uid, 0, SWEEP_MAX)? {
        let record = USER_TOKENS.get(txn, id)?;
        if record.is_some_and(|record| is_over(&record, now_ms)) {
            over.push((id, uid));
        }
    }
    remove(txn, over);
    Ok(())
}

fn remove(txn: &mut Txn, over: Vec<(u64, u32)>) {
    let cluster = txn.cluster_mut();
    cluster.user_token_count = cluster.user_token_count.saturating_sub(over.len() as u64);
    for (id, uid) in over {
        USER_TOKENS.delete(txn, id);
        TOKENS_OF_USER.delete(txn, uid, id);
    }
}
