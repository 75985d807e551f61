//! The CSI driver: directories of the cluster as volumes of Kubernetes (ADR 37).
//!
//! | module | job |
//! |---|---|
//! | `server`, `config` | the two processes and their settings |
//! | `controller` | creates, expands, snapshots and deletes volumes |
//! | `node` | binds volumes from the node's mount into pods |
//! | `access`, `name` | validation of access modes and ids |
//! | `grpc`, `registration`, `messages`, `error`, `in_flight` | the protocol |

mod access;
mod config;
mod controller;
mod error;
mod grpc;
mod in_flight;
mod messages;
mod name;
mod node;
mod registration;
mod server;

pub use config::{NodeConfig, PluginConfig};
pub use server::{start_controller, start_node};
