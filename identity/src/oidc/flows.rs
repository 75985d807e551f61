//! Obtains, refreshes and revokes an issuer's tokens. Only `issuer` verifies them.

use std::pin::Pin;
use std::time::Duration;

use oauth2::basic::{
    BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AsyncHttpClient, AuthorizationCode, ClientId, DeviceAuthorizationUrl, DeviceCodeErrorResponse,
    EndpointNotSet, EndpointSet, ExtraTokenFields, HttpRequest, HttpResponse, PkceCodeChallenge,
    PkceCodeVerifier, RefreshToken, RequestTokenError, Scope, StandardDeviceAuthorizationResponse,
    StandardRevocableToken, StandardTokenResponse, TokenResponse, TokenUrl, http,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::client::{encode_form, failed, root_cause, secure_url, unexpected_status};
use super::{Endpoints, IssuerClient, UnverifiedClaims};
use crate::error::{IdentityError, Result};

const OFFLINE_ACCESS: &str = "offline_access";
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The result of a sign-in or a refresh.
pub struct Tokens {
    /// The JWT for Cairn's login. An issuer may replace the refresh token and send none.
    pub jwt: Result<String>,
    /// Obtains further tokens.
    pub refresh_token: Option<String>,
    /// How long the refresh token may lie unused, if the issuer says so.
    pub refresh_seconds: Option<u64>,
    /// What to ask for in a refresh.
    pub scope: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct OidcFields {
    id_token: Option<String>,
    /// Keycloak's addition, which is 0 for no limit.
    refresh_expires_in: Option<u64>,
}

impl ExtraTokenFields for OidcFields {}

type TokenReply = StandardTokenResponse<OidcFields, BasicTokenType>;
type FlowError = RequestTokenError<IdentityError, DeviceCodeErrorResponse>;
type OAuthClient = oauth2::Client<
    DeviceCodeErrorResponse,
    TokenReply,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

/// Sends the requests of `oauth2` to one endpoint.
struct Transport<'a> {
    client: &'a IssuerClient,
    endpoints: &'a Endpoints,
    url: &'a str,
}

impl<'c> AsyncHttpClient<'c> for Transport<'_> {
    type Error = IdentityError;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let (status, body) = self
                .client
                .post(self.endpoints, self.url, request.into_body())
                .await?;
            // The device flow polls again after an error of the transport.
            if status >= 500 || matches!(status, 408 | 429) {
                return Err(unexpected_status(self.url, status));
            }
            let body = normalised(body);
            // Some issuers send errors with status 200.
            let is_error = serde_json::from_slice::<DeviceCodeErrorResponse>(&body).is_ok();
            let response = http::Response::builder().status(if is_error { 400 } else { status });
            response.body(body).map_err(|error| failed(self.url, error))
        })
    }
}

/// Rewrites what real issuers send into the strict form that `oauth2` reads: numbers that come as
/// text or as fractions, a list of scopes, and the absence of fields that Cairn does not use.
fn normalised(body: Vec<u8>) -> Vec<u8> {
    let Ok(Value::Object(mut reply)) = serde_json::from_slice(&body) else {
        return body;
    };
    reply.retain(|_, value| !value.is_null());
    for name in ["expires_in", "refresh_expires_in", "interval"] {
        let value = reply.remove(name).unwrap_or_default();
        let number = value
            .as_f64()
            .or_else(|| value.as_str()?.trim().parse().ok());
        reply.extend(number.map(|it| (name.to_owned(), Value::from(it as u64))));
    }
    if let Some(Value::Array(scopes)) = reply.get("scope") {
        let scope = Vec::from_iter(scopes.iter().filter_map(Value::as_str)).join(" ");
        reply.insert("scope".to_owned(), scope.into());
    }
    if reply.contains_key("id_token") || reply.contains_key("access_token") {
        reply.entry("access_token").or_insert("".into());
        reply.entry("token_type").or_insert("Bearer".into());
    }
    Value::Object(reply).to_string().into_bytes()
}

fn has_code<T>(result: &std::result::Result<T, FlowError>, codes: &[&str]) -> bool {
    matches!(result, Err(RequestTokenError::ServerResponse(it)) if codes.contains(&it.error().as_ref()))
}

