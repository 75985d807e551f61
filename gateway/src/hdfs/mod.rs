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
//! | `messages` | the protobuf messages |

mod block;
mod connection;
mod listener;
mod locations;
mod messages;
mod rpc;
mod state;
mod transfer;

pub(crate) use listener::{Port, serve};
pub(crate) use state::HdfsState;
