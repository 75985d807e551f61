//! Describes a snapshot in an index, and restores a tree from that index and the bytes that a backup
//! program has kept (ADR 60). The caller mounts the tree and runs the program. All of this needs the
//! superuser.
//!
//! ```text
//! job      the record and the snapshots of a job    walk      visits a tree in the order of an index
//! index/   the format, its writer and its reader    survey    writes the index of a tree
//! restore/ checks, builds and publishes a tree      verify    compares a tree with an index
//! names    carries owners by their names            format_1/ gives a backup of 0.5.0 an index
//! checksums  of files, with as few reads as possible
//! ```

mod checksums;
mod format_1;
mod index;
mod job;
mod names;
mod restore;
mod survey;
mod verify;
mod walk;

pub use index::{Description, Index, temporary_file};
pub use job::{Backup, parse_name, record_failure, remove};
pub use restore::Restore;
pub use survey::Survey;
pub use verify::verify;

pub use crate::mirror::{parse_time, time_text};

/// Requests that one step may have in flight.
const REQUESTS_MAX: usize = 64;
