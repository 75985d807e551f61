//! The listening side: accepts connections within limits, shakes hands, and hands each to its service.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, error, warn};

use super::hello::{ConnectionKind, Hello, Peer};
use super::in_process::ServerEnd;
use super::message::{Reply, Request, RpcError};
use super::serve_calls::serve_calls;
use super::standing::{Place, Places, Standing};
use super::stream::{self, FramedStream};
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::net::{Proof, Role, Stream, TcpListener, TcpStream, Tls, accept, other_local_user};
use crate::repoll::repolled;
use crate::{ErrorCode, Failure};

/// A server allows at least this many unfinished handshakes.
const HANDSHAKES_MIN: usize = 256;

/// How long to wait when the process has no file descriptor left for the next connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What a process does with the connections that it accepts.
///
/// `call` runs inside its connection's task, and is polled at once when the request has arrived: a call that is ready then
/// costs no task and no wake-up. So it must not block, and must not compute for long between two awaits (100 µs is long) unless
/// `is_heavy` says so.
pub trait Service: Send + Sync + 'static {
    /// Fails if one that introduces itself so, with no other proof, is not worth a connection. Who has not been found
    /// [proved](super::Standing::prove) by a request soon after is sent away all the same.
    fn admit(&self, _theirs: &Hello, _proof: Proof) -> Result<(), Failure> {
        Ok(())
    }

    /// Judges who connects, and introduces this process. Clusters and versions are compared afterwards, by the caller.
    fn hello(&self, theirs: &Hello) -> Result<Hello, Failure>;

    /// Answers one request. Requests of one connection run concurrently. What was started runs to its end even if the
    /// connection breaks; only the process's own shutdown drops the future, after `drain_timeout`.
    fn call(
        &self,
        peer: &Peer,
        request: Request,
    ) -> impl Future<Output = Result<Reply, RpcError>> + Send;

    /// Serves one stream. At shutdown it has `drain_timeout` to end: a service that can end it sooner watches a token of
    /// its own.
    fn stream(&self, peer: &Peer, stream: FramedStream) -> impl Future<Output = ()> + Send;

    /// True for methods that may compute for long: each such request becomes a task, so that its connection goes on.
    fn is_heavy(&self, _method: u16) -> bool {
        false
    }

    /// The runtime for this peer's calls, if they must not wait behind those of other peers.
    fn runtime_for(&self, _peer: &Peer) -> Option<Handle> {
        None
    }
}

/// Limits of a server.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Most connections at once. A quarter of them is reserved for namenodes and datanodes.
    pub connections_max: usize,
    /// Most requests of one connection that run at once; more wait in its socket.
    pub in_flight_max: usize,
    /// Most bytes of requests of one connection that run at once.
    pub in_flight_bytes_max: usize,
    /// A call connection with nothing to do for this long is closed.
    pub idle_timeout: Duration,
    /// A connection that takes none of our replies for this long is closed.
    pub write_timeout: Duration,
    /// How long running requests and streams get at shutdown.
    pub drain_timeout: Duration,
    /// Under TLS, this many of the clients' connections need a certificate. Half of all connections never do.
    pub certified_reserve: usize,
    /// Under TLS, most connections of one address that have proved nothing yet: so many in the handshake, and so many after it.
    pub unproved_per_address_max: usize,
    /// Under TLS, how long a call connection may prove nothing.
    pub unproved_timeout: Duration,
    /// Speak TLS, and without it only as far as its openness allows.
    pub tls: Option<Tls>,
    /// Without TLS: serve only this machine, and ask the kernel who has connected.
    pub is_local: bool,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            connections_max: 4096,
            in_flight_max: 1024,
            in_flight_bytes_max: 64 << 20,
            idle_timeout: Duration::from_secs(600),
            write_timeout: Duration::from_secs(30),
            drain_timeout: Duration::from_secs(5),
            certified_reserve: 1024,
            unproved_per_address_max: 256,
            unproved_timeout: Duration::from_secs(30),
            tls: None,
            is_local: false,
        }
    }
}

