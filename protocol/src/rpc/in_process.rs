//! Carries a gateway's calls to the node in its own process, without system calls or copies.
//!
//! The connection is dialled and authenticated as any other. Its two ends then find each other by
//! their socket addresses, and small requests take a channel. The socket still decides who the
//! peer is, and when the connection ends.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::hello::Peer;
use super::message::{Reply, RpcError};
use super::serve_calls::answer;
use super::server::Service;
use crate::frame::Frame;
use crate::net::TcpStream;
use crate::trace;

/// Calls that wait, and calls that run. More take the socket.
const CALLS_MAX: usize = 1024;
/// So do larger requests, which the socket holds to the limits of frames.
const HEADER_BYTES_MAX: usize = 16 << 10;

type Call = (Frame, oneshot::Sender<Result<Reply, RpcError>>);
/// The addresses of the client and of the server.
type Endpoints = (SocketAddr, SocketAddr);

static OWN_ADDRESS: OnceLock<String> = OnceLock::new();
static OFFERS: Mutex<BTreeMap<Endpoints, ServerEnd>> = Mutex::new(BTreeMap::new());

/// Declares that this process runs one node, which advertises this address.
pub fn set_own_address(address: &str) {
    OWN_ADDRESS.get_or_init(|| address.to_owned());
}

/// Whether calls to this address stay in the process.
pub fn is_own_address(address: &str) -> bool {
    OWN_ADDRESS.get().is_some_and(|own| own == address)
}

fn offers() -> MutexGuard<'static, BTreeMap<Endpoints, ServerEnd>> {
    OFFERS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(super) struct ClientEnd {
    endpoints: Endpoints,
    calls: mpsc::Sender<Call>,
    /// Stays false if the address leads elsewhere, as through a proxy.
    is_served: Arc<AtomicBool>,
}

impl ClientEnd {
    /// Call this before the handshake.
    pub(super) fn offer(address: &str, socket: &TcpStream) -> Option<Self> {
        if !is_own_address(address) {
            return None;
        }
        let endpoints = (socket.local_addr().ok()?, socket.peer_addr().ok()?);
        let ((calls, queue), is_served) = (mpsc::channel(CALLS_MAX), Arc::<AtomicBool>::default());
        offers().insert(
            endpoints,
            ServerEnd {
                queue,
                is_served: is_served.clone(),
            },
        );
        Some(Self {
            endpoints,
            calls,
            is_served,
        })
    }

    /// Returns `None` if the call must take the socket.
    pub(super) fn submit(
        &self,
        method: u16,
        header: &impl Message,
        payload: &Bytes,
    ) -> Option<oneshot::Receiver<Result<Reply, RpcError>>> {
        if !self.is_served.load(Ordering::Relaxed)
            || !payload.is_empty()
            || header.encoded_len() > HEADER_BYTES_MAX
        {
            return None;
        }
        let mut header = header.encode_to_vec();
        trace::carry(&mut header);
        let (reply, replied) = oneshot::channel();
        self.calls
            .try_send((
                Frame {
                    method,
                    header: header.into(),
                    ..Frame::default()
                },
                reply,
            ))
            .ok()?;
        Some(replied)
    }
}

impl Drop for ClientEnd {
    fn drop(&mut self) {
        offers().remove(&self.endpoints);
    }
}

pub(super) struct ServerEnd {
    queue: mpsc::Receiver<Call>,
    is_served: Arc<AtomicBool>,
}

impl ServerEnd {
    /// Call this after the handshake.
    pub(super) fn claim(endpoints: Endpoints) -> Option<Self> {
        offers().remove(&endpoints)
    }

    /// Serves until `ended` is cancelled and all accepted calls are answered.
    pub(super) async fn serve<S: Service>(
        mut self,
        service: &Arc<S>,
        peer: &Peer,
        ended: &CancellationToken,
    ) {
        self.is_served.store(true, Ordering::Relaxed);
        let (mut running, mut is_open) = (FuturesUnordered::new(), true);
        loop {
            tokio::select! {
                biased;
                () = ended.cancelled(), if is_open => {
                    is_open = false;
                    self.queue.close();
                }
                Some((frame, reply)) = self.queue.recv(), if running.len() < CALLS_MAX => {
                    running.push(async move {
                        // The caller may have stopped waiting.
                        let _ = reply.send(answer(service, peer, frame).await.result);
                    });
                }
                Some(()) = running.next() => {}
                else => return,
            }
        }
    }
}
