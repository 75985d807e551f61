//! The stages through which `dfs admin secure` takes an open cluster (ADR 70).

use serde::{Deserialize, Serialize};

use super::Role;

/// Which connections without TLS a process that has a certificate still makes and accepts. A
/// smaller value is stricter, and a cluster only ever becomes stricter.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, prost::Enumeration,
)]
#[serde(rename_all = "kebab-case")]
#[repr(i32)]
pub enum Openness {
    /// None.
    Closed = 0,
    /// All but those in which the other end is a namenode.
    ExceptNamenodes = 1,
    /// All, because some namenodes have no certificate yet.
    Open = 2,
}

impl Openness {
    /// Whether the other end may act in `role`, or as a client for `None`, without TLS.
    pub fn admits(self, role: Option<Role>) -> bool {
        match self {
            Self::Closed => false,
            Self::ExceptNamenodes => role != Some(Role::Namenode),
            Self::Open => true,
        }
    }
}
