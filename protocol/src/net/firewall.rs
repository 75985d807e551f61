//! The simulator's faults by direction, port and packet size, which its network does not have.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Waker};

/// Drops some of what one machine sends to another.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// The sender.
    pub from: IpAddr,
    /// The receiver.
    pub to: IpAddr,
    /// Only packets to this port are dropped, if it is set.
    pub port: Option<u16>,
    /// Smaller writes pass. With 0, no connection is established.
    pub bytes_min: usize,
}

thread_local! {
    static RULES: RefCell<Vec<Rule>> = RefCell::default();
    static BLOCKED: RefCell<Vec<Waker>> = RefCell::default();
}

/// Adds a rule for the simulation on this thread.
pub fn add(rule: Rule) {
    RULES.with_borrow_mut(|rules| rules.push(rule));
}

/// Removes all rules. Blocked writes go on, as they would after a retransmission.
pub fn clear() {
    RULES.take();
    BLOCKED.take().into_iter().for_each(Waker::wake);
}

pub(super) fn drops(from: IpAddr, to: SocketAddr, bytes: usize) -> bool {
    let matches = |it: &Rule| {
        (it.from, it.to) == (from, to.ip())
            && it.port.is_none_or(|port| port == to.port())
            && bytes >= it.bytes_min
    };
    RULES.with_borrow(|rules| rules.iter().any(matches))
}

/// Whether a write must stay pending until the rules are removed.
pub(super) fn blocks(half: &super::WriteHalf, bytes: usize, context: &Context<'_>) -> bool {
    let super::WriteHalf::Plain(socket) = half else {
        return false;
    };
    let ends = socket.local_addr().ok().zip(socket.peer_addr().ok());
    let is_blocked = ends.is_some_and(|(from, to)| drops(from.ip(), to, bytes));
    if is_blocked {
        BLOCKED.with_borrow_mut(|wakers| wakers.push(context.waker().clone()));
    }
    is_blocked
}
