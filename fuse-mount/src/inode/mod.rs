//! Holds the mount's state for each inode, and its open files and directories.

pub(crate) mod atime;
pub(crate) mod listing;
mod open;
pub(crate) mod open_list;
mod sizes;
mod table;

pub(crate) use self::open::{OpenResult, OpenSummary, Sweep, add_dirty};
pub(crate) use self::table::{InodeTable, PageCheck, place_hash};
