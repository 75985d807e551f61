//! Consensus: the only place that knows the Raft library.
//!
//! `log_store` keeps the log, `state` and `state_machine` the replicated state, `snapshot` carries it to members that lag,
//! `network` carries everything else between members, and `incoming` checks it where it arrives;
//! `elections` decides when this member stands, `lease` when it must not, `clock` what entries are stamped with.
//! [`group::Group`] is what the rest of the namenode sees: propose a command,
//! wait for a linearizable read, watch leadership, change members.

pub mod clock;
mod elections;
pub mod feed;
mod flusher;
pub mod group;
mod incoming;
mod lag;
mod lease;
pub mod log_store;
mod network;
mod proposer;
mod reader;
pub mod room;
mod snapshot;
pub mod state;
pub(crate) mod state_machine;
pub mod types;

pub(crate) use lease::CLOCK_DRIFT_MAX;
pub(crate) use proposer::Proposed;
