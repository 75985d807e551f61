//! Keeps a port free for a listener that starts later, in this process or another.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpSocket;

/// While this exists, Linux assigns its port to no outgoing connection and no listener on port 0.
///
/// It is a bound socket that does not listen, so [`super::listen`] can still ask for the port.
#[derive(Debug)]
pub struct PortReservation {
    _socket: TcpSocket,
}

impl PortReservation {
    /// Reserves `host:port`.
    ///
    /// # Errors
    /// A listener could not use the address now.
    pub async fn new(address: &str) -> io::Result<Self> {
        let address = super::listen(address).await?.local_addr()?;
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(Self { _socket: socket })
    }
}
