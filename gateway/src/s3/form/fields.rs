//! What the fields of a form mean.

use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::object::check_key;
use percent_encoding::utf8_percent_encode;
use s3s::dto::Tagging;
use s3s::xml::{Deserialize, Deserializer};
use s3s::{HttpResponse, S3Result, s3_error};

use crate::s3::guard::{self, Query, text};
use crate::s3::list::url_encode;
use crate::s3::metadata::{Pairs, STANDARD};
use crate::s3::response::{elements, set_xml};
use crate::s3::sharing::anonymous;
use crate::s3::signature::{self, IN_QUERY};
use crate::s3::{signature_v2, xml};

/// By name in lower case.
pub(in crate::s3) struct Fields(Pairs);

impl Fields {
    /// Adds the bucket and completes the key, so that the policy applies to what will be written.
    pub(in crate::s3) fn new(mut pairs: Pairs, bucket: &str, file_path: &str) -> S3Result<Self> {
        if pairs
            .insert("bucket".to_owned(), bucket.to_owned())
            .is_some_and(|named| named != bucket)
        {
            return Err(s3_error!(AccessDenied, "the form names another bucket"));
        }
        let file_name = file_path.rsplit(['/', '\\']).next().unwrap_or_default();
        let key = pairs.entry("key".to_owned()).or_default();
        if file_name.len() > NAME_BYTES_MAX && key.contains("${filename}") {
            return Err(s3_error!(
                KeyTooLongError,
                "a file's name has at most {NAME_BYTES_MAX} bytes"
            ));
        }
        *key = key.replace("${filename}", file_name);
        if key.is_empty() {
            return Err(s3_error!(
                InvalidArgument,
                "the form needs the field key before its file"
            ));
        }
        check_key(key).map_err(|it| s3_error!(InvalidArgument, "{}", it.message))?;
        Ok(Self(pairs))
    }

    /// Empty if it is absent.
    pub(in crate::s3) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The access key and the scope, with Signature Version 4.
    fn credential(&self) -> Option<(&str, &str)> {
        self.get("x-amz-credential").split_once('/')
    }

    pub(in crate::s3) fn access_key(&self) -> S3Result<&str> {
        match self
            .credential()
            .map_or(self.get("awsaccesskeyid"), |it| it.0)
        {
            "" => Err(anonymous::denied()),
            key => Ok(key),
        }
    }

    pub(in crate::s3) fn verify(&self, secret: &str) -> S3Result<()> {
        let policy = self.get("policy");
        let is_signed = match self.credential() {
            Some((_, scope)) => {
                signature::check_algorithm(self.get("x-amz-algorithm"))?;
                signature::check_scope(scope, self.get("x-amz-date"))?;
                signature::is_mac(
                    &signature::signing_key(secret, scope),
                    policy,
                    self.get("x-amz-signature"),
                )
            }
            None => signature_v2::has_signed(secret, policy.as_bytes(), self.get("signature")),
        };
        is_signed.then_some(()).ok_or_else(signature::mismatch)
    }

    /// The headers of the equivalent PutObject. Those of the POST are not signed, and do not count.
    pub(in crate::s3) fn headers(&self) -> S3Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.0 {
            match name.as_str() {
                "acl" => guard::add_header(&mut headers, "x-amz-acl", value)?,
                "tagging" => guard::add_header(&mut headers, "x-amz-tagging", &tags(value)?)?,
                "x-amz-copy-source" | "if-match" | "if-none-match" => {
                    return Err(s3_error!(
                        NotImplemented,
                        "a form cannot have the field {name}"
                    ));
                }
                name if name.starts_with("x-amz-")
                    || name == "content-md5"
                    || STANDARD.contains(&name) =>
                {
                    guard::add_header(&mut headers, name, value)?;
                }
                _ => {}
            }
        }
        guard::headers(&headers, &Query(Vec::new()))
    }

    /// Turns the response of a successful PutObject into the one that the form asks for.
    pub(in crate::s3) fn acknowledge(&self, response: &mut HttpResponse, bucket_url: &str) {
        let (bucket, key) = (self.get("bucket"), self.get("key"));
        let etag = text(response.headers(), "etag").to_owned();
        let url = format!("{}/{}", bucket_url.trim_end_matches('/'), url_encode(key));
        let (status, location) = match (self.redirect(&etag), self.get("success_action_status")) {
            (Some(page), _) => (StatusCode::SEE_OTHER, page),
            (None, "200") => (StatusCode::OK, url),
            (None, "201") => (StatusCode::CREATED, url),
            (None, _) => (StatusCode::NO_CONTENT, url),
        };
        *response.status_mut() = status;
        if status == StatusCode::CREATED {
            let elements = elements(&[
                ("Location", &location),
                ("Bucket", bucket),
                ("Key", key),
                ("ETag", &etag),
            ]);
            set_xml(
                response,
                &format!("<PostResponse>{elements}</PostResponse>"),
            );
        }
        if let Ok(location) = HeaderValue::from_bytes(location.as_bytes()) {
            response.headers_mut().insert(header::LOCATION, location);
        }
    }

    /// As on Amazon, an address that is not valid is ignored.
    fn redirect(&self, etag: &str) -> Option<String> {
        let url = self
            .0
            .get("success_action_redirect")
            .or(self.0.get("redirect"))?;
        let (page, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
        let is_web = matches!(
            page.parse::<Uri>().ok()?.scheme_str(),
            Some("http" | "https")
        );
        let separator = if page.contains('?') { '&' } else { '?' };
        let [bucket, key, etag] = [self.get("bucket"), self.get("key"), etag].map(encode);
        is_web.then(|| format!("{page}{separator}bucket={bucket}&key={key}&etag={etag}{fragment}"))
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, IN_QUERY).to_string()
}

/// The value of `x-amz-tagging` for tags in XML.
fn tags(document: &str) -> S3Result<String> {
    let document = xml::simplify(document)?;
    let tagging = Tagging::deserialize(&mut Deserializer::new(document.as_bytes()));
    let tags = tagging
        .map_err(|_| s3_error!(MalformedXML))?
        .tag_set
        .into_iter();
    let pairs = tags.map(|tag| {
        [tag.key, tag.value]
            .map(|it| encode(&it.unwrap_or_default()))
            .join("=")
    });
    Ok(pairs.collect::<Vec<_>>().join("&"))
}