impl IssuerClient {
    fn oauth<'a>(&'a self, endpoints: &'a Endpoints) -> Result<(OAuthClient, Transport<'a>)> {
        let url = endpoints.token_endpoint.as_deref();
        let url = url.ok_or_else(|| failed(&self.issuer, "it has no token endpoint"))?;
        let oauth = oauth2::Client::new(ClientId::new(self.client_id.clone()));
        Ok((
            oauth.set_token_uri(TokenUrl::from_url(secure_url(url)?)),
            Transport {
                client: self,
                endpoints,
                url,
            },
        ))
    }

    fn tokens(
        &self,
        reply: std::result::Result<TokenReply, FlowError>,
        scope: Option<&str>,
    ) -> Result<Tokens> {
        let reply = reply.map_err(|error| match error {
            RequestTokenError::Request(error) => error,
            RequestTokenError::ServerResponse(error) => {
                failed(&self.issuer, error.to_string().escape_debug())
            }
            other => root_cause(&self.issuer, &other),
        })?;
        let fields = reply.extra_fields().clone();
        let access_token = Some(reply.access_token().secret().clone())
            .filter(|it| UnverifiedClaims::of(it).is_ok_and(|it| it.is_for(&self.client_id)));
        // A refresh must not ask for more than was granted, but some issuers do not list `openid`.
        let granted = reply.scopes().map(|all| {
            let others = all
                .iter()
                .map(|it| it.as_str())
                .filter(|it| *it != "openid");
            Vec::from_iter(["openid"].into_iter().chain(others)).join(" ")
        });
        Ok(Tokens {
            jwt: fields
                .id_token
                .or(access_token)
                .ok_or_else(|| failed(&self.issuer, "it sent no ID token")),
            refresh_token: reply.refresh_token().map(|it| it.secret().clone()),
            refresh_seconds: fields.refresh_expires_in.filter(|it| *it > 0),
            scope: granted.or(scope.map(str::to_owned)),
        })
    }

    /// Completes a browser's code flow with PKCE.
    pub async fn redeem_code(
        &self,
        endpoints: &Endpoints,
        code: &str,
        verifier: &str,
        redirect_uri: &str,
    ) -> Result<Tokens> {
        let (oauth, transport) = self.oauth(endpoints)?;
        let request = oauth
            .exchange_code(AuthorizationCode::new(code.to_owned()))
            .set_pkce_verifier(PkceCodeVerifier::new(verifier.to_owned()))
            .add_extra_param("redirect_uri", redirect_uri);
        self.tokens(request.request_async(&transport).await, None)
    }

    /// Obtains a new ID token. Cancelling this can lose the only valid refresh token.
    pub async fn refresh(
        &self,
        endpoints: &Endpoints,
        refresh_token: &str,
        scope: Option<&str>,
    ) -> Result<Tokens> {
        let (oauth, transport) = self.oauth(endpoints)?;
        let token = RefreshToken::new(refresh_token.to_owned());
        let request = oauth
            .exchange_refresh_token(&token)
            .add_scopes(scope.map(|it| Scope::new(it.to_owned())));
        self.tokens(request.request_async(&transport).await, scope)
    }

    /// Revokes a refresh token (RFC 7009). `oauth2` would refuse an issuer on loopback.
    pub async fn revoke(&self, endpoints: &Endpoints, refresh_token: &str) -> Result<()> {
        let url = endpoints.revocation_endpoint.as_deref();
        let url = url.ok_or_else(|| failed(&self.issuer, "it has no revocation endpoint"))?;
        let form = [
            ("client_id", self.client_id.as_str()),
            ("token", refresh_token),
            ("token_type_hint", "refresh_token"),
        ];
        match self.post(endpoints, url, encode_form(&form)).await?.0 {
            200..300 => Ok(()),
            status => Err(unexpected_status(url, status)),
        }
    }

    /// Runs the device flow. `prompt` shows a page and a code to the user. It is called again if the
    /// issuer refuses offline access only after the user has signed in.
    pub async fn device_flow(
        &self,
        endpoints: &Endpoints,
        scope: &str,
        prompt: impl Fn(&str, &str),
    ) -> Result<Tokens> {
        // Most issuers give a refresh token only for this scope, which a client may be denied.
        if endpoints
            .scopes_supported
            .iter()
            .any(|it| it == OFFLINE_ACCESS)
            && !scope.split(' ').any(|it| it == OFFLINE_ACCESS)
        {
            let scope = format!("{scope} {OFFLINE_ACCESS}");
            let reply = self.authorize_device(endpoints, &scope, &prompt).await;
            if !has_code(&reply, &["invalid_scope", "not_allowed"]) {
                return self.tokens(reply, Some(&scope));
            }
        }
        self.tokens(
            self.authorize_device(endpoints, scope, &prompt).await,
            Some(scope),
        )
    }

    async fn authorize_device(
        &self,
        endpoints: &Endpoints,
        scope: &str,
        prompt: &impl Fn(&str, &str),
    ) -> std::result::Result<TokenReply, FlowError> {
        let url = endpoints.device_authorization_endpoint.as_deref();
        let url = url.ok_or_else(|| failed(&self.issuer, "it does not offer the device flow"))?;
        let (oauth, to_token) = self.oauth(endpoints)?;
        let oauth =
            oauth.set_device_authorization_url(DeviceAuthorizationUrl::from_url(secure_url(url)?));
        let to_device = Transport { url, ..to_token };
        let start = || {
            oauth
                .exchange_device_code()
                .add_scope(Scope::new(scope.to_owned()))
        };
        let mut device = start().request_async(&to_device).await;
        // RFC 8628 has no PKCE, so only an issuer that demands it gets it.
        let pkce = has_code(&device, &["invalid_request", "invalid_grant"])
            .then(PkceCodeChallenge::new_random_sha256);
        if let Some((challenge, _)) = &pkce {
            let request = start()
                .add_extra_param("code_challenge", challenge.as_str())
                .add_extra_param("code_challenge_method", "S256");
            device = request.request_async(&to_device).await;
        }
        let device: StandardDeviceAuthorizationResponse = device?;
        prompt(device.verification_uri(), device.user_code().secret());
        let mut poll = oauth.exchange_device_access_token(&device);
        if let Some((_, verifier)) = &pkce {
            poll = poll.add_extra_param("code_verifier", verifier.secret());
        }
        let pause = |interval: Duration| tokio::time::sleep(interval.max(POLL_INTERVAL_MIN));
        poll.request_async(&to_token, pause, None).await
    }
}
