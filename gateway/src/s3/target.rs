//! The bucket and key of a request, and the reduced request that `s3s` routes.
//!
//! `s3s` refuses many header values that HTTP allows, so it gets only the few that it has to parse.
//! Operations read the others from their `Call`.

use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, Request};
use percent_encoding::{CONTROLS, percent_decode_str, percent_encode, utf8_percent_encode};
use s3s::path::check_bucket_name;
use s3s::{HttpRequest, S3Result, s3_error};

use super::guard::{Query, text};
use super::list::url_encode;
use super::signature::IN_QUERY;

const COPY_SOURCE: &str = "x-amz-copy-source";
const PASSED_HEADERS: [&str; 6] = [
    "x-amz-copy-source-range",
    "x-amz-max-parts",
    "x-amz-mp-object-size",
    "x-amz-object-attributes",
    "x-amz-part-number-marker",
    "x-amz-transition-default-minimum-object-size",
];

/// The parts of an object that a PUT sets with XML.
const SUBRESOURCES: [&str; 5] = ["acl", "encryption", "legal-hold", "retention", "tagging"];

/// Each is empty if the request names none.
#[derive(Clone, Default)]
pub(super) struct Target {
    pub(super) bucket: String,
    pub(super) key: String,
}

/// Any host outside the configured domains has the bucket in its path.
fn bucket_in_host(host: &str, domains: &[String]) -> Option<String> {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let name = name.to_ascii_lowercase();
    let labels = domains
        .iter()
        .filter_map(|domain| name.strip_suffix(&domain.to_ascii_lowercase()));
    let labels = labels.filter(|labels| labels.is_empty() || labels.ends_with('.'));
    let bucket = labels.min_by_key(|labels| labels.len())?;
    bucket.strip_suffix('.').map(str::to_owned)
}

impl Target {
    pub(super) fn of(request: &Parts, domains: &[String]) -> S3Result<Self> {
        let path = request
            .uri
            .path()
            .strip_prefix('/')
            .and_then(|path| percent_decode_str(path).decode_utf8().ok());
        let path =
            path.ok_or_else(|| s3_error!(InvalidURI, "the path must be absolute and in UTF-8"))?;
        let hosted = bucket_in_host(text(&request.headers, "host"), domains);
        let (bucket, key) = match &hosted {
            Some(bucket) => (bucket.as_str(), &*path),
            None if path.is_empty() => return Ok(Self::default()),
            None => path.split_once('/').unwrap_or((&path, "")),
        };
        if !check_bucket_name(bucket) {
            return Err(s3_error!(
                InvalidBucketName,
                "a bucket's name is a host name of 3 to 63 characters in lower case"
            ));
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        })
    }

    pub(super) fn takes_xml(&self, method: &Method, query: &Query) -> bool {
        let is_setting =
            self.key.is_empty() || SUBRESOURCES.iter().any(|it| query.get(it).is_some());
        method == Method::POST || (method == Method::PUT && is_setting)
    }

    /// In path style, without a signature and without a body.
    pub(super) fn request(
        &self,
        method: &Method,
        headers: &HeaderMap,
        query: &Query,
    ) -> S3Result<HttpRequest> {
        let encode = |text| utf8_percent_encode(text, IN_QUERY);
        let pairs = query
            .0
            .iter()
            .filter(|(name, _)| !name.starts_with("X-Amz-") && !name.starts_with("response-"));
        let pairs: Vec<_> = pairs
            .map(|(name, value)| format!("{}={}", encode(name), encode(value)))
            .collect();
        let slash = if self.key.is_empty() { "" } else { "/" };
        let uri = format!(
            "/{}{slash}{}?{}",
            self.bucket,
            url_encode(&self.key),
            pairs.join("&")
        );
        let mut request = Request::builder().method(method).uri(uri);
        for name in PASSED_HEADERS {
            if let Some(value) = headers.get(name) {
                request = request.header(name, value);
            }
        }
        if let Some(source) = headers.get(COPY_SOURCE) {
            // Amazon decodes the source like a form, and s5cmd relies on that.
            let source = percent_encode(source.as_bytes(), CONTROLS).to_string();
            request = request.header(COPY_SOURCE, source.replace('+', "%20"));
        }
        request
            .body(s3s::Body::empty())
            .map_err(|error| s3_error!(InvalidURI, "{error}"))
    }
}
