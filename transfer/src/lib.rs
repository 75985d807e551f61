//! Copies trees between local disks and clusters: `put`, `get`, `cp`, `sync` and `mirror` are policies
//! of one engine (ADR 38, ADR 42). It takes connected clusters, and reports to an [`Observer`].
//!
//! ```text
//! copy/     put, get and cp         sync      makes one tree equal to another
//! mirror/   repeats that between snapshots
//! endpoint  one side of a sync      overlap   whether two trees share a directory
//! engine/   walks a source and a target under a policy
//! cluster/ local/   the file systems, behind the traits of `tree`
//! owners    ids of two systems      exclude   patterns        mounted   the mount table
//! expiry    deletes the files that have expired         backup/   indexes, restores and verifies backups
//! report    counts and errors       losses    attributes that a copy lacks
//! ```

pub mod backup;
mod cluster;
pub mod copy;
mod delta;
pub mod endpoint;
mod engine;
pub mod exclude;
pub mod expiry;
mod local;
pub mod location;
mod losses;
pub mod mirror;
pub mod mounted;
mod observer;
mod overlap;
mod owners;
pub mod paths;
pub mod pieces;
pub mod policy;
mod report;
mod staging;
pub mod sync;
pub mod text;
pub mod tree;
pub mod xattrs;

pub use cluster::lost::{is_all_readable, is_lost};
pub use observer::{Change, Observer};
pub use report::Report;
