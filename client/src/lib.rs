//! The client of Cairn: [`FileSystem`], the only implementation of client semantics. The command line, the mount and the
//! HTTP gateway translate names, errors and flags, and stand on this.
//!
//! | module | what |
//! |---|---|
//! | `file_system` | connects, owns what operations share |
//! | `operations`, `queries`, `admin`, `maintenance`, `sync` | one method per operation of the namenode |
//! | `read`, `write` | data |
//! | `acl` | access control lists |
//! | `locks` | advisory locks |
//! | `open_file` | a file open for reads and writes at any offset |
//! | `watch` | what others change |
//! | `session` | why a change happens exactly once |
//! | `namenode`, `retry` | finds the leader; the one place that repeats requests |
//! | `giving_up` | ends what is done for somebody who does not wait any more |
//! | `datanodes` | connections to datanodes |
//! | `verdict` | whether all data is safe, in one sentence |
//! | `place`, `error`, `config` | names, failures, settings |
//!
//! Memory is bounded whatever a file's size. Nothing panics on what the network says. [`FileSystem`] says which futures may be dropped
//! half-way.

#![warn(clippy::expect_used)]

mod boot_time;
mod cancel;
mod config;
mod error;
mod fs;
mod health;
mod open_file;
mod path;
mod read;
mod rpc;
mod session;
mod write;

pub use cancel::{given_up, is_given_up, until};
pub use config::{ClusterConfig, Timeouts};
pub use error::{Error, Result, Subject};
pub use fs::acl::{AccessListKind, AccessLists};
pub use fs::admin::{belong_to_no_cluster, found_cluster, note_answers};
pub use fs::locks::LockRequest;
pub use fs::mount_support::Tenure;
pub use fs::namespace::AttributeChange;
pub use fs::query::Directory;
pub use fs::tokens::{TokenName, TokenWish};
pub use fs::watch::{Watch, WatchEvent, WatchOptions, WatchScope};
pub use fs::{FileSystem, MemoryUse};
pub use health::{
    Safety, Verdict, cannot_leave, cannot_write, counted, datanodes_in_service, has_quorum,
    is_almost_full, is_awaited, is_gone, verdict,
};
pub use open_file::{Custodian, InCustody, OpenFile};
pub use path::{Place, normalise};
pub use read::checksum::FileChecksum;
pub use read::reader::{READ_AT_BYTES_MAX, Reader};
pub use read::sequential::ReadStream;
pub use rpc::namenode::Waiting;
pub use write::one_shot::{RECORD_BYTES_MAX, WriteOptions};
pub use write::writer::Writer;
