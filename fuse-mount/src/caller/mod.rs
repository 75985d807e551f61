//! Describes the process behind a request.

mod identity;
mod thread;

pub use self::identity::Requester;
pub use self::thread::Thread;
