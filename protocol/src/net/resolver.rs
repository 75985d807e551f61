//! Resolves host names so that a slow or dead name server does not block new connections.
//!
//! `getaddrinfo` cannot be cancelled, and glibc tries the second name server only after 5 s, which
//! is longer than any connect timeout. So a lookup outlives its caller and leaves its answer in a
//! cache for the next attempt. At most one lookup per host runs at a time. The last good addresses
//! stay in use while later lookups are slow or fail.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::lookup_gate;
use crate::per_process::PerProcess;

/// How long an answer is used without a new lookup. `getaddrinfo` does not return the record's TTL.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// How long after the start of a lookup callers prefer its answer to the cached one. A healthy
/// resolver answers in this time, so an old address, which another host may have by now, is unused.
const REFRESH_WAIT: Duration = Duration::from_millis(50);

/// Hosts without a running lookup are evicted when the cache has this many.
const HOSTS_MAX: usize = 16_384;

static SYSTEM: PerProcess<Resolver> = PerProcess::new(|| Resolver::new(start_thread));

/// The socket addresses of `host:port`, in the resolver's order of preference.
///
/// Waits for the resolver only if the host has never been resolved. Cancel-safe: the lookup goes
/// on, and a later call gets its answer.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    SYSTEM.get().resolve(address).await
}

/// Uses a thread of its own: the runtime's blocking pool does disk work, and delays shutdown.
fn start_thread(lookup: Lookup) {
    let running = lookup.clone();
    let started = thread::Builder::new()
        .name("resolver".to_owned())
        .spawn(move || {
            let answer = lookup_gate::pass(|| (running.name.as_str(), 0).to_socket_addrs());
            running.finish(answer.map(Iterator::collect));
        });
    if let Err(error) = started {
        lookup.finish(Err(error));
    }
}

struct Resolver {
    /// Starts a lookup without blocking. Every lookup must be finished.
    start: Box<dyn Fn(Lookup) + Send + Sync>,
    /// Never held across an await. A channel notifies its receivers when a lookup finishes.
    hosts: Mutex<BTreeMap<String, watch::Sender<Host>>>,
}

/// What is known about one host name.
#[derive(Default)]
struct Host {
    /// The last good answer, with port 0. Empty if there has been none.
    addresses: Vec<SocketAddr>,
    /// The error of the last lookup that failed.
    error: String,
    /// When the last lookup finished.
    finished_at: Option<Instant>,
    /// When the running lookup started, if one runs.
    running_since: Option<Instant>,
}

/// A running lookup.
#[derive(Clone)]
struct Lookup {
    name: String,
    host: watch::Sender<Host>,
}

impl Lookup {
    fn finish(self, answer: io::Result<Vec<SocketAddr>>) {
        self.host.send_modify(|host| {
            match answer {
                Ok(addresses) => host.addresses = addresses,
                Err(error) => host.error = error.to_string(),
            }
            host.finished_at = Some(Instant::now());
            host.running_since = None;
        });
    }
}

impl Resolver {
    fn new(start: impl Fn(Lookup) + Send + Sync + 'static) -> Self {
        Self {
            start: Box::new(start),
            hosts: Mutex::default(),
        }
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse::<SocketAddr>() {
            return Ok(vec![literal]);
        }
        let (name, port) = split(address)?;
        let mut updates = self.refresh(name);
        let (running_since, is_cached) = {
            let host = updates.borrow_and_update();
            (host.running_since, !host.addresses.is_empty())
        };
        // However the wait ends, the cache then holds the best answer that there is.
        match running_since {
            Some(since) if is_cached => {
                let _ = timeout_at(since + REFRESH_WAIT, updates.changed()).await;
            }
            Some(_) => {
                let _ = updates.changed().await;
            }
            None => {}
        }
        let host = updates.borrow();
        if host.addresses.is_empty() {
            return Err(io::Error::other(host.error.clone()));
        }
        let mut addresses = host.addresses.clone();
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(addresses)
    }

    /// Starts a lookup of `name`, unless one is running or has just finished.
    fn refresh(&self, name: &str) -> watch::Receiver<Host> {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        if hosts.len() >= HOSTS_MAX {
            hosts.retain(|_, host| host.borrow().running_since.is_some());
        }
        let host = hosts
            .entry(name.to_owned())
            .or_insert_with(|| watch::Sender::new(Host::default()))
            .clone();
        drop(hosts);
        let is_started = host.send_if_modified(|host| {
            let is_fresh = host.finished_at.is_some_and(|at| at.elapsed() < FRESH_FOR);
            let is_due = !is_fresh && host.running_since.is_none();
            if is_due {
                host.running_since = Some(Instant::now());
            }
            is_due
        });
        let updates = host.subscribe();
        if is_started {
            let name = name.to_owned();
            (self.start)(Lookup { name, host });
        }
        updates
    }
}

