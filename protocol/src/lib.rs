//! What crosses the wire: ids, messages, error codes, frames, packets, tokens; and the settings that both
//! ends read. Depends on nothing of ours.

pub mod acl;
pub mod buffer;
pub mod busy_timer;
pub mod checksum;
pub mod config;
pub mod digest;
pub mod error;
pub mod fair;
pub mod file_time;
pub mod frame;
pub mod ids;
pub mod inode_handle;
#[doc(hidden)]
pub mod join_token;
mod layout;
pub mod level;
pub mod limits;
pub mod memory;
pub mod messages;
pub mod method;
pub mod names;
pub mod net;
#[doc(hidden)]
pub mod per_process;
pub mod repoll;
pub mod rpc;
#[doc(hidden)]
pub mod rules;
pub mod s3_key;
pub mod snapshot;
pub mod space;
pub mod stripe;
pub mod token;
pub mod trace;
pub mod user_token;

pub use error::{ErrorCode, Failure};
pub use method::Method;
