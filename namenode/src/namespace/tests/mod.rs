//! The namespace as a whole, through [`apply_batch`](super::apply_batch) and [`query`](super::query) as the
//! state machine and the service call them.

mod acl;
mod bad_input;
mod broken;
mod changes;
mod chunks;
mod cluster;
mod content;
mod delegations;
mod determinism;
mod files;
mod formats;
mod leases;
mod level_2;
mod level_3;
mod locks;
mod model;
mod name_table;
mod queries;
mod reads;
mod recorded;
mod recount;
mod reference;
mod refusals;
mod replication;
mod retry;
mod rewrite;
mod room;
mod sessions;
mod small_files;
mod sweeps;
mod transactions;
mod trash;
mod user_tokens;
mod world;
mod write_behind;
