//! Signature Version 4, in a header or a presigned URL, for any region.
//!
//! The signature covers the request as it was sent, so it is verified before anything is normalized.

use std::time::UNIX_EPOCH;

use axum::http::request::Parts;
use hmac::{Hmac, KeyInit, Mac};
use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode,
};
use s3s::{S3Error, S3Result, s3_error};
use sha2::{Digest, Sha256};

use super::checksum::hex;
use super::date;
use super::guard::{Query, text};
use super::sharing::anonymous;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const PRESIGNED_SECONDS_MAX: u64 = 7 * 24 * 3600;
const SKEW_SECONDS_MAX: u64 = 15 * 60;

pub(super) const PAYLOAD_HEADER: &str = "x-amz-content-sha256";
pub(super) const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// The bytes that are percent-encoded in a query, and in a path.
pub(super) const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
pub(super) const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// What a request claims. It is well-formed and current, but not yet verified.
pub(super) struct Signature<'a> {
    request: &'a Parts,
    query: &'a Query,
    pub(super) access_key: &'a str,
    /// `DAY/REGION/s3/aws4_request`.
    scope: &'a str,
    time: String,
    /// Of the signed headers, sorted.
    names: Vec<&'a str>,
    payload: &'a str,
    value: &'a str,
}

/// The fields that a header and a URL have in common.
struct Fields<'a> {
    credential: &'a str,
    names: &'a str,
    value: &'a str,
    time: &'a str,
    payload: &'a str,
    /// Of a presigned URL, in seconds.
    lifetime: Option<u64>,
}

impl<'a> Fields<'a> {
    fn in_url(query: &'a Query) -> S3Result<Self> {
        let field = |name: &str| {
            query
                .get(name)
                .ok_or_else(|| s3_error!(AuthorizationQueryParametersError, "the URL lacks {name}"))
        };
        check_algorithm(field("X-Amz-Algorithm")?)?;
        let lifetime = field("X-Amz-Expires")?.parse().ok();
        if lifetime.is_none_or(|seconds: u64| seconds > PRESIGNED_SECONDS_MAX) {
            return Err(s3_error!(
                AuthorizationQueryParametersError,
                "X-Amz-Expires must be at most {PRESIGNED_SECONDS_MAX} seconds"
            ));
        }
        Ok(Self {
            credential: field("X-Amz-Credential")?,
            names: field("X-Amz-SignedHeaders")?,
            value: field("X-Amz-Signature")?,
            time: field("X-Amz-Date")?,
            payload: UNSIGNED_PAYLOAD,
            lifetime,
        })
    }

    fn in_header(request: &'a Parts) -> S3Result<Self> {
        let header = request
            .headers
            .get("authorization")
            .ok_or_else(anonymous::denied)?;
        let header = str::from_utf8(header.as_bytes()).unwrap_or_default();
        let (algorithm, list) = header.split_once(' ').unwrap_or_default();
        check_algorithm(algorithm)?;
        let field = |name: &str| {
            let found = list
                .split(',')
                .find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('='));
            found.ok_or_else(|| {
                s3_error!(AuthorizationHeaderMalformed, "Authorization lacks {name}")
            })
        };
        Ok(Self {
            credential: field("Credential")?,
            names: field("SignedHeaders")?,
            value: field("Signature")?,
            time: match text(&request.headers, "x-amz-date") {
                "" => text(&request.headers, "date"),
                time => time,
            },
            payload: match text(&request.headers, PAYLOAD_HEADER) {
                "" => {
                    return Err(s3_error!(
                        InvalidRequest,
                        "the header {PAYLOAD_HEADER} is required"
                    ));
                }
                payload => payload,
            },
            lifetime: None,
        })
    }

    /// The time of signing in [`TIME_FORMAT`]. Fails unless the signature is valid now.
    fn current_time(&self, now_ms: u64) -> S3Result<String> {
        let malformed = || s3_error!(AccessDenied, "the request needs a valid x-amz-date or Date");
        let time = date::parse(self.time).ok_or_else(malformed)?;
        let signed = time.duration_since(UNIX_EPOCH).map_err(|_| malformed())?;
        let (signed, now) = (signed.as_secs(), now_ms / 1000);
        let skew = match self.lifetime {
            Some(lifetime) if now >= signed + lifetime => {
                return Err(s3_error!(AccessDenied, "Request has expired"));
            }
            Some(_) => signed.saturating_sub(now),
            None => signed.abs_diff(now),
        };
        if skew > SKEW_SECONDS_MAX {
            return Err(s3_error!(
                RequestTimeTooSkewed,
                "the client's clock is {skew} seconds from the server's"
            ));
        }
        let time = jiff::Timestamp::try_from(time).map_err(|_| malformed())?;
        Ok(time.strftime(TIME_FORMAT).to_string())
    }
}

