//! SPNEGO (RFC 4559) on namenodes that have a keytab. Each request brings its own ticket.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use cairn_identity::{Accepted, IdentityError, Kerberos, Service};
use cairn_protocol::messages::login::Vouched;

use crate::api::Problem;
use crate::connections::ClientAddress;
use crate::hadoop::Refusal;
use crate::request::auth::Negotiated;
use crate::request::{Rejection, Shared};
use crate::webhdfs;

/// The value of `Authorization: Negotiate`.
pub(super) fn ticket(headers: &HeaderMap) -> Option<&str> {
    let (scheme, value) = headers
        .get(header::AUTHORIZATION)?
        .to_str()
        .ok()?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("negotiate")
        .then(|| value.trim())
}

/// Verifies the request's ticket, or adds the challenge to a 401.
pub(super) async fn layer(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    next: Next,
) -> Response {
    let Some(kerberos) = shared.providers().kerberos() else {
        return next.run(request).await;
    };
    let is_webhdfs = request.uri().path().starts_with(webhdfs::PREFIX);
    // Hadoop's client authenticates with OPTIONS before it sends its request.
    let is_probe = is_webhdfs && request.method() == Method::OPTIONS;
    let Some(ticket) = ticket(request.headers()).map(str::to_owned) else {
        // A browser would replace an expired token with its ticket, perhaps that of another user.
        let has_other = request.headers().contains_key(header::AUTHORIZATION);
        let response = if is_probe {
            StatusCode::UNAUTHORIZED.into_response()
        } else {
            next.run(request).await
        };
        return if response.status() == StatusCode::UNAUTHORIZED && !has_other {
            with_challenge(response, &[])
        } else {
            response
        };
    };
    let address = request
        .extensions()
        .get::<ClientAddress>()
        .map(|it| it.0.ip().to_string())
        .unwrap_or_default();
    let Accepted {
        principal, reply, ..
    } = match verify(kerberos, ticket).await {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::warn!(target: "audit", from = address, cause = error.to_string(), "login refused");
            let rejection = Rejection::Unauthenticated(
                "login refused; this namenode's log has the cause".to_owned(),
            );
            return if is_webhdfs {
                Refusal::from(rejection).into_response()
            } else {
                Problem::from(rejection).into_response()
            };
        }
    };
    request.extensions_mut().insert(Negotiated(Vouched {
        principal,
        address,
        ..Vouched::default()
    }));
    let response = if is_probe {
        StatusCode::OK.into_response()
    } else {
        next.run(request).await
    };
    if reply.is_empty() || response.status() == StatusCode::UNAUTHORIZED {
        response
    } else {
        with_challenge(response, &reply)
    }
}

async fn verify(kerberos: &Arc<Kerberos>, ticket: String) -> Result<Accepted, IdentityError> {
    let token = BASE64
        .decode(ticket)
        .map_err(|_| IdentityError::Refused("the ticket is not base64".to_owned()))?;
    kerberos.accept(Service::Http, &token).await
}

fn with_challenge(mut response: Response, token: &[u8]) -> Response {
    let value = HeaderValue::from_str(format!("Negotiate {}", BASE64.encode(token)).trim_end());
    response.headers_mut().insert(
        header::WWW_AUTHENTICATE,
        value.expect("base64 is valid in a header"),
    );
    response
}
