//! Describes the process behind a request.

mod activity;
mod identity;
mod thread;

pub(crate) use self::activity::{Activity, Target};
pub use self::identity::Requester;
pub use self::thread::Thread;
