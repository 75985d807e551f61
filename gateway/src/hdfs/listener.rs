//! Accepts the connections of one HDFS port, within the gateway's connection limits.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::fair::FairPool;
use cairn_protocol::net::{self, TcpListener};
use tokio::time::{Instant, sleep};

use super::{rpc, transfer};
use crate::connection_user;
use crate::connections::{ACCEPT_PAUSE, Places};
use crate::error::GatewayError;
use crate::hdfs::HdfsState;

/// The least time between two warnings about refused connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Which protocol a port speaks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Port {
    Rpc,
    Data,
}

/// Serves until shutdown begins. Connections are then cut, which clients recover from.
pub(crate) async fn serve(listener: TcpListener, port: Port, shared: Arc<HdfsState>) {
    let stop = shared.tasks().shutdown_token();
    let metrics = shared.metrics();
    let places = Arc::new(Places::new(
        shared.settings(),
        metrics.hdfs_connections.clone(),
        metrics.hdfs_refused.clone(),
    ));
    let by_user = FairPool::with_headroom(shared.settings().connections_max.into());
    let mut next_warning = Instant::now();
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
                if Instant::now() >= next_warning {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!(%from, why = why.trim_end(), "HDFS connection refused");
                }
                continue;
            }
        };
        let local_user = shared
            .options()
            .is_local
            .then(|| net::other_local_user(&stream));
        let local_user = match local_user.unwrap_or(Ok(None)) {
            Ok(user) => user,
            Err(failure) => {
                if Instant::now() >= next_warning {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!(%from, why = failure.message, "HDFS connection refused");
                }
                continue;
            }
        };
        let (own, stop) = (Arc::clone(&shared), stop.clone());
        let serving = async move {
            let served = match port {
                Port::Rpc => {
                    stop.run_until_cancelled(rpc::serve(&own, stream, from))
                        .await
                }
                Port::Data => Some(transfer::serve(&own, stream).await),
            };
            if let Some(Err(error)) = served {
                if error.kind() == ErrorKind::InvalidData {
                    tracing::warn!(%from, ?port, %error, "HDFS connection closed after bad input");
                } else {
                    tracing::debug!(%from, ?port, %error, "HDFS connection ended");
                }
            }
            drop(place);
            Ok::<(), GatewayError>(())
        };
        let serving = connection_user::scope(by_user.clone(), local_user, serving);
        shared.tasks().request("hdfs connection", serving);
    }
}
