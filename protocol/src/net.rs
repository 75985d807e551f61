//! The door to the network: real sockets, or turmoil's in the simulator. Nothing else opens one.
//!
//! Nagle's algorithm is off on every connection: frames that belong together are already gathered into one write.
//! A [`Stream`] is such a connection in the clear or under TLS; [`Tls`] is what a process shows and whom it trusts.

mod enrolment;
#[cfg(cairn_sim)]
pub mod firewall;
#[cfg(not(cairn_sim))]
mod local_user;
#[doc(hidden)]
pub mod lookup_gate;
mod openness;
#[cfg(not(cairn_sim))]
mod race;
mod read_ahead;
#[cfg(not(cairn_sim))]
mod reservation;
#[cfg(not(cairn_sim))]
mod resolver;
#[cfg(not(cairn_sim))]
mod socket;
mod stream;
mod tls;

use std::io;
use std::net::SocketAddr;

#[cfg(not(cairn_sim))]
pub use tokio::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};
#[cfg(cairn_sim)]
pub use turmoil::net::{
    TcpListener, TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};

#[cfg(not(cairn_sim))]
pub use local_user::other_local_user;
pub use openness::Openness;
#[cfg(not(cairn_sim))]
pub use reservation::PortReservation;
#[cfg(not(cairn_sim))]
pub use resolver::resolve;
#[cfg(not(cairn_sim))]
pub(crate) use stream::reregister;
pub use stream::{ReadHalf, Stream, WriteHalf};
pub(crate) use tls::refused_certificate;
pub use tls::{Certificate, Proof, Role, Roles, Tls, TlsError, crypto_provider};

/// Connects to `host:port`. Waits as long as the resolver and the kernel do: callers set a timeout.
///
/// A name lookup outlives a caller that times out, so a later attempt finds its answer.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    #[cfg(not(cairn_sim))]
    let stream = race::race(resolve(address).await?, TcpStream::connect).await?;
    #[cfg(cairn_sim)]
    let stream = TcpStream::connect(address).await?;
    #[cfg(cairn_sim)]
    if firewall::drops(stream.local_addr()?.ip(), stream.peer_addr()?, 0) {
        drop(stream);
        return std::future::pending().await;
    }
    configure(&stream)?;
    Ok(stream)
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    #[cfg(not(cairn_sim))]
    socket::keep_alive(stream)?;
    stream.set_nodelay(true)
}

/// The same address, with IPv4 in place of the form in which an IPv6 socket reports it.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Listens on `host:port`, where `[::]` takes IPv4 too; port 0 takes a free one, see [`TcpListener::local_addr`].
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    #[cfg(not(cairn_sim))]
    return socket::listen(address).await;
    #[cfg(cairn_sim)]
    return TcpListener::bind(address).await;
}

/// The next connection. Cancel-safe.
pub async fn accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, address) = listener.accept().await?;
    // A connection that is already gone again cannot be configured; its first read will say so.
    let _ = configure(&stream);
    Ok((stream, canonical(address)))
}

/// The simulator has no users.
#[cfg(cairn_sim)]
pub fn other_local_user(_: &TcpStream) -> Result<Option<u32>, crate::Failure> {
    Ok(None)
}
