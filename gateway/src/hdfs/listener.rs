//! Accepts the connections of one HDFS port, within the gateway's connection limits.

use std::sync::Arc;

use cairn_protocol::net::{self, TcpListener};
use tokio::time::sleep;

use super::{rpc, transfer};
use crate::connections::{ACCEPT_PAUSE, Places};
use crate::error::GatewayError;
use crate::server::Shared;

/// Which protocol a port speaks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Rpc,
    Data,
}

/// Serves until shutdown begins. Connections are then cut, which clients recover from.
pub(crate) async fn serve(listener: TcpListener, port: Port, shared: Arc<Shared>) {
    let stop = shared.tasks().shutdown_token();
    let metrics = &shared.metrics().hdfs;
    let places = Arc::new(Places::new(
        shared.settings(),
        metrics.connections.clone(),
        metrics.refused.clone(),
    ));
    while let Some(accepted) = stop.run_until_cancelled(net::accept(&listener)).await {
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "HDFS connection not accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let place = match Places::take(&places, from.ip()) {
            Ok(place) => place,
            Err(why) => {
                tracing::debug!(%from, why, "HDFS connection refused");
                continue;
            }
        };
        let (own, stop) = (Arc::clone(&shared), stop.clone());
        shared.tasks().request("hdfs connection", async move {
            let served = match port {
                Port::Rpc => {
                    stop.run_until_cancelled(rpc::serve(&own, stream, from))
                        .await
                }
                Port::Data => Some(transfer::serve(&own, stream).await),
            };
            if let Some(Err(error)) = served {
                tracing::debug!(%from, ?port, %error, "HDFS connection ended");
            }
            drop(place);
            Ok::<(), GatewayError>(())
        });
    }
}
