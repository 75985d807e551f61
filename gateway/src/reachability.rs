//! Tests data ports before clients are sent there, because a killed datanode counts as alive until
//! its timeout. Each port is tested at most once per second, and only while it is in demand.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::net;
use tokio::time::{Instant, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const VALID_FOR: Duration = Duration::from_secs(1);
/// A firewall may hide the ports from this gateway alone, and each test then delays a call.
const TIMEOUT_VALID_FOR: Duration = Duration::from_secs(30);

/// By address: whether the port accepted a connection, and until when that holds.
#[derive(Default)]
pub(crate) struct Reachability(Mutex<BTreeMap<String, (bool, Instant)>>);

impl Reachability {
    pub(crate) fn is_down(&self, address: &str) -> bool {
        self.lock()
            .get(address)
            .is_some_and(|&(is_up, until)| !is_up && Instant::now() < until)
    }

    /// Tests the port if that is due. Meanwhile, other callers get the previous result.
    pub(crate) async fn test(&self, address: &str) -> bool {
        {
            let (mut results, now) = (self.lock(), Instant::now());
            let (is_up, until) = results.entry(address.to_owned()).or_insert((true, now));
            if now < *until {
                return *is_up;
            }
            *until = now + VALID_FOR;
        }
        let (is_up, valid_for) = match timeout(CONNECT_TIMEOUT, net::connect(address)).await {
            Ok(connected) => (connected.is_ok(), VALID_FOR),
            Err(_) => (false, TIMEOUT_VALID_FOR),
        };
        self.lock()
            .insert(address.to_owned(), (is_up, Instant::now() + valid_for));
        is_up
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (bool, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_that_refuses_connections_is_down() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (ports, address) = (
            Reachability::default(),
            socket.local_addr().unwrap().to_string(),
        );
        assert!(!ports.is_down(&address));
        assert!(!ports.test(&address).await);
        assert!(!ports.lock()[&address].0);
    }
}
