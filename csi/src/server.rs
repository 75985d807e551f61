//! Wires the CSI services to their sockets.

use anyhow::Context;
use cairn_client::FileSystem;
use cairn_daemon::Tasks;
use cairn_fuse_mount::Holder;

use crate::config::{NodeConfig, PluginConfig};
use crate::controller::Controller;
use crate::grpc::{Router, listen};
use crate::messages::{
    Capabilities, Capability, CapabilityType, Empty, NodeInfo, PluginInfo, RegistrationInfo,
};
use crate::node::Node;
use crate::registration;

fn identity<S: Send + Sync + 'static>(tasks: &Tasks, plugin: &PluginConfig, state: S) -> Router<S> {
    const CONTROLLER_SERVICE: i32 = 1;
    const ONLINE: i32 = 1;
    let mut capabilities = Capabilities::of(&[CONTROLLER_SERVICE]);
    capabilities.capabilities.push(Capability {
        service_or_rpc: None,
        volume_expansion: Some(CapabilityType { number: ONLINE }),
    });
    let info = PluginInfo {
        name: plugin.name.clone(),
        vendor_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    Router::new(tasks, state)
        .constant("/csi.v1.Identity/GetPluginInfo", info)
        .constant("/csi.v1.Identity/GetPluginCapabilities", capabilities)
        // A failed probe restarts the plugin, which would not help an unreachable cluster.
        .constant("/csi.v1.Identity/Probe", Empty {})
}

/// Starts the controller plugin, which keeps volumes in the directory `volumes`.
pub fn start_controller(
    tasks: &Tasks,
    plugin: &PluginConfig,
    fs: FileSystem,
    volumes: String,
) -> anyhow::Result<()> {
    const CREATE_DELETE_VOLUME: i32 = 1;
    const CREATE_DELETE_SNAPSHOT: i32 = 5;
    const CLONE_VOLUME: i32 = 7;
    const EXPAND_VOLUME: i32 = 9;
    let capabilities = Capabilities::of(&[
        CREATE_DELETE_VOLUME,
        CREATE_DELETE_SNAPSHOT,
        CLONE_VOLUME,
        EXPAND_VOLUME,
    ]);
    identity(tasks, plugin, Controller::new(fs, volumes))
        .constant("/csi.v1.Controller/ControllerGetCapabilities", capabilities)
        .route("/csi.v1.Controller/CreateVolume", Controller::create_volume)
        .route("/csi.v1.Controller/DeleteVolume", Controller::delete_volume)
        .route(
            "/csi.v1.Controller/ControllerExpandVolume",
            Controller::expand_volume,
        )
        .route(
            "/csi.v1.Controller/ValidateVolumeCapabilities",
            Controller::validate,
        )
        .route(
            "/csi.v1.Controller/CreateSnapshot",
            Controller::create_snapshot,
        )
        .route(
            "/csi.v1.Controller/DeleteSnapshot",
            Controller::delete_snapshot,
        )
        .serve("csi controller", &plugin.endpoint)
}

/// Starts the node plugin, and registers it with the kubelet.
pub fn start_node(tasks: &Tasks, plugin: &PluginConfig, config: NodeConfig) -> anyhow::Result<()> {
    const GET_VOLUME_STATS: i32 = 2;
    const VOLUME_CONDITION: i32 = 4;
    const VOLUME_MOUNT_GROUP: i32 = 6;
    const GET_VOLUME_HEALTH: i32 = 7;
    let mut monitor = None;
    if let Some(path) = &config.holder {
        let holder = Holder::bind(path).with_context(|| format!("listen on {}", path.display()))?;
        monitor = Some(holder.monitor());
        tasks.component("holder", |stop| holder.run(stop));
    }
    let capabilities = Capabilities::of(&[
        GET_VOLUME_STATS,
        VOLUME_CONDITION,
        VOLUME_MOUNT_GROUP,
        GET_VOLUME_HEALTH,
    ]);
    identity(tasks, plugin, Node::new(config.volumes, monitor))
        .constant("/csi.v1.Node/NodeGetCapabilities", capabilities)
        .constant(
            "/csi.v1.Node/NodeGetInfo",
            NodeInfo {
                node_id: config.node_id,
            },
        )
        .route("/csi.v1.Node/NodePublishVolume", Node::publish)
        .route("/csi.v1.Node/NodeUnpublishVolume", Node::unpublish)
        .route("/csi.v1.Node/NodeGetVolumeStats", Node::stats)
        .route("/csi.v1.Node/NodeGetVolumeHealth", Node::health)
        .serve("csi node", &plugin.endpoint)?;
    let Some(directory) = config.registration_directory else {
        return Ok(());
    };
    let info = RegistrationInfo {
        kind: "CSIPlugin".to_owned(),
        name: plugin.name.clone(),
        endpoint: config.kubelet_endpoint.display().to_string(),
        supported_versions: vec!["1.0.0".to_owned()],
    };
    let path = directory.join(format!("{}-reg.sock", plugin.name));
    let (listener, requests) = (listen(&path)?, tasks.clone());
    tasks.component("csi registration", |stop| async move {
        while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
            let (input, output) = accepted?.0.into_split();
            let (info, shutdown) = (info.clone(), requests.shutdown_token());
            requests.request("csi registration", async move {
                let answering = registration::answer(input, output, &info);
                shutdown
                    .run_until_cancelled(answering)
                    .await
                    .unwrap_or(Ok(()))
            });
        }
        // The kubelet unregisters a plugin whose socket disappears.
        let _ = std::fs::remove_file(path);
        anyhow::Ok(())
    });
    Ok(())
}
