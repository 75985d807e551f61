//! Surrounds `s3s`: guards each request, corrects the response, and records the outcome in the
//! metrics and the audit log, also if the client goes away first.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Router, middleware};
use cairn_daemon::audit::milliseconds;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpRequest, HttpResponse, S3Error, S3Result, s3_error};
use tokio::time::Instant;

use super::api::Api;
use super::auth::{Authenticator, Secret};
use super::call::Identity;
use super::guard::{self, Query};
use super::{body, range};
use crate::connections::{ClientAddress, body_patience, bounded_head};
use crate::record::Entry;
use crate::server::Shared;

/// Enough for a completion of 10,000 parts with checksums. The schema bounds the depth.
const XML_BYTES_MAX: usize = 4 << 20;

#[derive(Clone)]
struct Front {
    shared: Arc<Shared>,
    service: S3Service,
    /// Verifies no signature, and serves only requests that carry an [`Identity`].
    authenticated: S3Service,
}

/// What the layers behind the front learn about a request; an extension of it.
#[derive(Clone, Default)]
pub(super) struct Exchange(Arc<Mutex<Facts>>);

#[derive(Default)]
pub(super) struct Facts {
    /// These three are set once the signature is verified.
    pub(super) operation: Option<String>,
    pub(super) user: String,
    pub(super) path: Option<String>,
    /// The copy source, or the keys of a batch.
    pub(super) details: Option<String>,
    /// Why the body could not be read. It replaces the response.
    pub(super) body_error: Option<S3Error>,
    /// The caller of a read that is to be served without its `Range`.
    pub(super) range_ignored_for: Option<Identity>,
}

impl Exchange {
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut Facts) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// `secret` is that of all users, on a cluster without tokens.
pub(crate) fn router(shared: Arc<Shared>, secret: Option<Secret>) -> Router {
    let authenticator = Authenticator::new(Arc::clone(&shared), secret);
    let mut config = S3Config::default();
    config.xml_max_body_size = XML_BYTES_MAX;
    let mut builder = S3ServiceBuilder::new(Api);
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
    builder.set_host(authenticator.clone());
    builder.set_auth(authenticator.clone());
    builder.set_access(authenticator.clone());
    let mut authenticated = S3ServiceBuilder::new(Api);
    authenticated.set_host(authenticator);
    Router::new()
        .fallback(serve)
        .layer(middleware::from_fn(bounded_head))
        .with_state(Front {
            shared,
            service: builder.build(),
            authenticated: authenticated.build(),
        })
}

async fn serve(State(front): State<Front>, request: Request) -> Response {
    let mut record = Record::begin(&front.shared, &request);
    // An empty body gets no `100 Continue`, after which botocore misreads the connection's next response.
    let closes = request.headers().contains_key(header::EXPECT) && request.body().is_end_stream();
    let answer = answer(&front, request, &record.exchange).await;
    let Ok(mut response) = answer.or_else(S3Error::to_http_response) else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let status = response.status();
    record.status = status.as_u16();
    record.error = (record.status >= 400).then(|| error_code(&response));
    // `s3s` gives a HEAD of a range the status 200, and a 304 a body.
    if status == StatusCode::OK && response.headers().contains_key(header::CONTENT_RANGE) {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    } else if status == StatusCode::NOT_MODIFIED {
        *response.body_mut() = s3s::Body::empty();
    }
    // Only XML is in memory as a whole: the content of an object is a stream.
    if let Some(xml) = response
        .body()
        .bytes()
        .filter(|xml| xml.iter().any(is_control))
    {
        *response.body_mut() = escape_controls(&xml).into();
    }
    if closes {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    let id = HeaderValue::from(front.shared.fresh_number());
    response.headers_mut().insert("x-amz-request-id", id);
    response.map(Body::new)
}

async fn answer(front: &Front, request: Request, exchange: &Exchange) -> S3Result<HttpResponse> {
    let (mut parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    guard::check(&mut parts, &query)?;
    let patience = body_patience(front.shared.settings().idle_timeout);
    let body = body::guarded(body, (&parts.headers, &query), patience, exchange.clone())?;
    parts.extensions.insert(exchange.clone());
    let original = range::is_ignored(&parts.headers).then(|| parts.clone());
    let mut response = front
        .service
        .call(HttpRequest::from_parts(parts, body))
        .await;
    if let Some(parts) = original
        && let Some(identity) = exchange.with(|facts| facts.range_ignored_for.take())
    {
        response = front
            .authenticated
            .call(range::whole(parts, identity)?)
            .await;
    }
    if let Some(error) = exchange.with(|facts| facts.body_error.take()) {
        return Err(error);
    }
    response.map_err(|_| s3_error!(InternalError, "the response could not be encoded"))
}

/// An XML parser drops, changes or rejects these bytes unless they are written as references.
fn is_control(byte: &u8) -> bool {
    *byte < b' ' && !matches!(byte, b'\n' | b'\t')
}

fn escape_controls(xml: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(xml.len());
    for byte in xml {
        match is_control(byte) {
            true => escaped.extend(format!("&#{byte};").bytes()),
            false => escaped.push(*byte),
        }
    }
    escaped
}

fn error_code(response: &HttpResponse) -> String {
    let xml = response.body().bytes().unwrap_or_default();
    let xml = String::from_utf8_lossy(&xml);
    let code = xml
        .split_once("<Code>")
        .and_then(|(_, rest)| rest.split_once('<'));
    code.map_or("InternalError", |(code, _)| code).to_owned()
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
