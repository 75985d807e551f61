//! Counts each connection against the user of its latest request, so that one user cannot take all
//! connections of a port. The state is task-local: all protocols learn the user far from the socket.

use std::sync::{Arc, Mutex, PoisonError};

use cairn_protocol::fair::{FairPool, Permit};

/// The user has its share of the connections already.
pub(crate) struct TooManyConnections;

tokio::task_local! {
    static CURRENT: Option<Arc<Mutex<State>>>;
}

struct State {
    /// One permit for each connection of the port.
    pool: FairPool,
    /// The permit is missing if the user was refused.
    user: Option<(u32, Option<Permit>)>,
    /// The only uid that the connection may act as, if the kernel has named one.
    local_user: Option<u32>,
}

/// Runs a new connection.
pub(crate) fn scope<F: Future>(
    pool: FairPool,
    local_user: Option<u32>,
    work: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(
        Some(Arc::new(Mutex::new(State {
            pool,
            user: None,
            local_user,
        }))),
        work,
    )
}

/// Wraps work of the current connection for another task.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(CURRENT.try_with(Clone::clone).ok().flatten(), work)
}

fn with<T>(change: impl FnOnce(&mut State) -> T) -> Option<T> {
    let state = CURRENT.try_with(Clone::clone).ok()??;
    let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
    Some(change(&mut state))
}

/// Counts the current connection against this user.
pub(crate) fn claim(uid: u32) -> Result<(), TooManyConnections> {
    with(|state| {
        state.user.take_if(|(previous, _)| *previous != uid);
        state
            .user
            .get_or_insert_with(|| (uid, state.pool.try_acquire(uid, 1)));
    });
    match is_refused() {
        true => Err(TooManyConnections),
        false => Ok(()),
    }
}

/// Whether the current connection may act as this user. Outside a connection, nothing may.
pub(crate) fn may_act_as(uid: u32) -> bool {
    with(|state| state.local_user.is_none_or(|it| it == uid)) == Some(true)
}

/// Whether the connection must be closed after its reply.
pub(crate) fn is_refused() -> bool {
    with(|state| matches!(state.user, Some((_, None)))) == Some(true)
}

/// All connections without a user count as one user.
pub(crate) fn uid() -> u32 {
    let uid = with(|state| state.user.as_ref().map(|(uid, _)| *uid));
    uid.flatten().unwrap_or(u32::MAX)
}
