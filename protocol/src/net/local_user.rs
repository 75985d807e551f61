//! Asks the kernel which user owns the other end of a TCP connection within this machine.
//!
//! The question is a `SOCK_DIAG_BY_FAMILY` request of sock_diag(7). Ports and addresses are in
//! network order, and all other numbers in that of the host.
//!
//! ```text
//! request                               reply
//! 0   nlmsghdr     16 bytes             0   nlmsghdr, with the type at 4
//! 16  family, protocol, 2 zero bytes    17  state   u8
//! 20  states       u32                  80  uid     u32
//! 24  source port, destination port     84  inode   u32
//! 28  source, destination: 16 each      88
//! 60  interface    u32
//! 64  cookie       8 bytes
//! 72
//! ```

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

use super::{TcpStream, canonical};
use crate::{ErrorCode, Failure};

const REQUEST_BYTES: u32 = 72;
const REPLY_BYTES: usize = 88;
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// `ESTABLISHED`, and the two states after `shutdown(SHUT_WR)`. Without a match, the kernel may
/// describe a listener instead.
const CONNECTED_STATES: [u8; 3] = [1, 4, 5];

/// The uid at the other end; `None` for root and for the user of this process, who may claim any
/// name. Fails for a connection from another machine, and if the kernel does not name an owner.
pub fn other_local_user(stream: &TcpStream) -> Result<Option<u32>, Failure> {
    let uid = owner(stream).map_err(|cause| {
        let message = format!(
            "this cluster has no `auth` in [security], so it serves only the users of its own \
             machine, and {cause}; `dfs setup` creates a cluster for several machines"
        );
        Failure::new(ErrorCode::Unauthenticated, message)
    })?;
    Ok(Some(uid).filter(|&uid| uid != 0 && uid != rustix::process::geteuid().as_raw()))
}

fn owner(stream: &TcpStream) -> Result<u32, String> {
    let reply = describe_other_end(stream)
        .map_err(|error| format!("the kernel cannot say who has connected ({error})"))?;
    parse(&reply).ok_or_else(|| "no process of that machine holds this connection".to_owned())
}

fn describe_other_end(stream: &TcpStream) -> io::Result<Vec<u8>> {
    let request = request(stream.peer_addr()?, stream.local_addr()?);
    let kernel = net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    net::send(&kernel, &request, SendFlags::empty())?;
    // The kernel has replied by the time that `send` returns.
    let mut reply = vec![0; REPLY_BYTES];
    let (length, _) = net::recv(&kernel, &mut reply[..], RecvFlags::DONTWAIT)?;
    reply.truncate(length);
    // This fails after a reset, when another user's connection may have the same addresses.
    stream.peer_addr()?;
    Ok(reply)
}

fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let (source, destination) = (canonical(source), canonical(destination));
    let family = match source {
        SocketAddr::V4(_) => libc::AF_INET,
        SocketAddr::V6(_) => libc::AF_INET6,
    };
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4],
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &padded(source),
        &padded(destination),
        &[0; 4],
        &[0xff; 8],
    ]
    .concat()
}

fn parse(reply: &[u8]) -> Option<u32> {
    let number = |offset: usize| Some(u32::from_ne_bytes(*reply.get(offset..)?.first_chunk()?));
    // A socket that its owner has closed has no inode, and reports uid 0.
    let is_held = reply.get(4..6)? == SOCK_DIAG_BY_FAMILY.to_ne_bytes()
        && CONNECTED_STATES.contains(reply.get(17)?)
        && number(84)? != 0;
    number(80).filter(|_| is_held)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::owner;
    use crate::net;

    #[tokio::test]
    async fn only_a_socket_that_a_process_holds_has_an_owner() {
        let uid = rustix::process::geteuid().as_raw();
        for address in ["127.0.0.1:0", "[::]:0"] {
            let listener = net::listen(address).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            let mut client = net::connect(&format!("127.0.0.1:{port}")).await.unwrap();
            let (server, _) = net::accept(&listener).await.unwrap();
            assert_eq!(owner(&server), Ok(uid));
            client.shutdown().await.unwrap();
            assert_eq!(owner(&server), Ok(uid));
            drop(client);
            assert!(owner(&server).is_err());
        }
    }
}
