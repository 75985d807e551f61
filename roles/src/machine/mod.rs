//! A machine of a cluster that keeps its own CA: how it joins, and its agent (ADR 70).
//!
//! | module | job |
//! |---|---|
//! | `options` | the options of `dfs setup`, `dfs join` and `dfs admin secure` |
//! | `enrol` | those three commands |
//! | `settings` | the files in `/etc` that they write |
//! | `directory` | the machine's key, certificate and state |
//! | `agent` | hands out tokens to local users |
//! | `renewal` | renews the certificate, and founds or adds a new namenode |

pub mod agent;
mod directory;
mod enrol;
mod options;
mod renewal;
mod settings;

pub use self::enrol::{begin_securing, join, role_names, setup};
pub use self::options::{
    JoinOptions, NodeOptions, RoleOptions, SetupOptions, certificate_lifetime,
};
