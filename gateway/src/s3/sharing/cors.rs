//! CORS rules: which pages of other origins a browser lets use a bucket. They grant no access.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use s3s::dto::{
    CORSRule, DeleteBucketCorsInput, DeleteBucketCorsOutput, GetBucketCorsInput,
    GetBucketCorsOutput, PutBucketCorsInput, PutBucketCorsOutput,
};
use s3s::{HttpResponse, S3Error, S3Response, S3Result, s3_error};
use serde::{Deserialize, Serialize};

use super::setting::{self, DOCUMENT_BYTES_MAX, Setting};
use super::wildcard::matches;
use crate::request::Shared;
use crate::s3::call::Call;
use crate::s3::controls::mask;
use crate::s3::error::custom;
use crate::s3::guard::text;
use crate::s3::metadata::to_headers;
use crate::s3::target::Target;

const RULES_MAX: usize = 100;
const REQUESTED_HEADERS_MAX: usize = 100;
const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// The names of the fields are a stored format.
#[derive(Deserialize, Serialize)]
struct Rule {
    id: Option<String>,
    origins: Vec<String>,
    methods: Vec<String>,
    headers: Vec<String>,
    expose: Vec<String>,
    max_age: Option<i32>,
}

impl TryFrom<CORSRule> for Rule {
    type Error = S3Error;

    fn try_from(rule: CORSRule) -> S3Result<Self> {
        let rule = Self {
            id: rule.id,
            origins: rule.allowed_origins,
            methods: rule.allowed_methods,
            headers: rule.allowed_headers.unwrap_or_default(),
            expose: rule.expose_headers.unwrap_or_default(),
            max_age: rule.max_age_seconds,
        };
        let mut patterns = rule.origins.iter().chain(&rule.headers);
        let fault = if rule
            .methods
            .iter()
            .any(|it| !METHODS.contains(&it.as_str()))
        {
            "an AllowedMethod is GET, HEAD, PUT, POST or DELETE"
        } else if patterns.any(|it| it.matches('*').count() > 1) {
            "an AllowedOrigin or AllowedHeader has at most one *"
        } else if rule
            .expose
            .iter()
            .any(|it| it.contains('*') || HeaderName::try_from(it).is_err())
        {
            "an ExposeHeader is the name of one header"
        } else if rule.max_age.is_some_and(i32::is_negative) {
            "MaxAgeSeconds must not be negative"
        } else {
            return Ok(rule);
        };
        Err(s3_error!(InvalidRequest, "{fault}"))
    }
}

impl From<Rule> for CORSRule {
    fn from(rule: Rule) -> Self {
        let mask_all = |texts: Vec<String>| texts.into_iter().map(mask).collect();
        Self {
            id: rule.id.map(mask),
            allowed_origins: mask_all(rule.origins),
            allowed_methods: mask_all(rule.methods),
            allowed_headers: Some(mask_all(rule.headers)),
            expose_headers: Some(mask_all(rule.expose)),
            max_age_seconds: rule.max_age,
        }
    }
}

/// The owner can write the attribute directly. A document that is not valid has no rules.
fn decode(document: &str) -> Vec<Rule> {
    serde_json::from_str(document).unwrap_or_default()
}

pub(in crate::s3) async fn put_bucket_cors(
    call: &Call,
    input: PutBucketCorsInput,
) -> S3Result<S3Response<PutBucketCorsOutput>> {
    let rules = input.cors_configuration.cors_rules.into_iter();
    let rules = rules.map(Rule::try_from).collect::<S3Result<Vec<_>>>()?;
    let document = serde_json::to_string(&rules).map_err(S3Error::internal_error)?;
    if rules.len() > RULES_MAX || document.len() > DOCUMENT_BYTES_MAX {
        return Err(s3_error!(
            InvalidRequest,
            "a bucket has at most {RULES_MAX} CORS rules, of {DOCUMENT_BYTES_MAX} bytes in all"
        ));
    }
    Setting::Cors.put(call, &input.bucket, document).await?;
    Ok(S3Response::new(PutBucketCorsOutput::default()))
}

pub(in crate::s3) async fn get_bucket_cors(
    call: &Call,
    input: GetBucketCorsInput,
) -> S3Result<S3Response<GetBucketCorsOutput>> {
    let rules = decode(&Setting::Cors.get(call, &input.bucket).await?);
    Ok(S3Response::new(GetBucketCorsOutput {
        cors_rules: Some(rules.into_iter().map(CORSRule::from).collect()),
    }))
}

