//! `dfs csi`: the two processes of the CSI driver.

use std::path::PathBuf;

use cairn_csi::{NodeConfig, PluginConfig, start_controller, start_node};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use crate::cluster;
use crate::global::Global;
use crate::session::Ending;

/// Run the CSI driver, which provides volumes to Kubernetes.
#[derive(Debug, Args)]
pub(crate) struct Csi {
    #[command(subcommand)]
    role: Role,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// Create, expand, snapshot and delete volumes. Needs the superuser.
    Controller {
        #[command(flatten)]
        plugin: Plugin,
        /// Directory of the cluster that holds the volumes; created if it does not exist.
        #[arg(long, value_name = "PATH", default_value = "/volumes", value_parser = volumes)]
        volumes: String,
    },
    /// Bind volumes from this node's mount into pods. Needs root.
    Node {
        #[command(flatten)]
        plugin: Plugin,
        /// Name of this node in Kubernetes.
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        node_id: String,
        /// Where this node's mount shows the directory of volumes, such as /mnt/cairn/volumes.
        #[arg(long, value_name = "DIR")]
        // Not a `PathBuf`: those are examined while parsing, which blocks on a mount without a process.
        mount: String,
        /// Keep the mount alive while its process restarts. Give `dfs mount --holder` the same socket.
        #[arg(long, value_name = "SOCKET")]
        holder: Option<PathBuf>,
        /// Register with the kubelet through this directory, its plugins_registry.
        #[arg(long, value_name = "DIR")]
        registration_dir: Option<PathBuf>,
        /// Path of --endpoint on the host, if it differs.
        #[arg(long, value_name = "SOCKET", value_parser = socket, requires = "registration_dir")]
        kubelet_endpoint: Option<Socket>,
    },
}

#[derive(Debug, Args)]
struct Plugin {
    /// Unix socket to listen on: a path, or a unix:// URL.
    #[arg(long, value_name = "SOCKET", value_parser = socket)]
    endpoint: Socket,
    /// Name of the driver in Kubernetes. Each Cairn cluster needs its own.
    #[arg(long, default_value = "cairn.csi", value_parser = driver_name)]
    name: String,
}

impl From<Plugin> for PluginConfig {
    fn from(Plugin { endpoint, name }: Plugin) -> Self {
        Self {
            name,
            endpoint: endpoint.0,
        }
    }
}

#[derive(Clone, Debug)]
struct Socket(PathBuf);

fn socket(text: &str) -> Result<Socket, String> {
    let path = text
        .strip_prefix("unix://")
        .or(text.strip_prefix("unix:"))
        .unwrap_or(text);
    if path.contains(':') {
        return Err(
            "CSI has no authentication, so the driver listens only on a Unix socket".to_owned(),
        );
    }
    std::path::absolute(path)
        .map(Socket)
        .map_err(|error| error.to_string())
}

fn volumes(text: &str) -> Result<String, &'static str> {
    match cairn_client::normalise(text.as_bytes()).map(String::from_utf8) {
        Ok(Ok(path)) if text.starts_with('/') && path != "/" => Ok(path),
        _ => Err("must be an absolute path below /"),
    }
}

fn driver_name(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    if text.len() > 63 || !text.split('.').all(is_label) {
        return Err("must have the form of a domain name, and at most 63 characters");
    }
    Ok(text.to_owned())
}

impl Csi {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        cairn_roles::serve(false, async |tasks| match self.role {
            Role::Controller { plugin, volumes } => {
                let fs = cluster::connect(global, "dfs csi", |_| ()).await?;
                start_controller(tasks, &plugin.into(), fs, volumes)
            }
            Role::Node {
                plugin,
                node_id,
                mount,
                holder,
                registration_dir,
                kubelet_endpoint,
            } => {
                let config = NodeConfig {
                    node_id,
                    volumes: mount.into(),
                    holder,
                    registration_directory: registration_dir,
                    kubelet_endpoint: kubelet_endpoint
                        .unwrap_or_else(|| plugin.endpoint.clone())
                        .0,
                };
                start_node(tasks, &plugin.into(), config)
            }
        })
        .await?;
        Ok(Ending::Done)
    }
}
