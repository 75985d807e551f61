//! Accepts connections and serves HTTP/1.1 on them, within limits: connections in all and from one address, size and number of
//! headers, and time without progress.

mod forwarded;
mod heads;
mod request_body;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use cairn_daemon::Tasks;
use cairn_daemon::config::GatewaySettings;

use cairn_daemon::telemetry::prometheus_client::metrics::counter::Counter;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_protocol::fair::FairPool;
use cairn_protocol::limits::HANDSHAKE_TIMEOUT;
use cairn_protocol::net::{self, Stream, TcpListener, TcpStream, Tls};
use futures::{FutureExt, TryFutureExt};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::heads::bounded_head;
use self::heads::{Answers, last_words};
use self::request_body::CloseFlag;
use crate::connection_user;
use crate::error::GatewayError;
use crate::metrics::Metrics;

/// Header lines that are read of a request. More than are allowed, so that the audit log can say what was refused.
const HEADERS_READ_MAX: usize = 1000;

/// For a head of a request, and for what is read of a body at once. Every upload has one.
const BUFFER_BYTES: usize = 128 << 10;

/// After accept failed: too many open files, for example.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A body may rest for so long at least: who uploads may compute between two writes, and who downloads between two reads.
const BODY_PATIENCE_MIN: Duration = Duration::from_secs(600);

/// For the last answer on a connection that is refused.
const FAREWELL: Duration = Duration::from_secs(1);

/// Connections too many that are told so at a time; more are closed at once.
const FAREWELLS_MAX: usize = 128;

/// How long a body may rest where a connection between two requests may for `idle`.
pub(crate) fn body_patience(idle: Duration) -> Duration {
    idle.max(BODY_PATIENCE_MIN)
}

/// What a port serves, and to whom.
#[derive(Clone)]
pub(crate) struct Port {
    pub(crate) router: Router,
    pub(crate) tls: Option<Tls>,
    /// Serves the connections without TLS if the port has TLS.
    pub(crate) health_checks: Router,
    /// See [`crate::GatewayOptions::is_local`].
    pub(crate) is_local: bool,
    /// Requests are signed with a secret, which says who may act as whom.
    pub(crate) is_signed: bool,
}

/// Serves until `stop` is cancelled; then connections end after the request that they are at.
pub(crate) async fn serve(
    listener: TcpListener,
    port: Port,
    settings: GatewaySettings,
    metrics: Arc<Metrics>,
    tasks: Tasks,
) -> Result<(), GatewayError> {
    let stop = tasks.shutdown_token();
    let places = Arc::new(Places::new(
        &settings,
        metrics.connections.clone(),
        metrics.refused.clone(),
    ));
    let by_user = FairPool::with_headroom(settings.connections_max.into());
    let farewells = Arc::new(Semaphore::new(FAREWELLS_MAX));
    let settings = Arc::new(settings);
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            accepted = net::accept(&listener) => accepted,
        };
        let (stream, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "HTTP connection not accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        match Places::take(&places, from.ip()) {
            Ok(place) => {
                let local_user = port.is_local.then(|| net::other_local_user(&stream));
                let stop = stop.clone();
                let (port, by_user, settings) = (port.clone(), by_user.clone(), settings.clone());
                tasks.request("http connection", async move {
                    match (
                        secure(stream, from, port.tls.clone()).await,
                        local_user.unwrap_or(Ok(None)),
                    ) {
                        (None, _) => {}
                        (Some(stream), Err(failure)) => {
                            farewell(
                                stream,
                                StatusCode::FORBIDDEN,
                                &format!("{}\n", failure.message),
                            )
                            .await;
                        }
                        (Some(stream), Ok(local_user)) => {
                            let router = match (&stream, &port.tls) {
                                (Stream::Plain(_), Some(_)) => port.health_checks,
                                _ => port.router,
                            };
                            let serving = connection(stream, from, router, settings, stop);
                            let local_user = local_user.filter(|_| !port.is_signed);
                            connection_user::scope(by_user, local_user, serving).await;
                        }
                    }
                    drop(place);
                    Ok::<(), GatewayError>(())
                });
            }
            Err(why) => {
                let Ok(place) = Arc::clone(&farewells).try_acquire_owned() else {
                    continue;
                };
                let secured = timeout(FAREWELL, secure(stream, from, port.tls.clone()));
                tasks.request("http farewell", async move {
                    if let Ok(Some(stream)) = secured.await {
                        farewell(stream, StatusCode::SERVICE_UNAVAILABLE, &why).await;
                    }
                    drop(place);
                    Ok::<(), GatewayError>(())
                });
            }
        }
    }
}

