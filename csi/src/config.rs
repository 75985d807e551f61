//! The settings of the driver's two processes.

use std::path::PathBuf;

/// What both processes need.
#[derive(Clone, Debug)]
pub struct PluginConfig {
    /// The driver's name in Kubernetes.
    pub name: String,
    /// The socket to listen on.
    pub endpoint: PathBuf,
}

/// The settings of the node plugin.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's name in Kubernetes.
    pub node_id: String,
    /// Where the node's mount shows the directory of volumes.
    pub volumes: PathBuf,
    /// The socket on which the mount deposits its FUSE device.
    pub holder: Option<PathBuf>,
    /// The directory that the kubelet watches for plugins.
    pub registration_directory: Option<PathBuf>,
    /// The endpoint as the kubelet sees it.
    pub kubelet_endpoint: PathBuf,
}
