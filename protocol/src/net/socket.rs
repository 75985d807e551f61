//! The options of real sockets.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Shorter than the time after which firewalls and NATs forget an idle connection.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 6;

/// The kernel lowers this to `somaxconn`.
const BACKLOG: i32 = i32::MAX;

/// With `[::]`, this accepts IPv4 too, whatever the system's default is, and also without IPv6.
pub(super) async fn listen(address: &str) -> io::Result<TcpListener> {
    let listener = bind(address).await?;
    // A second call only replaces the standard library's backlog of 128.
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

async fn bind(address: &str) -> io::Result<TcpListener> {
    let all = match address.parse() {
        Ok(SocketAddr::V6(all)) if all.ip().is_unspecified() => all,
        _ => return TcpListener::bind(address).await,
    };
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, all.port())).await;
    };
    sockopt::set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(all.into())?;
    socket.listen(1)
}

pub(super) fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net;

    #[tokio::test]
    async fn the_ipv6_wildcard_accepts_ipv4_and_both_ends_send_keepalives() {
        let listener = net::listen("[::]:0").await.unwrap();
        let address = format!("127.0.0.1:{}", listener.local_addr().unwrap().port());
        let client = net::connect(&address).await.unwrap();
        let (server, from) = net::accept(&listener).await.unwrap();
        assert_eq!(from, client.local_addr().unwrap());
        for end in [client, server] {
            assert!(sockopt::socket_keepalive(&end).unwrap());
            assert_eq!(sockopt::tcp_keepidle(&end).unwrap(), KEEPALIVE_IDLE);
        }
    }
}
