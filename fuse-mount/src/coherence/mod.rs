//! Keeps the caches of the kernel and of the mount consistent with the cluster.

pub(crate) mod changes;
pub(crate) mod directories;
pub(crate) mod invalidate;
pub(crate) mod listings;
pub(crate) mod tracker;
pub(crate) mod unused;
pub(crate) mod walk;
