//! One entry to all that the S3 port parses before it knows the user.

use axum::http::Request;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use s3s::S3Result;

use super::form::fields::Fields;
use super::form::multipart;
use super::form::policy::FormPolicy;
use super::guard::{self, Query};
use super::sharing::cors::CrossOrigin;
use super::sharing::policy::Policy;
use super::signature::Signature;
use super::signature_v2::SignatureV2;
use super::sts;
use super::target::Target;

const RULES: &str = r#"[{"origins":["h*"],"methods":["PUT"],"headers":["x-*"],"expose":[]}]"#;

/// Reads the bytes as each kind of input. None may cause a panic.
pub(crate) fn parse_untrusted(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = sts::login_request(&Query::parse(&text));
    let _ = Policy::parse(&text, "box");
    let _ = FormPolicy::parse(&STANDARD.encode(bytes));
    let _ = form(bytes).now_or_never();
    head(&text);
}

/// The target on one line, then the headers.
fn head(text: &str) -> Option<()> {
    let mut lines = text.lines();
    let mut request = Request::options(lines.next()?);
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        request = request.header(name, value);
    }
    let (parts, ()) = request.body(()).ok()?.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let target = Target::of(&parts, &["localhost".to_owned()]).ok()?;
    let _ =
        guard::headers(&parts.headers, &query).map(|it| target.request(&parts.method, &it, &query));
    let _ = Signature::of(&parts, &query, 0).map(|it| it.verify("secret"));
    let _ = SignatureV2::of(&parts, &query, 0).map(|it| it.verify("secret", &target));
    CrossOrigin::of(&parts)?.permission(RULES).map(drop)
}

async fn form(bytes: &[u8]) -> S3Result<()> {
    let pieces: Vec<_> = bytes.chunks(61).map(Bytes::copy_from_slice).collect();
    let body = stream::iter(pieces).map(Ok).boxed();
    let (pairs, mut file) = multipart::open("multipart/form-data; boundary=b", body).await?;
    while file.next().await?.is_some() {}
    let fields = Fields::new(pairs, "box", &file.name)?;
    let _ = (fields.verify("secret"), fields.headers());
    FormPolicy::parse(fields.get("policy"))?
        .check(&fields, 0)
        .map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;
    use proptest::sample::Index;

    use crate::s3::parse_untrusted;

    const SAMPLES: [&str; 6] = [
        "Action=AssumeRoleWithWebIdentity&DurationSeconds=900&WebIdentityToken=a.b.c",
        "/box/k?AWSAccessKeyId=1&Expires=9&Signature=AAAA&acl&x-amz-meta-a=b\ncontent-type:a",
        "/box\norigin:http://a\naccess-control-request-method:PUT\naccess-control-request-headers:x-a",
        r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}}"#,
        r#"{"expiration":"2030-01-01T00:00:00Z","conditions":[{"a":"b"},["eq","$a","b"],["content-length-range",1,2]]}"#,
        "--b\r\nContent-Disposition: form-data; name=key\r\n\r\n${filename}\r\n\
         --b\r\nContent-Disposition: form-data; name=file; filename=\"a\"\r\n\r\nx\r\n--b--",
    ];

    proptest! {
        #[test]
        fn damaged_input_causes_no_panic(at: Index, byte: u8) {
            for sample in SAMPLES {
                let (mut bytes, at) = (sample.as_bytes().to_vec(), at.index(sample.len()));
                bytes[at] = byte;
                parse_untrusted(&bytes);
                parse_untrusted(&bytes[..at]);
            }
        }
    }
}