fn split(address: &str) -> io::Result<(&str, u16)> {
    let invalid = |text: &'static str| io::Error::new(io::ErrorKind::InvalidInput, text);
    let (name, port) = address
        .rsplit_once(':')
        .ok_or_else(|| invalid("invalid socket address"))?;
    let port = port.parse().map_err(|_| invalid("invalid port value"))?;
    Ok((name, port))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::SocketAddr;
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::time::{advance, timeout};

    use super::{FRESH_FOR, Lookup, REFRESH_WAIT, Resolver};

    /// A resolver whose lookups the test answers.
    fn resolver() -> (Resolver, Receiver<Lookup>) {
        let (sender, lookups) = channel();
        let resolver = Resolver::new(move |lookup| assert!(sender.send(lookup).is_ok()));
        (resolver, lookups)
    }

    fn addresses(text: &str) -> Vec<SocketAddr> {
        vec![text.parse().unwrap()]
    }

    /// Resolves `node:1` with a lookup that answers at once.
    async fn answered(
        resolver: &Resolver,
        lookups: &Receiver<Lookup>,
        answer: io::Result<Vec<SocketAddr>>,
    ) -> io::Result<Vec<SocketAddr>> {
        let (resolved, ()) = tokio::join!(resolver.resolve("node:1"), async {
            lookups.try_recv().unwrap().finish(answer);
        });
        resolved
    }

    #[tokio::test(start_paused = true)]
    async fn one_lookup_outlives_its_callers_and_serves_every_port() {
        let (resolver, lookups) = resolver();
        for address in ["node:1", "node:1", "node:2"] {
            let attempt = timeout(Duration::from_secs(2), resolver.resolve(address));
            assert!(attempt.await.is_err());
        }
        let lookup = lookups.try_recv().unwrap();
        assert_eq!(lookup.name, "node");
        lookup.finish(Ok(addresses("127.0.0.1:0")));
        let resolved = resolver.resolve("node:2").now_or_never().unwrap();
        assert_eq!(resolved.unwrap(), addresses("127.0.0.1:2"));
        assert!(lookups.try_recv().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_good_addresses_are_used_while_lookups_hang_or_fail() {
        let (resolver, lookups) = resolver();
        let old = answered(&resolver, &lookups, Ok(addresses("127.0.0.1:0")));
        let old = old.await.unwrap();
        advance(FRESH_FOR).await;
        let failed = answered(&resolver, &lookups, Err(io::Error::other("no answer")));
        assert_eq!(failed.await.unwrap(), old);

        advance(FRESH_FOR).await;
        assert_eq!(resolver.resolve("node:1").await.unwrap(), old);
        advance(REFRESH_WAIT).await;
        let meanwhile = resolver.resolve("node:1").now_or_never().unwrap();
        assert_eq!(meanwhile.unwrap(), old);

        let slow = lookups.try_recv().unwrap();
        assert!(lookups.try_recv().is_err());
        slow.finish(Ok(addresses("127.0.0.2:0")));
        let moved = resolver.resolve("node:1").await.unwrap();
        assert_eq!(moved, addresses("127.0.0.2:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_healthy_resolver_moves_a_host_at_the_first_attempt() {
        let (resolver, lookups) = resolver();
        for ip in ["127.0.0.1", "127.0.0.2"] {
            let resolved = answered(&resolver, &lookups, Ok(addresses(&format!("{ip}:0"))));
            assert_eq!(resolved.await.unwrap(), addresses(&format!("{ip}:1")));
            advance(FRESH_FOR).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_name_fails_with_the_cause_and_is_looked_up_again() {
        let (resolver, lookups) = resolver();
        let unknown = answered(&resolver, &lookups, Err(io::Error::other("not known")));
        assert_eq!(unknown.await.unwrap_err().to_string(), "not known");
        advance(FRESH_FOR).await;
        let known = answered(&resolver, &lookups, Ok(addresses("127.0.0.1:0")));
        assert_eq!(known.await.unwrap(), addresses("127.0.0.1:1"));
    }

    #[tokio::test]
    async fn literal_and_malformed_addresses_need_no_lookup() {
        let (resolver, lookups) = resolver();
        for literal in ["127.0.0.1:1", "[::1]:1"] {
            assert_eq!(resolver.resolve(literal).await.unwrap(), addresses(literal));
        }
        for malformed in ["", "node", "node:", "node:65536"] {
            let error = resolver.resolve(malformed).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{malformed}");
        }
        assert!(lookups.try_recv().is_err());
    }
}
