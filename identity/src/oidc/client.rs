//! The HTTP requests to an issuer, as a public client. Replies are bounded in time and size, and
//! redirects are not followed.

use std::error::Error;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

use reqwest::{Certificate, Client, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::error::{IdentityError, Result};

const TIMEOUT: Duration = Duration::from_secs(4);
const REPLY_BYTES_MAX: usize = 1 << 20;
/// The default pause between two polls of the device flow, and its increment (RFC 8628).
const POLL_SECONDS: u64 = 5;

/// The part of an issuer's discovery document that Cairn uses.
#[derive(Clone, Debug, Deserialize)]
pub struct Endpoints {
    issuer: String,
    pub(super) jwks_uri: String,
    /// Where browsers sign in. An issuer for machines has none.
    pub authorization_endpoint: Option<String>,
    /// Where the device flow starts.
    pub device_authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
}

/// A device flow that waits for the user.
#[derive(Deserialize)]
pub struct DeviceCode {
    device_code: String,
    /// What the user enters.
    pub user_code: String,
    /// Where the user enters it.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    expires_in: u32,
    interval: Option<u32>,
}

/// The result of a sign-in. The access token is ignored, because it may be opaque.
#[derive(Deserialize)]
pub struct Tokens {
    /// The JWT for Cairn's login.
    pub id_token: String,
    /// Obtains further ID tokens.
    pub refresh_token: Option<String>,
}

/// A client of one issuer.
#[derive(Debug)]
pub struct IssuerClient {
    issuer: String,
    client_id: String,
    http: Client,
}

fn failed(url: &str, cause: impl Display) -> IdentityError {
    IdentityError::Issuer {
        url: url.to_owned(),
        cause: cause.to_string(),
    }
}

fn root_cause(url: &str, mut error: &dyn Error) -> IdentityError {
    while let Some(source) = error.source() {
        error = source;
    }
    failed(url, error)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

fn secure_url(text: &str) -> Result<Url> {
    let is_secure =
        |url: &Url| url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url));
    let url = Url::parse(text)
        .ok()
        .filter(|url| is_secure(url) && text.trim() == text);
    url.ok_or_else(|| {
        failed(
            text,
            "expected an https:// URL (http:// is allowed on loopback only)",
        )
    })
}

fn decode<T: DeserializeOwned>(url: &str, reply: Value) -> Result<T> {
    if let Some(code) = reply.get("error") {
        let description = reply["error_description"].as_str().unwrap_or_default();
        return Err(failed(
            url,
            format_args!("{code} {}", description.escape_debug()),
        ));
    }
    serde_json::from_value(reply).map_err(|error| failed(url, error))
}

impl IssuerClient {
    /// `ca` holds the PEM certificates to trust; if it is empty, the system's are. Blocks.
    pub fn new(issuer: &str, client_id: &str, ca: &[u8]) -> Result<Self> {
        let url = secure_url(issuer)?;
        // This fails only if a provider is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = Client::builder()
            .timeout(TIMEOUT)
            .redirect(redirect::Policy::none());
        if is_loopback(&url) {
            builder = builder.no_proxy();
        }
        if !ca.is_empty() {
            let certificates = Certificate::from_pem_bundle(ca)
                .ok()
                .filter(|it| !it.is_empty());
            builder = builder.tls_certs_only(
                certificates.ok_or_else(|| failed(issuer, "its `ca` holds no PEM certificate"))?,
            );
        }
        Ok(Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            http: builder
                .build()
                .map_err(|error| root_cause(issuer, &error))?,
        })
    }

    /// Sends a GET, or a POST if there is a form. An OAuth error is returned as its JSON.
    pub(super) async fn request(&self, url: &str, form: &[(&str, &str)]) -> Result<Value> {
        let request = match form {
            [] => self.http.get(secure_url(url)?),
            _ => self
                .http
                .post(secure_url(url)?)
                .form(&[form, &[("client_id", &self.client_id)]].concat()),
        };
        let lost = |error: reqwest::Error| root_cause(url, &error);
        let (mut response, mut body) = (request.send().await.map_err(lost)?, Vec::new());
        while let Some(bytes) = response.chunk().await.map_err(lost)? {
            body.extend_from_slice(&bytes);
            if body.len() > REPLY_BYTES_MAX {
                return Err(failed(url, "the reply is larger than 1 MiB"));
            }
        }
        let status = response.status();
        let reply = serde_json::from_slice::<Value>(&body).ok();
        reply
            .filter(|it| status.is_success() || it["error"].is_string())
            .ok_or_else(|| failed(url, format_args!("unexpected reply with status {status}")))
    }

    /// Fetches the discovery document.
    pub async fn discover(&self) -> Result<Endpoints> {
        let url = format!(
            "{}/.well-known/openid-configuration",
            self.issuer.trim_end_matches('/')
        );
        let endpoints: Endpoints = decode(&url, self.request(&url, &[]).await?)?;
        if endpoints.issuer != self.issuer {
            return Err(failed(
                &url,
                format_args!("the issuer calls itself {:?}", endpoints.issuer),
            ));
        }
        endpoints
            .authorization_endpoint
            .as_deref()
            .map(secure_url)
            .transpose()?;
        Ok(endpoints)
    }

    async fn token_request(&self, endpoints: &Endpoints, form: &[(&str, &str)]) -> Result<Value> {
        let url = endpoints.token_endpoint.as_deref();
        self.request(
            url.ok_or_else(|| failed(&self.issuer, "it has no token endpoint"))?,
            form,
        )
        .await
    }

    /// Completes a browser's code flow with PKCE.
    pub async fn redeem_code(
        &self,
        endpoints: &Endpoints,
        code: &str,
        verifier: &str,
        redirect_uri: &str,
    ) -> Result<Tokens> {
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", redirect_uri),
        ];
        decode(&self.issuer, self.token_request(endpoints, &form).await?)
    }

    /// Obtains a new ID token.
    pub async fn refresh(&self, endpoints: &Endpoints, refresh_token: &str) -> Result<Tokens> {
        let form = [
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh_token),
        ];
        decode(&self.issuer, self.token_request(endpoints, &form).await?)
    }

    /// Runs the device flow. `prompt` shows the code to the user.
    pub async fn device_flow(
        &self,
        endpoints: &Endpoints,
        scope: &str,
        prompt: impl FnOnce(&DeviceCode),
    ) -> Result<Tokens> {
        let url = endpoints.device_authorization_endpoint.as_deref();
        let url = url.ok_or_else(|| failed(&self.issuer, "it does not offer the device flow"))?;
        let mut scope = scope.to_owned();
        if endpoints
            .scopes_supported
            .iter()
            .any(|it| it == "offline_access")
        {
            scope += " offline_access";
        }
        let device: DeviceCode = decode(url, self.request(url, &[("scope", &scope)]).await?)?;
        prompt(&device);
        let deadline = Instant::now() + Duration::from_secs(device.expires_in.into());
        let mut seconds = device.interval.map_or(POLL_SECONDS, u64::from).max(1);
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &device.device_code),
        ];
        while Instant::now() < deadline {
            sleep(Duration::from_secs(seconds)).await;
            let reply = self.token_request(endpoints, &form).await?;
            match reply["error"].as_str() {
                Some("authorization_pending") => {}
                Some("slow_down") => seconds += POLL_SECONDS,
                _ => return decode(&self.issuer, reply),
            }
        }
        Err(failed(
            &self.issuer,
            "the code expired before it was entered",
        ))
    }
}
