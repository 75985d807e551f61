//! Keeps the caches of the kernel and of the mount consistent with the cluster.

pub(crate) mod attributes;
pub(crate) mod changes;
pub(crate) mod invalidate;
pub(crate) mod key;
pub(crate) mod listings;
pub(crate) mod paths;
mod recent;
pub(crate) mod tracker;
pub(crate) mod unused;
pub(crate) mod walk;
