//! Describes the process behind a request.

mod activity;
mod ancestry;
mod descriptors;
mod id_map;
mod identity;
mod references;
mod thread;

pub(crate) use self::activity::{Activity, Target};
pub(crate) use self::ancestry::{Ancestry, Process, last_process_id, uptime_ticks};
pub(crate) use self::descriptors::open_inodes;
pub(crate) use self::id_map::IdMap;
pub use self::identity::Requester;
pub(crate) use self::references::{process_ids, references};
pub use self::thread::Thread;