/// The TLS handshake, if the port has TLS and the client begins one.
async fn secure(mut stream: TcpStream, from: SocketAddr, tls: Option<Tls>) -> Option<Stream> {
    let Some(tls) = tls else {
        return Some(Stream::Plain(stream));
    };
    let handshake = async {
        match Tls::is_spoken(&mut stream).await? {
            true => tls.accept_http(stream).await,
            false => Ok(Stream::Plain(stream)),
        }
    };
    match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            tracing::debug!(%from, %error, "TLS handshake failed");
            None
        }
        Err(_) => None,
    }
}

/// One connection, to its end. How it ends is the client's business.
async fn connection(
    stream: Stream,
    from: SocketAddr,
    router: Router,
    settings: Arc<GatewaySettings>,
    stop: CancellationToken,
) {
    let idle = settings.idle_timeout;
    let stream = Watched::new(stream, body_patience(idle));
    let service = From {
        inner: TowerToHyperService::new(router),
        from,
        settings,
        answers: stream.answers.clone(),
    };
    let mut serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .max_headers(HEADERS_READ_MAX)
        .max_buf_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let ended = tokio::select! {
        biased;
        () = stop.cancelled() => {
            Pin::new(&mut serving).graceful_shutdown();
            (&mut serving).await
        }
        ended = &mut serving => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%from, %error, "HTTP connection ended");
        let parts = serving.into_parts();
        let stream = parts.io.into_inner();
        if stream.answers.are_sent()
            && let Some((status, why)) = last_words(&error, &parts.read_buf, idle)
        {
            farewell(stream.inner, status, &why).await;
        }
    }
}

/// The last answer on a connection.
async fn farewell(mut stream: Stream, status: StatusCode, why: &str) {
    let again = match status {
        StatusCode::SERVICE_UNAVAILABLE => "Retry-After: 1\r\n",
        _ => "",
    };
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n{again}Connection: close\r\n\r\n{why}",
        why.len()
    );
    let said = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await?;
        // To close with unread bytes resets the connection, and the answer may be lost (RFC 9112, 9.6).
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // It may be gone already.
    let _ = timeout(FAREWELL, said).await;
}

/// Tells requests where they come from, and the connection while they are being answered.
struct From {
    inner: TowerToHyperService<Router>,
    from: SocketAddr,
    settings: Arc<GatewaySettings>,
    answers: Answers,
}

/// Where a request comes from, among its extensions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) SocketAddr);

impl Service<Request<Incoming>> for From {
    type Response = axum::response::Response;
    type Error = !;
    type Future =
        futures::future::BoxFuture<'static, Result<axum::response::Response, Self::Error>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let client = forwarded::client(self.from, request.headers(), &self.settings);
        request.extensions_mut().insert(ClientAddress(client));
        let open = self.answers.begin();
        // Of the ways to wrap a body, this one keeps its length known.
        let holding = move |error| {
            let _open = &open;
            error
        };
        let held = |body: Body| Body::new(body.map_err(holding));
        let close = CloseFlag::default();
        self.inner
            .call(request.map(|body| close.watch(body)))
            .map_ok(move |mut answer| {
                close.announce(answer.headers_mut());
                answer.map(held)
            })
            .boxed()
    }
}

/// How many connections there may be, and are.
pub(crate) struct Places {
    settings: GatewaySettings,
    open: Gauge,
    refused: Counter,
    /// Held for a look-up.
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    all: u32,
    by_address: BTreeMap<IpAddr, u32>,
}

/// A connection's place; free again when it is dropped.
pub(crate) struct PlaceTaken {
    places: Arc<Places>,
    address: IpAddr,
}

impl Places {
    pub(crate) fn new(settings: &GatewaySettings, open: Gauge, refused: Counter) -> Self {
        Self {
            settings: settings.clone(),
            open,
            refused,
            taken: Mutex::new(Taken::default()),
        }
    }

    pub(crate) fn take(places: &Arc<Self>, address: IpAddr) -> Result<PlaceTaken, String> {
        let mut taken = places.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let (max, max_here) = (
            places.settings.connections_max,
            places.settings.connections_per_address_max,
        );
        let here = taken.by_address.get(&address).copied().unwrap_or(0);
        let why = if taken.all >= max {
            Some(format!(
                "{max} connections are open, and no more are allowed (gateway.connections_max)\n"
            ))
        } else if here >= max_here && !places.settings.is_trusted_proxy(address) {
            Some(format!(
                "{max_here} connections from {address} are open, and no more are allowed (gateway.connections_per_address_max)\n"
            ))
        } else {
            None
        };
        if let Some(why) = why {
            places.refused.inc();
            return Err(why);
        }
        taken.all += 1;
        taken.by_address.insert(address, here + 1);
        places.open.inc();
        drop(taken);
        Ok(PlaceTaken {
            places: Arc::clone(places),
            address,
        })
    }
}

