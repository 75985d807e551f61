//! What the leader does besides answering requests. It compares the committed state with what
//! datanodes report, and acts only by proposing commands and instructing datanodes.
//!
//! Imports point down this list, which `tests/tidy` checks:
//!
//! ```text
//! facade      what the service calls; starts and ends terms
//! status      counts and datanodes for the status, evidence for fsck, the order of replicas
//! leader      the owners of one term's soft state
//! namespace/  trash, usage, snapshots, tails, reclaim, token keys, backup holds
//! jobs/       the scheduler of repair, salvage, spread, compaction, balancing and conversion
//! chunks/     what each chunk needs; reports, allocation, sync, deletion
//! sessions/   the expiry of sessions and leases; lock waits
//! datanodes/  registry, liveness, placement, outbox
//! term        proposals, time and randomness of one term
//! ```
//!
//! All state here is soft, and a new term starts without any. The lock order is: the trash's
//! progress, the chunks' inventory, the datanodes' registry, the term's random numbers. The
//! sessions' locks are never held together with these, and no lock is held across an await.

mod chunks;
mod datanodes;
mod facade;
mod jobs;
mod leader;
mod memo;
mod namespace;
mod options;
mod sessions;
mod status;
mod term;

pub(crate) use chunks::barrier::Durability;
pub(crate) use datanodes::datanode::host_of;
pub use facade::Controllers;
pub(crate) use namespace::quiesce::MOUNT;
pub use options::ControllerOptions;
pub(crate) use sessions::listing::client_name;
pub use status::ReplicaOrder;

#[cfg(test)]
#[cfg(not(cairn_sim))]
mod tests;
