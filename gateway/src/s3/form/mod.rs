//! Uploads from HTML forms (POST Object). A form that meets its signed policy becomes a PutObject.
//!
//! | module | what |
//! |---|---|
//! | `multipart` | splits the body into fields and a streamed file |
//! | `fields` | the signature, the object's headers, and the response that the fields ask for |
//! | `policy` | the conditions that the signer has set |

pub(super) mod fields;
pub(super) mod multipart;
pub(super) mod policy;

use axum::http::Method;
use axum::http::request::Parts;
use s3s::{S3Result, s3_error};

use self::fields::Fields;
use self::policy::FormPolicy;
use super::auth::Authenticator;
use super::body::Payload;
use super::drain::{Incoming, before_login};
use super::guard::{Query, text};
use super::target::Target;

pub(super) fn is_form(request: &Parts, query: &Query) -> bool {
    request.method == Method::POST
        && query.0.is_empty()
        && text(&request.headers, "content-type")
            .to_ascii_lowercase()
            .starts_with("multipart/form-data")
}

/// Reads a form up to its file, and verifies its signature and conditions. The file's size is
/// checked while it is read.
pub(super) async fn receive(
    authenticator: &Authenticator,
    request: &Parts,
    target: &Target,
    incoming: Incoming,
    now_ms: u64,
) -> S3Result<(Fields, Payload)> {
    if target.bucket.is_empty() || !target.key.is_empty() {
        return Err(s3_error!(
            MethodNotAllowed,
            "a form is posted to its bucket"
        ));
    }
    let content_type = text(&request.headers, "content-type");
    let (pairs, mut file) =
        before_login(multipart::open(content_type, incoming.into_stream())).await?;
    let fields = Fields::new(pairs, &target.bucket, &file.name)?;
    fields.verify(authenticator.secret(fields.access_key()?).await?.expose())?;
    file.sizes = FormPolicy::parse(fields.get("policy"))?.check(&fields, now_ms)?;
    let form_length = text(&request.headers, "content-length").parse().ok();
    Ok((fields, Payload::of_form(file, form_length)))
}