impl Drop for PlaceTaken {
    fn drop(&mut self) {
        let mut taken = self
            .places
            .taken
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        taken.all -= 1;
        match taken.by_address.get_mut(&self.address) {
            Some(here) if *here > 1 => *here -= 1,
            _ => {
                taken.by_address.remove(&self.address);
            }
        }
        self.places.open.dec();
    }
}

/// A stream whose writes fail when the other side takes nothing for too long. Reads wait: who reads knows how long is too long.
struct Watched<S> {
    inner: S,
    idle: Duration,
    stalled: Pin<Box<Sleep>>,
    waiting: bool,
    answers: Answers,
    /// A refusal of hyper's was held back: the stream stays open for ours.
    owes_refusal: bool,
}

impl<S> Watched<S> {
    fn new(inner: S, idle: Duration) -> Self {
        let (stalled, waiting) = (Box::pin(sleep(idle)), false);
        Self {
            inner,
            idle,
            stalled,
            waiting,
            answers: Answers::default(),
            owes_refusal: false,
        }
    }

    fn watch<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waiting = false;
            return written;
        }
        if !self.waiting {
            self.waiting = true;
            self.stalled.as_mut().reset(Instant::now() + self.idle);
        }
        match self.stalled.poll_unpin(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = pieces
            && self.answers.is_wordless_refusal(only)
        {
            self.owes_refusal = true;
            return Poll::Ready(Ok(only.len()));
        }
        let written = Pin::new(&mut self.inner).poll_write_vectored(cx, pieces);
        self.watch(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.answers.flushed();
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.watch(flushed, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.owes_refusal {
            return Poll::Ready(Ok(()));
        }
        let closed = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.watch(closed, cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_daemon::config::GatewaySettings;
    use cairn_daemon::telemetry::Metrics as Registry;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::{Places, Watched};
    use crate::metrics::Metrics;

    #[test]
    fn places_are_limited_and_come_back() {
        let settings = GatewaySettings {
            connections_max: 3,
            connections_per_address_max: 2,
            ..GatewaySettings::default()
        };
        let metrics = Arc::new(Metrics::new(Registry::new("test")));
        let places = Arc::new(Places::new(
            &settings,
            metrics.connections.clone(),
            metrics.refused.clone(),
        ));
        let take = |address: &str| Places::take(&places, address.parse().unwrap());
        let first = take("10.0.0.1").unwrap_or_else(|why| panic!("{why}"));
        let _second = take("10.0.0.1").unwrap_or_else(|why| panic!("{why}"));
        let why = take("10.0.0.1").map(|_| ()).unwrap_err();
        assert!(why.contains("connections_per_address_max"), "{why}");
        let _third = take("::1").unwrap_or_else(|why| panic!("{why}"));
        let why = take("10.0.0.3").map(|_| ()).unwrap_err();
        assert!(why.contains("gateway.connections_max"), "{why}");
        drop(first);
        assert!(take("10.0.0.1").is_ok());
    }

    #[tokio::test]
    async fn nothing_of_an_answer_is_held_back_whatever_it_looks_like() {
        let mut watched = Watched::new(Vec::new(), Duration::from_secs(5));
        let like_a_refusal = b"HTTP/1.1 414 URI Too Long\r\n\r\n";
        let open = watched.answers.begin();
        watched.flush().await.unwrap();
        watched.write_all(like_a_refusal).await.unwrap();
        drop(open);
        watched.write_all(like_a_refusal).await.unwrap();
        watched.flush().await.unwrap();
        assert!(!watched.owes_refusal);
        watched.write_all(like_a_refusal).await.unwrap();
        assert_eq!(watched.inner, like_a_refusal.repeat(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stops_reading_is_given_up() {
        let (ours, mut theirs) = duplex(4);
        let mut watched = Watched::new(ours, Duration::from_secs(5));
        watched.write_all(b"1234").await.unwrap();
        let mut buffer = [0; 4];
        theirs.read_exact(&mut buffer).await.unwrap();
        let error = watched.write_all(&[0; 100]).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    }
}
