//! The server's side of the two SASL mechanisms that Hadoop uses. Nothing here does I/O.
//!
//! | module | job |
//! |---|---|
//! | `digest`, `directives` | DIGEST-MD5's challenge and response (RFC 2831), and their syntax |
//! | `digest_layer` | DIGEST-MD5's signed and encrypted messages |
//! | `gssapi` | the choice of a protection after a Kerberos login, and its messages (RFC 4752) |

pub(super) mod digest;
pub(super) mod digest_layer;
mod directives;
pub(super) mod gssapi;

use std::io;

use ring::rand::{SecureRandom, SystemRandom};

/// Signs or encrypts the messages of one connection, in order. Any error must end the connection.
pub(super) trait SecurityLayer: Send {
    fn wrap(&mut self, message: &[u8]) -> io::Result<Vec<u8>>;
    fn unwrap(&mut self, wrapped: &[u8]) -> io::Result<Vec<u8>>;
}

/// Bytes for a nonce or a key.
pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system has no random bytes"))?;
    Ok(bytes)
}
