//! The directory that `dfs setup` and `dfs join` create, and that the machine's agent keeps current.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::ConfigError;
use crate::net::Openness;

/// The names of its files. Every user may read all but the key and the new CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineDirectory(pub PathBuf);

impl MachineDirectory {
    /// Where the packages have it.
    pub const DEFAULT: &str = "/var/lib/cairn-machine";

    /// The certificates of the cluster's CAs.
    pub fn ca(&self) -> PathBuf {
        self.0.join("ca.pem")
    }

    /// The machine's certificate, followed by its chain.
    pub fn certificate(&self) -> PathBuf {
        self.0.join("machine.pem")
    }

    /// The machine's private key.
    pub fn key(&self) -> PathBuf {
        self.0.join("machine.key")
    }

    /// A new CA with its key, until the namenodes have stored it.
    pub fn new_authority(&self) -> PathBuf {
        self.0.join("new-authority")
    }

    /// The socket on which the agent hands out tokens.
    pub fn socket(&self) -> PathBuf {
        self.0.join("agent.sock")
    }

    /// The file with the [`MachineState`].
    pub fn state_file(&self) -> PathBuf {
        self.0.join("state.toml")
    }

    /// Reads that file. Blocks.
    pub fn state(&self) -> Result<MachineState, ConfigError> {
        super::load(&self.state_file())
    }
}

impl AsRef<Path> for MachineDirectory {
    fn as_ref(&self) -> &Path {
        &self.0
    }
}

/// What a machine last heard of its cluster. Older programs read it, so unknown keys are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct MachineState {
    /// The addresses of the namenodes.
    pub namenodes: Vec<String>,
    /// How far the cluster has been secured.
    pub openness: Openness,
    /// How often the cluster has changed its CA.
    pub generation: u32,
    /// What the agent still has to do for this machine's new namenode.
    pub pending: Option<NamenodeStep>,
}

/// How a new namenode comes to belong to the cluster. It happens once, so that a namenode that
/// loses its directory later founds no second cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NamenodeStep {
    /// The namenode at this address founds it.
    Found(String),
    /// The namenode at this address is added to it.
    Add(String),
}
