//! Keeps acknowledged operations on a local disk until they are committed (ADR 41).
//!
//! ```text
//! DIR/cairn-journal-UID/      a user's `store`
//!   NAME/                     one process's journal, which that process locks
//!     owner                   its cluster, user and mount point
//!     000000000001.log …      segments, in the `format` that the `writer` appends
//!   NAME.recovered/           the report of its `conflicts`, and files that the cluster refused
//! ```
//!
//! Functions that touch the disk block.

pub(crate) mod conflicts;
pub(crate) mod format;
pub mod links;
mod segments;
pub(crate) mod store;
#[cfg(test)]
mod tests;
pub(crate) mod writer;
