//! The namenode: the namespace, kept by one Raft group in RocksDB.
//!
//! ```text
//! consensus/    the Raft library, our log, snapshots, group commit
//! store/        tables in RocksDB, one per key kind
//! namespace/    operations: a pure function of (state, command); queries
//! controllers/  the leader's loops: liveness, placement, sealing, replication, reclaim
//! service/      what the process answers: authorise, stamp, translate, call
//! redundancy.rs whether a chunk has enough replicas, in enough racks
//! founding.rs   how a namenode comes to belong to a cluster
//! removal.rs    how it notices that it does not any more
//! monitor.rs    the health of the other namenodes
//! backup.rs     backups on a local disk;  recovery.rs: a new cluster from one, or from a survivor
//! preload.rs    a new cluster from generated table files, for benchmarks
//! server.rs     builds and wires all of it
//! ```

#[cfg(test)]
mod allocations;
pub mod authority;
pub mod backup;
pub mod config;
pub mod consensus;
pub mod controllers;
pub mod encryption;
mod founding;
mod fsck;
mod handover;
mod keys;
mod metrics;
mod monitor;
pub mod namespace;
mod outages;
pub mod preload;
pub mod recovery;
mod redundancy;
mod removal;
pub mod server;
mod service;
pub mod store;

pub use config::NamenodeConfig;
pub use server::{Doors, Namenode, advertised};