pub(super) fn check_algorithm(name: &str) -> S3Result<()> {
    match name {
        ALGORITHM => Ok(()),
        _ => Err(s3_error!(
            InvalidRequest,
            "this request needs Signature Version 4: use {ALGORITHM} (boto3: signature_version=\"s3v4\")"
        )),
    }
}

impl<'a> Signature<'a> {
    pub(super) fn of(request: &'a Parts, query: &'a Query, now_ms: u64) -> S3Result<Self> {
        let fields = match query.get("X-Amz-Signature") {
            Some(_) => Fields::in_url(query)?,
            None => Fields::in_header(request)?,
        };
        let time = fields.current_time(now_ms)?;
        let (access_key, scope) = fields.credential.split_once('/').unwrap_or_default();
        check_scope(scope, &time)?;
        let mut names: Vec<_> = fields.names.split(';').collect();
        names.sort_unstable();
        names.dedup();
        if fields.names.contains(char::is_uppercase) {
            return Err(s3_error!(
                AuthorizationHeaderMalformed,
                "SignedHeaders must be in lower case"
            ));
        }
        // Otherwise the holder of a presigned PUT could add a copy source.
        for name in request.headers.keys().map(|name| name.as_str()) {
            let matters = name == "host" || name.starts_with("x-amz-");
            if matters && name != PAYLOAD_HEADER && names.binary_search(&name).is_err() {
                return Err(s3_error!(AccessDenied, "the header {name} is not signed"));
            }
        }
        Ok(Self {
            request,
            query,
            access_key,
            scope,
            time,
            names,
            payload: fields.payload,
            value: fields.value,
        })
    }

    /// Returns what verifies the chunks of the body.
    pub(super) fn verify(&self, secret: &str) -> S3Result<Signer> {
        let signer = Signer {
            key: signing_key(secret, self.scope),
            context: format!("{}\n{}", self.time, self.scope),
            previous: self.value.to_owned(),
        };
        let sent = self.request.uri.path();
        let decoded: Vec<u8> = percent_decode_str(sent).collect();
        let normal = percent_encode(&decoded, IN_PATH).to_string();
        // Some clients sign the path as they send it. They also differ on what a space is.
        let spaces: [fn(char) -> bool; 3] = [
            char::is_whitespace,
            |it| it.is_ascii_whitespace(),
            |it| it == ' ',
        ];
        for path in [normal.as_str(), sent] {
            for is_space in spaces {
                let digest = Sha256::digest(self.canonical_request(path, is_space)?);
                if signer.has_signed("", &hex(&digest), self.value) {
                    return Ok(signer);
                }
            }
        }
        Err(mismatch())
    }

    fn canonical_request(&self, path: &str, is_space: fn(char) -> bool) -> S3Result<String> {
        let encode = |text: &str| utf8_percent_encode(text, IN_QUERY).to_string();
        let pairs = self
            .query
            .0
            .iter()
            .filter(|(name, _)| name != "X-Amz-Signature");
        let mut pairs: Vec<_> = pairs
            .map(|(name, value)| [encode(name), encode(value)])
            .collect();
        // The first of two values counts, so their order is part of what is signed.
        pairs.sort_by(|a, b| a[0].cmp(&b[0]));
        let pairs: Vec<_> = pairs.iter().map(|pair| pair.join("=")).collect();
        let mut canonical = format!("{}\n{path}\n{}\n", self.request.method, pairs.join("&"));
        for &name in &self.names {
            let mut values = Vec::new();
            for value in self.request.headers.get_all(name) {
                let value = str::from_utf8(value.as_bytes())
                    .map_err(|_| s3_error!(InvalidArgument, "the header {name} is not UTF-8"))?;
                let words: Vec<_> = value.split(is_space).filter(|it| !it.is_empty()).collect();
                values.push(words.join(" "));
            }
            canonical.extend([name, ":", &values.join(","), "\n"]);
        }
        canonical.extend(["\n", &self.names.join(";"), "\n", self.payload]);
        Ok(canonical)
    }
}

pub(super) fn mismatch() -> S3Error {
    s3_error!(
        SignatureDoesNotMatch,
        "the signature is wrong: check the secret key, and that no proxy changes the request"
    )
}

pub(super) fn check_scope(scope: &str, time: &str) -> S3Result<()> {
    let scoped: Vec<_> = scope.split('/').collect();
    if !matches!(scoped[..], [day, _, "s3", "aws4_request"] if time.get(..8) == Some(day)) {
        return Err(s3_error!(
            AuthorizationHeaderMalformed,
            "the credential must be KEY/DAY/REGION/s3/aws4_request, with the day of the request"
        ));
    }
    Ok(())
}

