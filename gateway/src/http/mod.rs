//! The HTTP port: its routes, and the layers that guard, record and trace their requests.

mod console;
mod fsck;
mod negotiate;
mod origin;
mod record;
mod traced;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Router, middleware};
use cairn_client::DirectoryUsage;
use cairn_daemon::telemetry::METRICS_CONTENT_TYPE;
use cairn_protocol::ids::InodeId;
use cairn_protocol::trace;
use tokio::time::timeout;

use self::origin::Hosts;
use self::traced::traced;
use crate::api::{self, ApiState, Problem};
use crate::monitor::expiry::ExpiryWatch;
use crate::monitor::lookout::Lookout;
use crate::monitor::{Monitor, jmx, quotas};
use crate::request::{Params, Rejection, Shared, auth};
use crate::{connections, webhdfs};

/// A cluster that takes longer to answer is not ready.
const READY_WITHIN: Duration = Duration::from_secs(2);

/// Less than Prometheus's default timeout for a scrape.
const QUOTAS_WITHIN: Duration = Duration::from_secs(8);

/// Starts the port's background tasks, and returns its routes.
pub(crate) fn start(monitor: &Arc<Monitor>) -> Router {
    let polling = Arc::clone(monitor);
    monitor
        .tasks()
        .component("http lookout", |stop| Lookout::keep(polling, stop));
    let polling = Arc::clone(monitor);
    monitor
        .tasks()
        .component("http expiry", |stop| ExpiryWatch::run(polling, stop));
    let router = Router::new()
        .merge(console::router())
        .merge(api::router().with_state(ApiState::start(Arc::clone(monitor))))
        .route("/metrics", get(metrics))
        .merge(health_checks())
        .route("/jmx", get(beans))
        .route("/fsck", get(fsck::refuse))
        .merge(webhdfs::router(Arc::clone(monitor)))
        .fallback(nowhere)
        .layer(middleware::from_fn_with_state(
            Arc::<Shared>::clone(monitor),
            negotiate::layer,
        ))
        .layer(middleware::from_fn_with_state(
            Arc::new(Hosts::of(monitor.options())),
            origin::guard,
        ))
        .layer(middleware::from_fn(connections::bounded_head))
        .layer(middleware::from_fn_with_state(
            Arc::clone(monitor),
            record::recorded,
        ));
    // Where nothing is recorded, there is no layer.
    let router = match trace::is_on() {
        true => router.layer(middleware::from_fn(traced)),
        false => router,
    };
    router.with_state(Arc::clone(monitor))
}

/// HAProxy sends OPTIONS by default.
fn health_checks() -> Router<Arc<Monitor>> {
    let alive = || async { "alive\n" };
    Router::new()
        .route("/healthz", get(alive).options(alive))
        .route("/readyz", get(ready).options(ready))
        .route("/readyz/node", get(node_ready).options(node_ready))
}

/// What a port with TLS serves without it. Load balancers and scripts often lack the cluster's CA.
pub(crate) fn without_tls(monitor: &Arc<Monitor>) -> Router {
    let refusal = async || {
        let close = [(header::CONNECTION, "close")];
        (
            StatusCode::BAD_REQUEST,
            close,
            "this port speaks HTTPS only\n",
        )
    };
    health_checks()
        .fallback(refusal)
        .with_state(Arc::clone(monitor))
}

/// The reply to a health check while a certificate of the node has expired.
fn expired(monitor: &Monitor) -> Option<Response> {
    let expiry = (*monitor.options().certificates.as_ref()?.borrow())?;
    let text = "the certificate of this node or of its CA has expired\n";
    (expiry.earliest_ms() <= monitor.now_ms())
        .then(|| (StatusCode::SERVICE_UNAVAILABLE, text).into_response())
}

/// Where nothing is. Whoever leaves out a version hears where it belongs.
async fn nowhere(uri: Uri) -> (StatusCode, String) {
    let path = uri.path();
    let text = format!(
        "no route for {path}: files are at {}/PATH?op=..., the API at /api/v1 (see /api/v1/openapi.json), the console at /\n",
        webhdfs::PREFIX
    );
    (StatusCode::NOT_FOUND, text)
}

async fn metrics(State(shared): State<Arc<Monitor>>, request: Request) -> Response {
    let mut text = match shared.may_claim(0) {
        true => shared.metrics().render(),
        false => shared.metrics().render_without_paths(),
    };
    // The other metrics matter most while the cluster does not answer, or the token has expired.
    let request = request.into_parts().0;
    let gauges = match timeout(QUOTAS_WITHIN, fullest_quotas(&shared, &request)).await {
        Ok(Ok(found)) => found.map(|it| quotas::render(Some(&it))),
        Ok(Err(_)) | Err(_) => Some(quotas::render(None)),
    };
    if let Some(gauges) = gauges {
        text = text.trim_end_matches("# EOF\n").to_owned() + &gauges;
    }
    ([(header::CONTENT_TYPE, METRICS_CONTENT_TYPE)], text).into_response()
}

/// `None` if the request has no credentials. Fails unless they are the superuser's.
async fn fullest_quotas(
    monitor: &Monitor,
    request: &Parts,
) -> Result<Option<Vec<DirectoryUsage>>, Rejection> {
    let params = Params::parse(request.uri.query().unwrap_or_default()).unwrap_or_default();
    let has_token = monitor.wants_tokens() && auth::has_token(&request.headers, &params);
    if !has_token && !params.has("user.name") {
        return Ok(None);
    }
    let who = auth::authenticate(monitor, request, &params).await?;
    let fs = monitor.fs().await?.on_behalf_of(who.caller);
    Ok(Some(fs.fullest_quotas().await?))
}

async fn ready(State(shared): State<Arc<Monitor>>) -> Response {
    if let Some(refusal) = expired(&shared) {
        return refusal;
    }
    let asked = timeout(READY_WITHIN, async {
        shared.fs().await?.stat(InodeId::ROOT).await
    });
    match asked.await {
        Ok(Ok(_)) => "ready\n".into_response(),
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")).into_response(),
        Err(_) => {
            let text = format!(
                "no answer within {READY_WITHIN:?}: a majority of the namenodes is needed; /api/v1/overview shows which of them answer\n"
            );
            (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
        }
    }
}

async fn node_ready(State(monitor): State<Arc<Monitor>>) -> Response {
    if let Some(refusal) = expired(&monitor) {
        return refusal;
    }
    let Some(readiness) = &monitor.options().readiness else {
        return (StatusCode::NOT_FOUND, "this process has no node\n").into_response();
    };
    let reason = match timeout(READY_WITHIN, readiness()).await {
        Ok(Ok(())) => return "ready\n".into_response(),
        Ok(Err(reason)) => reason,
        Err(_) => format!("this node did not catch up with a leader within {READY_WITHIN:?}"),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

async fn beans(State(monitor): State<Arc<Monitor>>, request: Request) -> Result<Response, Problem> {
    Ok(jmx::serve(monitor, request).await?)
}
