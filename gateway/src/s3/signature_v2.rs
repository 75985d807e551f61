//! Signature Version 2 in a presigned URL.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use s3s::{S3Result, s3_error};
use sha1::Sha1;

use super::guard::{self, Query};
use super::list::url_encode;
use super::signature::mismatch;
use super::target::Target;

const CREDENTIALS: [&str; 3] = ["AWSAccessKeyId", "Expires", "Signature"];
const CONTENT_HEADERS: [&str; 2] = ["content-md5", "content-type"];

/// The parameters that clients do not sign. Any other must be signed, so that the holder of a URL
/// cannot turn it into another operation.
const UNSIGNED: [&str; 18] = [
    "bucket-region",
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
    "x-id",
];

/// What a URL claims. It is well-formed and current, but not yet verified.
pub(super) struct SignatureV2<'a> {
    request: &'a Parts,
    pub(super) access_key: &'a str,
    expires: &'a str,
    value: &'a str,
    /// With those that the URL carries as parameters.
    headers: HeaderMap,
    /// The other parameters, without the credentials.
    query: Query,
}

impl<'a> SignatureV2<'a> {
    pub(super) fn of(request: &'a Parts, query: &'a Query, now_ms: u64) -> S3Result<Self> {
        let [Some(access_key), Some(expires), Some(value)] = CREDENTIALS.map(|it| query.get(it))
        else {
            return Err(s3_error!(
                AccessDenied,
                "the URL needs AWSAccessKeyId, Expires and Signature"
            ));
        };
        if !expires.parse().is_ok_and(|end: u64| now_ms / 1000 < end) {
            return Err(s3_error!(AccessDenied, "Request has expired"));
        }
        let (mut headers, mut rest) = (request.headers.clone(), Query(Vec::new()));
        for (name, value) in &query.0 {
            let lower = name.to_ascii_lowercase();
            if lower.starts_with("x-amz-") || CONTENT_HEADERS.contains(&lower.as_str()) {
                guard::add_header(&mut headers, &lower, value)?;
            } else if !CREDENTIALS.contains(&name.as_str()) {
                rest.0.push((name.clone(), value.clone()));
            }
        }
        Ok(Self {
            request,
            access_key,
            expires,
            value,
            headers,
            query: rest,
        })
    }

    /// Returns the headers and the query of the request that was signed.
    pub(super) fn verify(self, secret: &str, target: &Target) -> S3Result<(HeaderMap, Query)> {
        let (head, subresources) = (self.canonical_head(), self.subresources());
        let bucket = &target.bucket;
        let paths = match target.key.as_str() {
            _ if bucket.is_empty() => vec!["/".to_owned()],
            "" => vec![format!("/{bucket}/"), format!("/{bucket}")],
            key => vec![format!("/{bucket}/{}", url_encode(key))],
        };
        let is_signed = |path: &String| {
            let text = [head.as_slice(), path.as_bytes(), subresources.as_bytes()].concat();
            has_signed(secret, &text, self.value)
        };
        if !paths.iter().any(is_signed) {
            return Err(mismatch());
        }
        let is_listing = matches!(subresources.as_str(), "" | "?uploads" | "?versions");
        if self.request.method == "GET" && !bucket.is_empty() && target.key.is_empty() && is_listing
        {
            return Err(s3_error!(
                AccessDenied,
                "Signature Version 2 does not sign the prefix of a listing: sign this link with Version 4"
            ));
        }
        Ok((guard::headers(&self.headers, &self.query)?, self.query))
    }

    fn canonical_head(&self) -> Vec<u8> {
        let value = |name: &str| {
            let lines = self.headers.get_all(name).iter().map(HeaderValue::as_bytes);
            lines
                .map(<[u8]>::trim_ascii)
                .collect::<Vec<_>>()
                .join(&b',')
        };
        let names = self.headers.keys().map(HeaderName::as_str);
        let mut names: Vec<_> = names.filter(|it| it.starts_with("x-amz-")).collect();
        names.sort_unstable();
        let mut lines = vec![Vec::from(self.request.method.as_str())];
        lines.extend(CONTENT_HEADERS.map(value));
        lines.push(self.expires.into());
        lines.extend(
            names
                .iter()
                .map(|name| [name.as_bytes(), b":", &value(name)].concat()),
        );
        lines.push(Vec::new());
        lines.join(&b'\n')
    }

    fn subresources(&self) -> String {
        let pairs = self.query.0.iter();
        let mut pairs: Vec<_> = pairs
            .filter(|(name, _)| !UNSIGNED.contains(&name.as_str()))
            .collect();
        pairs.sort_by_key(|(name, _)| name);
        let mut text = String::new();
        for (name, value) in pairs {
            text.push(if text.is_empty() { '?' } else { '&' });
            text.push_str(&url_encode(name));
            if !value.is_empty() {
                text.extend(["=", value]);
            }
        }
        text
    }
}

/// Compares in constant time.
pub(super) fn has_signed(secret: &str, text: &[u8], claimed: &str) -> bool {
    let mac =
        Hmac::<Sha1>::new_from_slice(secret.as_bytes()).expect("HMAC takes a key of any length");
    let claimed = STANDARD.decode(claimed).unwrap_or_default();
    mac.chain_update(text).verify_slice(&claimed).is_ok()
}
