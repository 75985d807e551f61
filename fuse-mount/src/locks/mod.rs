//! The state behind the locks of programs.

pub(crate) mod local;
pub(crate) mod mmap;
pub(crate) mod owners;
pub(crate) mod slots;
pub(crate) mod sqlite_shm;
