//! Finds a namenode of `dfs up` when no address is configured.

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::LOGIN_ROLE;
use cairn_protocol::net::{self, Tls};
use cairn_protocol::rpc::{Connection, ConnectionOptions, Hello};
use tokio::time::timeout;

use super::DEFAULT_PORT;

/// `dfs up` starts at most this many namenodes, on consecutive ports.
const NAMENODES_MAX: u16 = 5;

/// A port that stays silent for this long is skipped.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The address to use for [`Source::Default`](super::Source::Default): the first port of `dfs up`
/// at which a namenode completes a handshake. A frozen or dying process still accepts connections,
/// so that alone proves nothing. No token is sent, because a port may belong to another program.
///
/// If no namenode replies, this returns the first open port, whose error then names the cause.
/// Returns `None` if no port is open.
pub async fn local_namenode(tls: Option<Tls>) -> Option<String> {
    let options = ConnectionOptions {
        connect_timeout: HANDSHAKE_TIMEOUT,
        tls,
        ..ConnectionOptions::default()
    };
    let mut first_open = None;
    for port in DEFAULT_PORT..DEFAULT_PORT + NAMENODES_MAX {
        let address = format!("127.0.0.1:{port}");
        if let Ok(Err(_)) = timeout(HANDSHAKE_TIMEOUT, net::connect(&address)).await {
            continue;
        }
        let hello = Hello::new(LOGIN_ROLE, None, 0);
        let is_silent = match Connection::connect(&address, hello, options.clone()).await {
            Ok(connection) if connection.peer().hello.role == "namenode" => return Some(address),
            Ok(_) => false,
            Err(failure) => matches!(
                failure.code,
                ErrorCode::TimedOut | ErrorCode::ConnectionLost | ErrorCode::Unavailable
            ),
        };
        first_open.get_or_insert(address);
        // A refusal is for the user to see: the next port may belong to another cluster.
        if !is_silent {
            break;
        }
    }
    first_open
}
