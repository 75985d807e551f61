//! Connects to whichever of a host's addresses accepts first, as in RFC 8305 (Happy Eyeballs), so
//! that an address that drops packets does not use up the caller's timeout.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

/// The head start of each address over the next one: the minimum that the RFC recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);

/// Starts the attempts in order, and keeps the earlier ones running. An attempt that fails starts
/// the next one at once. Returns the first success, or else the last error.
pub(super) async fn race<T, F>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(address) = untried.next() {
            attempts.push(connect(address));
        }
        match timeout(ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::io;
    use std::net::SocketAddr;

    use tokio::time::sleep;

    use super::{ATTEMPT_DELAY, race};

    const ACCEPTS: u16 = 1;
    const SLOW: u16 = 2;
    const REFUSES: u16 = 3;
    const BLACK_HOLE: u16 = 4;

    /// The port says how the address behaves.
    async fn connect(address: SocketAddr) -> io::Result<u16> {
        match address.port() {
            SLOW => sleep(10 * ATTEMPT_DELAY).await,
            REFUSES => return Err(io::ErrorKind::ConnectionRefused.into()),
            BLACK_HOLE => pending::<()>().await,
            _ => {}
        }
        Ok(address.port())
    }

    async fn winner(ports: &[u16]) -> io::Result<u16> {
        let address = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
        race(ports.iter().map(address).collect(), connect).await
    }

    #[tokio::test(start_paused = true)]
    async fn dead_addresses_do_not_hide_a_live_one() {
        let ports = [BLACK_HOLE, REFUSES, BLACK_HOLE, ACCEPTS];
        assert_eq!(winner(&ports).await.unwrap(), ACCEPTS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_address_is_not_abandoned_for_later_ones() {
        assert_eq!(winner(&[SLOW, REFUSES, BLACK_HOLE]).await.unwrap(), SLOW);
    }

    #[tokio::test(start_paused = true)]
    async fn the_race_fails_when_every_address_has_failed() {
        let error = winner(&[REFUSES, REFUSES]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert!(winner(&[]).await.is_err());
    }
}
