//! AssumeRoleWithWebIdentity: an S3 key for a JWT. The leader verifies the JWT, and logs why it refuses one.

use std::ops::RangeInclusive;

use axum::http::StatusCode;
use cairn_client::ErrorCode;
use cairn_protocol::messages::login::{Credential, LoginGrant, LoginRequest};
use s3s::{HttpResponse, S3Error, S3Result, s3_error};

use super::drain::{Incoming, before_login};
use super::error::{custom, translate};
use super::front::Exchange;
use super::guard::Query;
use super::response::{elements, set_xml};
use crate::request::Shared;

const ACTION: &str = "AssumeRoleWithWebIdentity";
const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
const BODY_BYTES_MAX: usize = 32 << 10;
const DURATION_SECONDS: RangeInclusive<u64> = 900..=43_200;

/// SDKs require a session token. The key alone identifies the user, so it is never examined.
const SESSION_TOKEN: &str = "cairn";

fn refusal(code: &'static str, message: impl Into<String>) -> S3Error {
    custom(code, StatusCode::BAD_REQUEST, message.into())
}

/// Errors have the shape of STS, which differs from that of S3.
pub(super) async fn answer(
    shared: &Shared,
    query: Query,
    incoming: Incoming,
    exchange: &Exchange,
) -> HttpResponse {
    exchange.with(|facts| facts.operation = Some(ACTION.to_owned()));
    let id = elements(&[("RequestId", &shared.fresh_number().to_string())]);
    let mut response = HttpResponse::default();
    let document = match log_in(shared, query, incoming).await {
        Ok(grant) => {
            exchange.with(|facts| facts.user.clone_from(&grant.info.user));
            format!(
                "<{ACTION}Response xmlns=\"{NAMESPACE}\"><{ACTION}Result>{}</{ACTION}Result>\
                 <ResponseMetadata>{id}</ResponseMetadata></{ACTION}Response>",
                result(&grant)
            )
        }
        Err(error) => {
            let status = error
                .status_code()
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            *response.status_mut() = status;
            let party = if status.is_server_error() {
                "Receiver"
            } else {
                "Sender"
            };
            let error = elements(&[
                ("Type", party),
                ("Code", error.code().as_str()),
                ("Message", error.message().unwrap_or_default()),
            ]);
            format!(
                "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error>{error}</Error>{id}</ErrorResponse>"
            )
        }
    };
    set_xml(&mut response, &document);
    response
}

async fn log_in(shared: &Shared, mut query: Query, incoming: Incoming) -> S3Result<LoginGrant> {
    query.0.extend(before_login(receive(incoming)).await?.0);
    let request = login_request(&query)?;
    if !shared.wants_tokens() {
        return Err(s3_error!(
            NotImplemented,
            "{ACTION} needs a cluster with auth = \"tokens\""
        ));
    }
    let fs = shared.fs().await.map_err(translate)?;
    fs.login(&request)
        .await
        .map_err(|error| match error.code() {
            ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => {
                refusal("InvalidIdentityToken", "the login was refused")
            }
            _ => translate(error),
        })
}

async fn receive(mut incoming: Incoming) -> S3Result<Query> {
    let mut body = Vec::new();
    while let Some(piece) = incoming.next().await? {
        if body.len() + piece.len() > BODY_BYTES_MAX {
            return Err(refusal(
                "ValidationError",
                format!("a request has at most {BODY_BYTES_MAX} bytes"),
            ));
        }
        body.extend_from_slice(&piece);
    }
    Ok(Query::parse(&String::from_utf8_lossy(&body)))
}

pub(super) fn login_request(query: &Query) -> S3Result<LoginRequest> {
    if query.get("Action") != Some(ACTION) {
        return Err(refusal(
            "InvalidAction",
            format!("the only Action is {ACTION}"),
        ));
    }
    if query
        .0
        .iter()
        .any(|(name, value)| name.starts_with("Policy") && !value.is_empty())
    {
        return Err(refusal(
            "ValidationError",
            "session policies are not supported: a key has all the rights of its user",
        ));
    }
    let seconds = query.get("DurationSeconds").unwrap_or("3600").parse().ok();
    let Some(seconds) = seconds.filter(|it: &u64| DURATION_SECONDS.contains(it)) else {
        let (min, max) = DURATION_SECONDS.into_inner();
        return Err(refusal(
            "ValidationError",
            format!("DurationSeconds is {min} to {max}"),
        ));
    };
    let jwt = query
        .get("WebIdentityToken")
        .ok_or_else(|| refusal("MissingParameter", "WebIdentityToken is required"))?;
    Ok(LoginRequest {
        // SDKs send a token file with its line end.
        credential: Some(Credential::Jwt(jwt.trim().to_owned())),
        client: "s3".to_owned(),
        s3_lifetime_ms: seconds * 1000,
        ..LoginRequest::default()
    })
}

fn result(grant: &LoginGrant) -> String {
    let (id, user) = (grant.info.id.to_string(), &grant.info.user);
    let end = jiff::Timestamp::from_second((grant.info.expires_at_ms / 1000).cast_signed());
    let credentials = elements(&[
        ("AccessKeyId", &id),
        ("SecretAccessKey", &grant.s3_secret),
        ("SessionToken", SESSION_TOKEN),
        (
            "Expiration",
            &end.unwrap_or(jiff::Timestamp::MAX).to_string(),
        ),
    ]);
    let role = elements(&[
        (
            "Arn",
            &format!("arn:aws:sts::000000000000:assumed-role/cairn/{user}"),
        ),
        ("AssumedRoleId", &format!("{id}:{user}")),
    ]);
    format!("<Credentials>{credentials}</Credentials><AssumedRoleUser>{role}</AssumedRoleUser>")
}
