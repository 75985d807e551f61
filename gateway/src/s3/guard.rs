//! Refuses, before `s3s` sees them, requests that it would accept unsafely or serve in part.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use percent_encoding::percent_decode_str;
use s3s::{S3Result, s3_error};

use super::checksum::Algorithm;

const PRESIGNED_SECONDS_MAX: u64 = 7 * 24 * 3600;

/// Headers, by the start of their names, that ask for what is not served; and the values that ask
/// for nothing.
const UNSUPPORTED: [(&str, &[&str]); 15] = [
    ("x-amz-acl", &["private", "bucket-owner-full-control"]),
    ("x-amz-bucket-object-lock-enabled", &["false"]),
    ("x-amz-bypass-governance-retention", &["false"]),
    ("x-amz-copy-source-server-side-encryption", &[]),
    ("x-amz-expected-bucket-owner", &[]),
    ("x-amz-grant-", &[]),
    ("x-amz-if-match-", &[]),
    ("x-amz-mfa", &[]),
    ("x-amz-object-lock-", &[]),
    ("x-amz-object-ownership", &["BucketOwnerEnforced"]),
    ("x-amz-server-side-encryption", &[]),
    ("x-amz-source-expected-bucket-owner", &[]),
    ("x-amz-storage-class", &["STANDARD"]),
    ("x-amz-website-redirect-location", &[]),
    ("x-amz-write-offset-bytes", &[]),
];

/// Parameters of a presigned URL that belong to its signature.
const SIGNATURE_PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// Decoded parameters of a query string, or of a header in that form.
pub(super) struct Query(pub(super) Vec<(String, String)>);

