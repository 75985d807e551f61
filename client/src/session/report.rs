//! What a client reports about itself with each keep-alive.

use std::sync::{Arc, Mutex};

use cairn_protocol::messages::clients::ClientDescription;
use cairn_protocol::messages::session::KeepAliveRequest;

use super::FilePins;
use crate::config::ClusterConfig;
use crate::mutex::lock;

/// Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct SelfReport {
    pub(crate) open_files: FilePins,
    pub(crate) description: Arc<Mutex<ClientDescription>>,
}

impl SelfReport {
    pub(super) fn new(config: &ClusterConfig) -> Self {
        let mut description = ClientDescription::default();
        (description.host, description.uid) = (config.host.clone(), config.caller.uid);
        description.version = env!("CARGO_PKG_VERSION").to_owned();
        Self {
            open_files: FilePins::default(),
            description: Arc::new(Mutex::new(description)),
        }
    }

    pub(super) fn keep_alive(&self, session: u64) -> KeepAliveRequest {
        KeepAliveRequest {
            session,
            open_files: self.open_files.inodes(),
            description: Some(lock(&self.description).clone()),
        }
    }
}
