//! A mount: a folder of this machine over the cluster.
//!
//! | module | what |
//! |---|---|
//! | `fuse` | the kernel's requests and replies; only here: fuser |
//! | `fs` | what they mean, over `cairn_client::FileSystem`; knows no kernel |
//! | `inodes`, `handles` | files and directories that are open |
//! | `known`, `mount::moved` | inodes that the kernel has not forgotten; working directories that are removed or renamed |
//! | `caches` | what the kernel keeps and must drop |
//! | `feed`, `told`, `sizes` | what others change; how long the kernel may keep an answer; which sizes it must be told |
//! | `identity` | in whose name things are made |
//! | `process` | what only `/proc` tells of the thread behind a request |
//! | `errno` | failures as the kernel's numbers |
//! | `farewell` | what whoever unmounts waits for |
//! | `mount`, `mount::attach`, `config` | the life of a mount, mount(2), its settings |

mod behind;
mod caches;
mod config;
mod errno;
mod farewell;
mod feed;
mod fs;
mod fuse;
mod handles;
mod identity;
mod inodes;
mod known;
mod mount;
mod process;
mod reads;
mod recent;
mod sizes;
mod told;

pub use caches::{Forget, Forgets, Forgotten, KernelCaches};
pub use config::MountConfig;
pub use farewell::Unmounting;
pub use fs::{LockCall, MountedFs, NewAttributes, Outcome, Requester};
pub use mount::{
    Mount, check_mountpoint, is_mount, look_up_if_asked, mounted_before, release_killed, remount,
};
pub use process::Thread;
pub use reads::AccessTimes;