impl Query {
    pub(super) fn parse(text: &str) -> Self {
        let decode = |text: &str| {
            let text = text.replace('+', " ");
            percent_decode_str(&text).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self(
            pairs
                .map(|(name, value)| (decode(name), decode(value)))
                .collect(),
        )
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// The value of a header; empty if it is absent or not ASCII.
pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// Also turns the `x-amz-*` parameters of a presigned URL into the headers that they stand for.
pub(super) fn check(request: &mut Parts, query: &Query) -> S3Result<()> {
    let content_type = text(&request.headers, "content-type").to_ascii_lowercase();
    if request.method == Method::POST && content_type.contains("multipart/form-data") {
        return Err(s3_error!(
            NotImplemented,
            "uploads from HTML forms are not supported"
        ));
    }
    let signed = signed_headers(&request.headers, query)?;
    let is_signed = |name: &str| signed.split(';').any(|signed| signed == name);
    // Otherwise the holder of a presigned PUT could add a copy source.
    for name in request.headers.keys().map(HeaderName::as_str) {
        let matters = name == "host" || name.starts_with("x-amz-");
        if matters && name != "x-amz-content-sha256" && !is_signed(name) {
            return Err(s3_error!(AccessDenied, "the header {name} is not signed"));
        }
    }
    if query.get("X-Amz-Signature").is_some() {
        add_presigned_headers(&mut request.headers, query)?;
    }
    for (name, value) in &request.headers {
        if !is_supported(name.as_str(), value.as_bytes()) {
            return Err(s3_error!(
                NotImplemented,
                "the header {name} asks for a feature that is not supported"
            ));
        }
    }
    Ok(())
}

/// `s3s` takes a request with an unknown subresource for one without, so `PUT ?annotation` would
/// replace the object. Names that start with `x-` belong to signatures, or are the client's own.
pub(super) fn check_parameters(query: &Query, known: &str) -> S3Result<()> {
    for (name, _) in &query.0 {
        let is_free = name.to_ascii_lowercase().starts_with("x-") || name.starts_with("response-");
        if !is_free && !known.split(' ').any(|known| known == name) {
            return Err(s3_error!(
                NotImplemented,
                "the parameter {name:?} is not supported in this request"
            ));
        }
    }
    Ok(())
}

/// The names that the signature covers, from the same place as `s3s` takes them.
fn signed_headers(headers: &HeaderMap, query: &Query) -> S3Result<String> {
    let authorization = text(headers, "authorization");
    if query.get("Signature").is_some() || authorization.starts_with("AWS ") {
        return Err(s3_error!(
            InvalidRequest,
            "Signature Version 2 is not supported: use AWS4-HMAC-SHA256 (boto3: signature_version=\"s3v4\")"
        ));
    }
    if query.get("X-Amz-Signature").is_some() {
        let seconds = query.get("X-Amz-Expires").and_then(|it| it.parse().ok());
        if seconds.is_none_or(|seconds: u64| seconds > PRESIGNED_SECONDS_MAX) {
            return Err(s3_error!(
                AuthorizationQueryParametersError,
                "X-Amz-Expires must be at most {PRESIGNED_SECONDS_MAX} seconds"
            ));
        }
        // `s3s` refuses a URL that has this parameter twice.
        return Ok(query
            .get("X-Amz-SignedHeaders")
            .unwrap_or_default()
            .to_owned());
    }
    if !headers.contains_key(header::AUTHORIZATION) {
        return Err(s3_error!(
            AccessDenied,
            "anonymous requests are refused: sign with an access key"
        ));
    }
    match authorization.split("SignedHeaders=").collect::<Vec<_>>()[..] {
        [_, rest] => Ok(rest.split(',').next().unwrap_or_default().to_owned()),
        _ => Err(s3_error!(
            AuthorizationHeaderMalformed,
            "Authorization needs one SignedHeaders"
        )),
    }
}

fn add_presigned_headers(headers: &mut HeaderMap, query: &Query) -> S3Result<()> {
    for (name, value) in &query.0 {
        let name = name.to_ascii_lowercase();
        if !name.starts_with("x-amz-") || SIGNATURE_PARAMETERS.contains(&name.as_str()) {
            continue;
        }
        let invalid = || {
            s3_error!(
                InvalidArgument,
                "the parameter {name:?} is not a valid header"
            )
        };
        let header = HeaderName::try_from(&name).map_err(|_| invalid())?;
        let value = HeaderValue::try_from(value).map_err(|_| invalid())?;
        let entry = headers.try_entry(header).map_err(|_| invalid())?;
        entry.or_try_insert(value).map_err(|_| invalid())?;
    }
    Ok(())
}

fn is_supported(name: &str, value: &[u8]) -> bool {
    if let Some(rest) = name.strip_prefix("x-amz-checksum-") {
        return matches!(rest, "algorithm" | "mode" | "type") || Algorithm::named(rest).is_ok();
    }
    let rule = UNSUPPORTED
        .iter()
        .find(|(start, _)| name.starts_with(start));
    rule.is_none_or(|(_, harmless)| {
        value.is_empty()
            || harmless
                .iter()
                .any(|it| it.as_bytes().eq_ignore_ascii_case(value))
    })
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::proptest;
    use proptest::test_runner::{Config, RngSeed};

    use super::{Query, check};

    const PRESIGNED: &str = "X-Amz-Signature=0&X-Amz-Expires=60&X-Amz-SignedHeaders=host";

    fn outcome(query: &str, headers: &[(&str, &str)]) -> String {
        let mut request = Request::put("/b/k").header("host", "h");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let checked = check(&mut parts, &Query::parse(query));
        checked.map_or_else(
            |error| error.code().as_str().to_owned(),
            |()| "ok".to_owned(),
        )
    }

    #[test]
    fn only_signed_headers_of_supported_features_pass() {
        let signed = (
            "authorization",
            "AWS4-HMAC-SHA256 Credential=a, SignedHeaders=host;x-amz-acl, Signature=0",
        );
        let copy = ("x-amz-copy-source", "b/secret");
        assert_eq!(outcome("", &[]), "AccessDenied");
        assert_eq!(outcome("", &[signed, ("x-amz-acl", "private")]), "ok");
        assert_eq!(
            outcome("", &[signed, ("x-amz-acl", "public-read")]),
            "NotImplemented"
        );
        assert_eq!(outcome("", &[signed, copy]), "AccessDenied");
        assert_eq!(
            outcome("", &[("authorization", "AWS a:b")]),
            "InvalidRequest"
        );
        assert_eq!(outcome(PRESIGNED, &[]), "ok");
        assert_eq!(outcome(PRESIGNED, &[copy]), "AccessDenied");
        assert_eq!(
            outcome(PRESIGNED, &[signed, ("x-amz-acl", "private")]),
            "AccessDenied"
        );
        let encrypted = format!("{PRESIGNED}&x-amz-server-side-encryption=AES256");
        assert_eq!(outcome(&encrypted, &[]), "NotImplemented");
        let long = PRESIGNED.replace("=60", "=604801");
        assert_eq!(outcome(&long, &[]), "AuthorizationQueryParametersError");
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(35), ..Config::default() })]

        #[test]
        fn any_encoded_parameter_comes_back(name: String, value: String) {
            let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
            let query = Query::parse(&format!("&{}={}", encode(&name), encode(&value)));
            assert_eq!(query.0, [(name, value)]);
        }
    }
}
