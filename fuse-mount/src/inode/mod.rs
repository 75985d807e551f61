//! What the mount knows of each inode, and the files and directories that are open.

pub(crate) mod atime;
pub(crate) mod listing;
mod open;
mod sizes;
mod table;

pub(crate) use self::open::{OpenResult, OpenSummary, Sweep, add_dirty};
pub(crate) use self::table::{InodeTable, PageCheck};