pub(in crate::s3) async fn delete_bucket_cors(
    call: &Call,
    input: DeleteBucketCorsInput,
) -> S3Result<S3Response<DeleteBucketCorsOutput>> {
    Setting::Cors.delete(call, &input.bucket).await?;
    Ok(S3Response::new(DeleteBucketCorsOutput::default()))
}

/// Answers an `OPTIONS` request.
pub(in crate::s3) async fn preflight(shared: &Shared, request: &Parts) -> S3Result<HttpResponse> {
    if CrossOrigin::of(request).is_none() {
        return Err(s3_error!(
            InvalidRequest,
            "a preflight has Origin and Access-Control-Request-Method"
        ));
    }
    let mut response = HttpResponse::default();
    *response.headers_mut() = permission(shared, request).await?.ok_or_else(|| {
        let message = "no CORS rule of the bucket allows this origin, method and headers";
        custom("AccessForbidden", StatusCode::FORBIDDEN, message.to_owned())
    })?;
    Ok(response)
}

/// The headers to add to any response, also to an error.
pub(in crate::s3) async fn response_headers(shared: &Shared, request: &Parts) -> HeaderMap {
    let (headers, vary) = match request.method {
        Method::OPTIONS => (
            None,
            "Origin, Access-Control-Request-Method, Access-Control-Request-Headers",
        ),
        _ => (permission(shared, request).await.ok().flatten(), "Origin"),
    };
    let mut headers = headers.unwrap_or_default();
    // Also without an origin, or a cache would give that response to a page.
    headers.insert(header::VARY, HeaderValue::from_static(vary));
    headers
}

/// The headers that let the page read the response, if a rule allows the request.
async fn permission(shared: &Shared, request: &Parts) -> S3Result<Option<HeaderMap>> {
    let Some(cross) = CrossOrigin::of(request) else {
        return Ok(None);
    };
    let Target { bucket, .. } = Target::of(request, &shared.settings().s3_domains)?;
    if bucket.is_empty() {
        return Ok(None);
    }
    Ok(cross.permission(&setting::fetch(shared, &bucket).await?.cors))
}

/// The request that a page makes, or announces in a preflight.
pub(in crate::s3) struct CrossOrigin<'a> {
    origin: &'a str,
    method: &'a str,
    /// In lower case.
    headers: Vec<String>,
}

impl<'a> CrossOrigin<'a> {
    pub(in crate::s3) fn of(request: &'a Parts) -> Option<Self> {
        let header = |name| text(&request.headers, name);
        let (method, names) = match request.method {
            Method::OPTIONS => (
                header("access-control-request-method"),
                header("access-control-request-headers"),
            ),
            _ => (request.method.as_str(), ""),
        };
        let names = names.split(',').map(str::trim).filter(|it| !it.is_empty());
        let origin = header("origin");
        (!origin.is_empty() && !method.is_empty()).then(|| Self {
            origin,
            method,
            // The response names only these, so a browser refuses to send more.
            headers: names
                .take(REQUESTED_HEADERS_MAX)
                .map(str::to_ascii_lowercase)
                .collect(),
        })
    }

    fn is_allowed_by(&self, rule: &Rule) -> bool {
        let patterns: Vec<_> = rule
            .headers
            .iter()
            .map(|it| it.to_ascii_lowercase())
            .collect();
        rule.methods.iter().any(|it| it == self.method)
            && rule.origins.iter().any(|it| matches(it, self.origin))
            && self
                .headers
                .iter()
                .all(|name| patterns.iter().any(|it| matches(it, name)))
    }

    /// The first rule that fits applies.
    pub(in crate::s3) fn permission(&self, document: &str) -> Option<HeaderMap> {
        let rule = decode(document)
            .into_iter()
            .find(|it| self.is_allowed_by(it))?;
        let (origin, credentials) = match rule.origins.iter().any(|it| it == "*") {
            true => ("*", ""),
            false => (self.origin, "true"),
        };
        let pairs = [
            ("allow-origin", origin.to_owned()),
            ("allow-credentials", credentials.to_owned()),
            ("allow-methods", rule.methods.join(", ")),
            ("allow-headers", self.headers.join(", ")),
            ("expose-headers", rule.expose.join(", ")),
            (
                "max-age",
                rule.max_age.map(|it| it.to_string()).unwrap_or_default(),
            ),
        ];
        let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        let pairs = pairs.map(|(name, value)| (format!("access-control-{name}"), value));
        Some(to_headers(pairs.collect()))
    }
}
