//! Gives a backup program a faithful source and target, and checks its work (ADR 60). The caller
//! mounts the tree and runs the program. All of this needs the superuser.
//!
//! ```text
//! job       the record and the snapshots of a job     survey    describes a snapshot
//! manifest  what a backup adds to its files           tally     walks and counts a tree
//! restore   stages and publishes a restored tree      names     its owners
//! state     its hidden state and its rules            verify    compares it with the snapshot
//! ```

mod job;
mod manifest;
mod names;
mod restore;
mod state;
mod survey;
mod tally;
mod verify;

pub use job::{Backup, parse_name, remove};
pub use manifest::{MANIFEST_BYTES_MAX, Manifest};
pub use restore::Restore;
pub use verify::verify;