pub(super) fn signing_key(secret: &str, scope: &str) -> Vec<u8> {
    let mut key = format!("AWS4{secret}").into_bytes();
    for part in scope.split('/') {
        key = mac(&key, part).finalize().into_bytes().to_vec();
    }
    key
}

/// Compares in constant time.
pub(super) fn is_mac(key: &[u8], text: &str, claimed: &str) -> bool {
    let byte = |at| u8::from_str_radix(claimed.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..claimed.len()).step_by(2).map(byte).collect();
    bytes.is_some_and(|bytes| mac(key, text).verify_slice(&bytes).is_ok())
}

fn mac(key: &[u8], text: &str) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(text)
}

/// The chain of signatures from a request through its chunks to its trailers.
pub(super) struct Signer {
    key: Vec<u8>,
    /// The lines with the time and the scope.
    context: String,
    previous: String,
}

impl Signer {
    pub(super) fn check_chunk(&mut self, sha256: &[u8], claimed: &str) -> S3Result<()> {
        let digests = format!("{}\n{}", hex(&Sha256::digest([])), hex(sha256));
        self.advance("-PAYLOAD", &digests, claimed)
    }

    pub(super) fn check_trailers(&mut self, canonical: &str, claimed: &str) -> S3Result<()> {
        self.advance("-TRAILER", &hex(&Sha256::digest(canonical)), claimed)
    }

    fn advance(&mut self, kind: &str, digests: &str, claimed: &str) -> S3Result<()> {
        if !self.has_signed(kind, &format!("{}\n{digests}", self.previous), claimed) {
            return Err(s3_error!(
                SignatureDoesNotMatch,
                "a chunk or trailer has a wrong signature"
            ));
        }
        claimed.clone_into(&mut self.previous);
        Ok(())
    }

    fn has_signed(&self, kind: &str, subject: &str, claimed: &str) -> bool {
        let text = format!("{ALGORITHM}{kind}\n{}\n{subject}", self.context);
        is_mac(&self.key, &text, claimed)
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use proptest::prelude::proptest;

    use super::{Query, Signature};

    /// The GET example of Amazon's reference: the target, then the headers.
    const EXAMPLE: &str = "/test.txt
host:examplebucket.s3.amazonaws.com
range:bytes=0-9
x-amz-content-sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
x-amz-date:20130524T000000Z
authorization:AWS4-HMAC-SHA256 Credential=K/20130524/us-east-1/s3/aws4_request,\
SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,\
Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41";
    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
    const SIGNED_MS: u64 = 1_369_353_600_000;

    /// The access key, or the error code.
    fn outcome(text: &str, now_ms: u64) -> String {
        let mut lines = text.lines();
        let mut request = Request::get(lines.next().unwrap());
        for (name, value) in lines.filter_map(|line| line.split_once(':')) {
            request = request.header(name, value);
        }
        let Ok((parts, ())) = request.body(()).map(Request::into_parts) else {
            return "not HTTP".to_owned();
        };
        let query = Query::parse(parts.uri.query().unwrap_or_default());
        let key = Signature::of(&parts, &query, now_ms)
            .and_then(|it| it.verify(SECRET).map(|_| it.access_key.to_owned()));
        key.unwrap_or_else(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn a_signature_holds_for_its_request_and_its_time() {
        assert_eq!(outcome(EXAMPLE, SIGNED_MS), "K");
        for now_ms in [SIGNED_MS - 901_000, SIGNED_MS + 901_000] {
            assert_eq!(outcome(EXAMPLE, now_ms), "RequestTimeTooSkewed");
        }
        for (old, new, code) in [
            (".txt", ".txt?acl", "SignatureDoesNotMatch"),
            ("range:", "range:a\nrange:", "SignatureDoesNotMatch"),
            ("range:", "x-amz-copy-source:b/k\nrange:", "AccessDenied"),
            ("authorization", "other", "AccessDenied"),
            ("AWS4-HMAC-SHA256", "AWS", "InvalidRequest"),
        ] {
            assert_eq!(outcome(&EXAMPLE.replace(old, new), SIGNED_MS), code);
        }
    }

    proptest! {
        #[test]
        fn a_changed_or_shortened_request_is_refused(at in 1..EXAMPLE.len(), new in "[jJ~é%]") {
            let mut changed = EXAMPLE.to_owned();
            changed.replace_range(at..=at, &new);
            assert_ne!(outcome(&changed, SIGNED_MS), "K");
            assert_ne!(outcome(&EXAMPLE[..at], SIGNED_MS), "K");
        }
    }
}
