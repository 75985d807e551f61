//! Holds the state behind the file locks that programs take.

pub(crate) mod holders;
pub(crate) mod local;
pub(crate) mod mmap;
pub(crate) mod owners;
pub(crate) mod slots;
pub(crate) mod sqlite_shm;
pub(crate) mod stranded;
