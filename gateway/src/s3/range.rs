//! S3 ignores a `Range` header that is malformed or has several ranges, but `s3s` refuses it.
//!
//! The header may be signed, so it cannot be removed beforehand. The request is authenticated as it
//! is, and then served once more without that header and without its signature.

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use s3s::dto::Range;
use s3s::{HttpRequest, S3Result, s3_error};

use super::call::Identity;
use super::guard::text;

pub(super) fn is_ignored(headers: &HeaderMap) -> bool {
    headers.contains_key(header::RANGE) && Range::parse(text(headers, "range")).is_err()
}

/// The request for the whole object, on behalf of a caller who is already authenticated.
pub(super) fn whole(mut request: Parts, identity: Identity) -> S3Result<HttpRequest> {
    request.headers.remove(header::RANGE);
    request.headers.remove(header::AUTHORIZATION);
    let pairs = request.uri.query().unwrap_or_default().split('&');
    let unsigned: Vec<_> = pairs.filter(|pair| !pair.starts_with("X-Amz-")).collect();
    let target = format!("{}?{}", request.uri.path(), unsigned.join("&"));
    request.uri = target.parse().map_err(|_| s3_error!(InvalidURI))?;
    request.extensions.insert(identity);
    Ok(HttpRequest::from_parts(request, s3s::Body::empty()))
}
