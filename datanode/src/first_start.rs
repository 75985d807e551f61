//! Keeps a datanode whose disks are all absent from starting afresh beneath their mount points.
//!
//! Such a datanode has no local record of its past, so it asks the namenodes.

use cairn_daemon::disk::RealDisk;
use cairn_daemon::identity::Identity;
use cairn_protocol::Method;
use cairn_protocol::messages::admin::{StatusReply, StatusRequest};
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};

use crate::config::DatanodeConfig;
use crate::error::DatanodeError;
use crate::report::Leader;
use crate::server::{advertised, tls};

/// Fails if no volume has an identity, one of them does not exist, and the cluster expects replicas at this address. Passes if no
/// namenode responds, because processes may start in any order.
pub async fn check_first_start(config: &DatanodeConfig) -> Result<(), DatanodeError> {
    crate::volumes::check_unlocked(&RealDisk, &config.volumes)?;
    let volumes = || config.volumes.iter();
    let is_blank = volumes().all(|path| Identity::is_absent(&RealDisk, path));
    let Some(missing) = volumes().find(|path| is_blank && !path.exists()) else {
        return Ok(());
    };
    let options = ConnectionOptions {
        tls: tls(config)?,
        ..ConnectionOptions::default()
    };
    let peers = Peers::new(Hello::new("datanode", None, 0), options);
    let mut namenodes = Leader::new(peers.expecting(Role::Namenode), config.namenodes.clone());
    let request = StatusRequest {
        local: true,
        ..StatusRequest::default()
    };
    let status: Result<StatusReply, _> = namenodes.call(Method::Status, &request).await;
    let port = config.listen.rsplit_once(':');
    let address = advertised(config, port.and_then(|it| it.1.parse().ok()).unwrap_or(0));
    let mut known = status.unwrap_or_default().datanodes.into_iter();
    match known.find(|it| it.address.address == address && it.replica_count > 0) {
        None => Ok(()),
        Some(known) => Err(DatanodeError::Volume(format!(
            "{} is missing, and the cluster expects {} replica{plural} at {address}: mount its \
             disk, or create the directory on a new disk",
            missing.display(),
            known.replica_count,
            plural = if known.replica_count == 1 { "" } else { "s" }
        ))),
    }
}
