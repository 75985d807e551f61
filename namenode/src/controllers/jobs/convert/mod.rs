//! Gives data the layout that its policy asks for, by rewriting it into new chunks (ADR 33).
//!
//! ```text
//! fleet    the classes and the number of the datanodes
//! survey   which bytes of one chunk should move, and where
//! walk     surveys all chunks in rounds, and gathers their bytes into batches
//! queue    the batches, and what is known about the chunks that wait
//! plan     finds datanodes for a batch, which makes it a job
//! usage    explains the layout of some files
//! ```

mod fleet;
mod plan;
mod queue;
mod survey;
pub(crate) mod usage;
pub(crate) mod walk;

pub(super) use plan::{Conversion, Loans, plan};
pub(crate) use queue::Conversions;
pub(super) use queue::{Batch, Merge};
