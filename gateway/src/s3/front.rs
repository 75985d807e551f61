//! Has each request answered, completes the response, and records the outcome in the
//! metrics and the audit log, also if the client goes away first.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Router, middleware};
use cairn_daemon::audit::milliseconds;
use s3s::S3Error;
use tokio::time::Instant;

use super::auth::Secret;
use super::body::Payload;
use super::dispatch::Dispatcher;
use super::drain::Incoming;
use super::response;
use super::sharing::cors;
use super::target::Target;
use crate::connections::{ClientAddress, bounded_head};
use crate::request::budget::Share;
use crate::request::{Entry, Shared};

/// What the layers behind the front learn about a request; an extension of it.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<Mutex<Facts>>);

#[derive(Default)]
pub(super) struct Facts {
    /// These three are set once the signature is verified.
    pub(super) operation: Option<String>,
    pub(super) user: String,
    pub(super) token: crate::request::TokenFacts,
    pub(super) path: Option<String>,
    /// The copy source, or the keys of a batch.
    pub(super) details: Option<String>,
    /// What an error is about.
    pub(super) target: Target,
    /// Why the XML could not be read. It is reported once the operation and the user are known.
    pub(super) body_error: Option<S3Error>,
    /// The content of an object or a part, until the operation takes it.
    pub(super) payload: Option<Payload>,
    /// The request's memory, which passes to its response.
    pub(super) share: Share,
}

impl Exchange {
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut Facts) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// `secret` is that of all users, on a cluster without tokens.
pub(crate) fn router(shared: Arc<Shared>, secret: Option<Secret>) -> Router {
    Router::new()
        .fallback(serve)
        .layer(middleware::from_fn(bounded_head))
        .with_state(Arc::new(Dispatcher::new(shared, secret)))
}

async fn serve(State(dispatcher): State<Arc<Dispatcher>>, request: Request) -> Response {
    let shared = &dispatcher.shared;
    let mut record = Record::begin(shared, &request);
    // An empty body gets no `100 Continue`, after which botocore misreads the connection's next response.
    let closes = request.headers().contains_key(header::EXPECT) && request.body().is_end_stream();
    let (request, body) = request.into_parts();
    let incoming = Incoming::new(body, &request.headers, shared);
    let (answer, cors) = tokio::join!(
        dispatcher.answer(&request, incoming, &record.exchange),
        cors::response_headers(shared, &request)
    );
    let Ok(mut response) = answer.or_else(S3Error::to_http_response) else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let id = shared.fresh_number();
    record.status = response.status().as_u16();
    record.error = response::error_code(&response);
    record
        .exchange
        .with(|facts| response::finish(&mut response, facts, &record.target, id));
    response.headers_mut().extend(cors);
    if closes {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response.map(Body::new)
}

/// One request. Dropping it writes it down.
struct Record {
    shared: Arc<Shared>,
    exchange: Exchange,
    began: Instant,
    from: SocketAddr,
    method: Method,
    /// Without the query, which may hold a signature.
    target: String,
    status: u16,
    error: Option<String>,
}

impl Record {
    fn begin(shared: &Arc<Shared>, request: &Request) -> Self {
        let from = request.extensions().get::<ClientAddress>();
        Self {
            shared: Arc::clone(shared),
            exchange: Exchange::default(),
            began: Instant::now(),
            from: from.map_or(SocketAddr::from(([0; 4], 0)), |client| client.0),
            method: request.method().clone(),
            target: request.uri().path().to_owned(),
            status: 0,
            error: Some("client gone".to_owned()),
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let (facts, took) = (self.exchange.with(std::mem::take), self.began.elapsed());
        let metrics = &self.shared.metrics().s3;
        let counted = facts.operation.as_deref().unwrap_or("unknown");
        metrics.request(counted, self.error.as_deref(), took);
        if self.method.is_safe() && self.status != StatusCode::FORBIDDEN {
            return;
        }
        let entry = Entry {
            real_user: None,
            token: &facts.token,
            time_ms: self.shared.now_ms(),
            user: &facts.user,
            from: self.from,
            operation: facts.operation.as_deref().unwrap_or(self.method.as_str()),
            path: facts.path.as_ref().unwrap_or(&self.target),
            destination: None,
            details: facts.details.as_deref(),
            status: self.status,
            outcome: self.error.as_deref().unwrap_or("ok"),
            duration_ms: milliseconds(took),
        };
        entry.write(&self.shared);
    }
}
