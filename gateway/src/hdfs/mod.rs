//! The HDFS wire protocols, for unmodified clients on `hdfs://` (ADR 22).
//!
//! A block is a byte range of a file, so any gateway reads or writes any block and keeps no state that
//! must outlive it. A packet is acknowledged only when it is committed.
//!
//! | module | what |
//! |---|---|
//! | `listener` | accepts connections on both ports |
//! | `rpc` | Hadoop RPC version 9 with `ClientNamenodeProtocol` |
//! | `transfer` | `DataTransferProtocol` version 28 |
//! | `block`, `locations` | what identifies a block; the gateways that clients are sent to |
//! | `connection` | reads frames and writes replies, within limits of time and memory |
//! | `sasl`, `channel` | authenticates and protects the connections of a secured cluster (ADR 34) |
//! | `block_token`, `keys` | who may read or write a block; the keys that seal this |
//! | `messages` | the protobuf messages |

mod block;
mod block_token;
mod channel;
mod connection;
#[cfg(any(test, fuzzing))]
mod fuzzing;
mod keys;
mod listener;
mod locations;
mod messages;
mod rpc;
mod sasl;
mod state;
mod transfer;

#[cfg(any(test, fuzzing))]
pub(crate) use fuzzing::parse_untrusted;
pub(crate) use listener::{Port, serve};
pub(crate) use state::HdfsState;