/// Serves connections until `shutdown` is cancelled; then accepts no more, lets running requests finish and returns.
/// Dropping the future ends every connection at once.
pub async fn serve<S: Service>(
    listener: TcpListener,
    service: Arc<S>,
    options: ServerOptions,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let guests = Arc::new(Guests::new(&options));
    let slots = Slots::new(options.connections_max);
    let options = Arc::new(options);
    // Each task is one connection. They end with their connection, at shutdown, or with this future.
    let mut connections = JoinSet::new();
    // The handshakes of the latest arrivals. A newcomer displaces the oldest, so that connections
    // that stay silent cannot keep a node out.
    let mut handshakes = VecDeque::<CancellationToken>::new();
    let handshakes_max = (options.connections_max / 4).max(HANDSHAKES_MIN);
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            Some(ended) = connections.join_next() => report(ended),
            accepted = accept(&listener) => match accepted {
                Ok((stream, address)) => {
                    let Some(arrival) = guests.arrive(address, &options) else {
                        debug!(%address, "connection refused: too many unauthenticated connections from its address");
                        continue;
                    };
                    handshakes.push_back(arrival.displaced.clone());
                    if handshakes.len() > handshakes_max && let Some(oldest) = handshakes.pop_front() {
                        oldest.cancel();
                    }
                    let one = connection(stream, arrival, guests.clone(), slots.clone(), service.clone(), options.clone(), shutdown.clone());
                    connections.spawn(repolled(one));
                }
                Err(error) => {
                    warn!(%error, "accept failed");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop(listener);
    let drain = async {
        while let Some(ended) = connections.join_next().await {
            report(ended)
        }
    };
    if timeout(options.drain_timeout, drain).await.is_err() {
        debug!(left = connections.len(), "connections closed at shutdown");
    }
    connections.shutdown().await;
    Ok(())
}

/// A panic of a request or stream ends its connection alone.
fn report(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        error!(%error, "connection task panicked");
    }
}

/// Counts established connections.
#[derive(Clone)]
struct Slots {
    connections_max: usize,
    all: Arc<Semaphore>,
    clients: Arc<Semaphore>,
}

fn clients_max(connections_max: usize) -> usize {
    connections_max - connections_max / 4
}

impl Slots {
    fn new(connections_max: usize) -> Self {
        let pool = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Self {
            connections_max,
            all: pool(connections_max),
            clients: pool(clients_max(connections_max)),
        }
    }

    /// Returns the permits that the connection holds while it lasts.
    fn take(&self, theirs: &Hello, proof: Proof) -> Result<Vec<OwnedSemaphorePermit>, Failure> {
        let is_node = Role::from_name(&theirs.role).is_some_and(|role| {
            matches!(role, Role::Namenode | Role::Datanode) && proof.allows(role)
        });
        let pools = (!is_node)
            .then_some(&self.clients)
            .into_iter()
            .chain([&self.all]);
        let permits: Result<_, _> = pools.map(|pool| pool.clone().try_acquire_owned()).collect();
        permits.map_err(|_| {
            let (all, clients) = (self.connections_max, clients_max(self.connections_max));
            let message = format!(
                "this node serves at most {all} connections, {clients} of them to clients (`connections_max`, \
                 limited to half of its open files)"
            );
            warn!(reason = message, "connection refused");
            Failure::new(ErrorCode::Overloaded, message)
        })
    }
}

/// Those who come under TLS without a certificate, and those of whom that is not known yet.
struct Guests {
    arriving: Places,
    unproved: Places,
    seats: Arc<Semaphore>,
}

/// One who comes, and his place until it is known who he is.
struct Arrival {
    address: SocketAddr,
    place: Option<Place>,
    /// Cancelled when too many have arrived since. It ends only an unfinished handshake.
    displaced: CancellationToken,
}

impl Guests {
    fn new(options: &ServerOptions) -> Self {
        let seats = clients_max(options.connections_max)
            .saturating_sub(options.certified_reserve)
            .max(options.connections_max / 2);
        Self {
            arriving: Places::default(),
            unproved: Places::default(),
            seats: Arc::new(Semaphore::new(seats.min(Semaphore::MAX_PERMITS))),
        }
    }

    /// `None` if too many of this address are in the handshake.
    fn arrive(&self, address: SocketAddr, options: &ServerOptions) -> Option<Arrival> {
        let place = match options.tls {
            None => None,
            Some(_) => {
                let max = options.unproved_per_address_max;
                Some(self.arriving.take(address.ip(), max)?)
            }
        };
        Some(Arrival {
            address,
            place,
            displaced: CancellationToken::new(),
        })
    }

    /// A seat for as long as the connection lasts, and the place that it has until it proves something.
    fn seat(
        &self,
        address: SocketAddr,
        options: &ServerOptions,
    ) -> Result<(OwnedSemaphorePermit, Standing), Failure> {
        let overloaded = |message: &str| Failure::new(ErrorCode::Overloaded, message);
        let seat = self.seats.clone().try_acquire_owned();
        let seat = seat.map_err(|_| {
            overloaded("too many connections without a certificate (`connections_max`)")
        })?;
        let max = options.unproved_per_address_max;
        let place = self.unproved.take(address.ip(), max);
        let place = place
            .ok_or_else(|| overloaded("too many unauthenticated connections from your address"))?;
        Ok((seat, Standing::unproved(place)))
    }
}

/// The TLS handshake, if there has to be one. Whoever speaks in the clear then is told so in the clear.
async fn secure(
    mut stream: TcpStream,
    options: &ServerOptions,
) -> Result<(Stream, Proof), Failure> {
    let Some(tls) = &options.tls else {
        let user = options.is_local.then(|| other_local_user(&stream));
        return match user.unwrap_or(Ok(None)) {
            Ok(uid) => Ok((
                Stream::Plain(stream),
                uid.map_or(Proof::Clear, Proof::Local),
            )),
            Err(failure) => {
                // A probe that has closed its connection already is no attempt worth auditing.
                let is_gone = matches!(
                    timeout(HANDSHAKE_TIMEOUT, Tls::is_spoken(&mut stream)).await,
                    Ok(Err(_))
                );
                stream::refuse(stream, &failure.clone().into()).await;
                Err(if is_gone {
                    ErrorCode::ConnectionLost.into()
                } else {
                    failure
                })
            }
        };
    };
    let timed_out = || Failure::new(ErrorCode::TimedOut, "no TLS handshake");
    let lost = |error: io::Error| Failure::new(ErrorCode::ConnectionLost, error.to_string());
    let spoken = timeout(HANDSHAKE_TIMEOUT, Tls::is_spoken(&mut stream));
    if !spoken.await.map_err(|_| timed_out())?.map_err(lost)? {
        if tls.openness().admits(None) {
            return Ok((Stream::Plain(stream), Proof::Clear));
        }
        let message = "this cluster speaks TLS only: run `sudo dfs join` on this machine, or give the cluster's CA \
         certificate with --ca FILE or CAIRN_CA=FILE, or with auth = \"tokens\" and ca in [security] of the settings";
        let failure = Failure::new(ErrorCode::Unauthenticated, message);
        stream::refuse(stream, &failure.clone().into()).await;
        return Err(failure);
    }
    match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Err(_) => Err(timed_out()),
        Ok(Ok(secured)) => Ok(secured),
        Ok(Err(error)) => Err(Failure::new(
            ErrorCode::Unauthenticated,
            format!("TLS handshake: {error}"),
        )),
    }
}

