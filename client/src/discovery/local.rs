//! Finds a namenode of `dfs up` when no address is configured.

use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::messages::login::LOGIN_ROLE;
use cairn_protocol::messages::session::{ClusterInfo, ClusterInfoRequest};
use cairn_protocol::net::{self, Tls};
use cairn_protocol::rpc::{Connection, ConnectionOptions, Hello};
use cairn_protocol::{ErrorCode, Failure, Method};
use tokio::time::timeout;

use super::DEFAULT_PORT;

/// `dfs up` starts at most this many namenodes, on consecutive ports.
const NAMENODES_MAX: u16 = 5;

/// A port that stays silent for this long is skipped.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The address to use for [`Source::Default`](super::Source::Default): the default port, or another
/// namenode of its cluster if that port is closed or silent. A frozen or dying process still accepts
/// connections, so only a handshake counts. No token is sent: a port may belong to another program.
///
/// Returns `None` if the default port is closed and no such namenode replies.
pub async fn local_namenode(tls: Option<Tls>) -> Option<String> {
    let default = format!("127.0.0.1:{DEFAULT_PORT}");
    let is_silent = handshake(&default, tls.clone())
        .await
        .is_err_and(|failure| {
            matches!(
                failure.code,
                ErrorCode::TimedOut | ErrorCode::ConnectionLost | ErrorCode::Unavailable
            )
        });
    // A refusal counts as a reply: the caller meets it again, and reports its cause.
    if !is_silent {
        return Some(default);
    }
    for port in DEFAULT_PORT + 1..DEFAULT_PORT + NAMENODES_MAX {
        let address = format!("127.0.0.1:{port}");
        // Each secured cluster has its own CA, so there the handshake identifies the cluster.
        if let Ok(connection) = handshake(&address, tls.clone()).await
            && connection.peer().hello.role == "namenode"
            && (tls.is_some() || has_member(&connection, &default).await)
        {
            return Some(address);
        }
    }
    let connected = timeout(HANDSHAKE_TIMEOUT, net::connect(&default)).await;
    matches!(connected, Ok(Ok(_))).then_some(default)
}

async fn handshake(address: &str, tls: Option<Tls>) -> Result<Connection, Failure> {
    let role = if tls.is_some() { LOGIN_ROLE } else { "client" };
    let options = ConnectionOptions {
        connect_timeout: HANDSHAKE_TIMEOUT,
        tls,
        ..ConnectionOptions::default()
    };
    Connection::connect(address, Hello::new(role, None, 0), options).await
}

/// Whether the namenode's cluster has a member at `address`.
async fn has_member(namenode: &Connection, address: &str) -> bool {
    let (method, request) = (Method::ClusterInfo as u16, ClusterInfoRequest {});
    let reply =
        namenode.call_typed::<ClusterInfo>(method, &request, Bytes::new(), HANDSHAKE_TIMEOUT);
    reply
        .await
        .is_ok_and(|(info, _)| info.namenodes.iter().any(|it| it.address == address))
}