/// Ends a connection without TLS when the cluster stops allowing those, as a failure of the network
/// would. Dropping the result stops the wait.
#[cfg(not(cairn_sim))]
fn cut_when_closed(socket: &TcpStream, tls: Tls) -> Result<JoinSet<()>, Failure> {
    let socket = std::os::fd::AsFd::as_fd(socket).try_clone_to_owned();
    let socket = socket.map_err(|error| Failure::new(ErrorCode::Overloaded, error.to_string()))?;
    let mut task = JoinSet::new();
    task.spawn(async move {
        tls.closed().await;
        // The other end may have closed it first.
        let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
    });
    Ok(task)
}

/// The simulator has no TLS.
#[cfg(cairn_sim)]
fn cut_when_closed(_: &TcpStream, _: Tls) -> Result<JoinSet<()>, Failure> {
    Ok(JoinSet::new())
}

/// A connection that came to nothing. Those that did not prove who they are go to the audit log.
fn refused(address: &str, failure: &Failure) {
    if failure.code == ErrorCode::Unauthenticated {
        tracing::info!(target: "audit", from = address, operation = "connect", outcome = %failure, "refused");
    }
    debug!(peer = address, error = %failure, "handshake failed");
}

async fn connection<S: Service>(
    stream: TcpStream,
    arrival: Arrival,
    guests: Arc<Guests>,
    slots: Slots,
    service: Arc<S>,
    options: Arc<ServerOptions>,
    shutdown: CancellationToken,
) {
    let address = arrival.address.to_string();
    let endpoints = stream
        .local_addr()
        .ok()
        .map(|own| (arrival.address, crate::net::canonical(own)));
    let mut _cutter = None;
    let accepting = async {
        let (stream, proof) = secure(stream, &options).await?;
        if let (Stream::Plain(socket), Some(tls)) = (&stream, &options.tls) {
            _cutter = Some(cut_when_closed(socket, tls.clone())?);
        }
        drop(arrival.place);
        let (seat, standing, full) = match proof {
            Proof::Anonymous => match guests.seat(arrival.address, &options) {
                Ok((seat, standing)) => (Some(seat), standing, None),
                Err(full) => (None, Standing::default(), Some(full)),
            },
            Proof::Clear | Proof::Local(_) | Proof::Certified(_) => {
                (None, Standing::default(), None)
            }
        };
        let mut permits = Vec::new();
        let answer = |theirs: &Hello| {
            full.map_or(Ok(()), Err)?;
            service.admit(theirs, proof)?;
            let ours = service.hello(theirs)?;
            permits = slots.take(theirs, proof)?;
            Ok(ours)
        };
        let secured = (stream, proof);
        let accepted = FramedStream::accept(secured, address.clone(), standing, answer).await?;
        permits.extend(seat);
        Ok((accepted, permits))
    };
    let accepted = tokio::select! {
        biased;
        () = shutdown.cancelled() => return,
        accepted = accepting => accepted,
        () = arrival.displaced.cancelled() => return,
    };
    let ((stream, kind), _permits) = match accepted {
        Ok(accepted) => accepted,
        Err(failure) => return refused(&address, &failure),
    };
    let peer = stream.peer().clone();
    match (kind, service.runtime_for(&peer)) {
        (ConnectionKind::Stream, _) => service.stream(&peer, stream).await,
        (ConnectionKind::Calls, Some(runtime)) => {
            let calls = async move {
                #[cfg(not(cairn_sim))]
                let stream = stream.reregister()?;
                serve_calls(&service, &peer, stream, &options, &shutdown).await
            };
            match AbortOnDropHandle::new(runtime.spawn(calls)).await {
                Ok(Err(failure)) => debug!(peer = address, error = %failure, "connection ended"),
                ended => report(ended.map(drop)),
            }
        }
        (ConnectionKind::Calls, None) => {
            let socket = serve_calls(&service, &peer, stream, &options, &shutdown);
            let served = match endpoints.and_then(ServerEnd::claim) {
                None => socket.await,
                Some(in_process) => {
                    let ended = shutdown.child_token();
                    let socket = Box::pin(socket).inspect(|_| ended.cancel());
                    tokio::join!(socket, in_process.serve(&service, &peer, &ended)).0
                }
            };
            if let Err(failure) = served {
                debug!(peer = address, error = %failure, "connection ended");
            }
        }
    }
}
