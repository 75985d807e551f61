//! Verifies the JWTs of one issuer.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

use super::claims::{ClaimMapping, ClaimRule};
use super::keys::{KeyCache, KeySource};
use super::{Endpoints, IssuerClient, signature};
use crate::Identity;
use crate::error::{Result, check_length, refused, setting};

/// A table `[[security.oidc]]`. `deploy/config/namenode.toml` describes its keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcSettings {
    /// The URL in the claim `iss`.
    pub issuer: String,
    /// The value that the claim `aud` must hold, which is also Cairn's client id.
    pub audience: String,
    /// The claim with the user's name. Default `sub`.
    #[serde(default = "default_user_claim")]
    pub user_claim: String,
    /// The claim with the user's groups.
    pub groups_claim: Option<String>,
    /// Precedes the names of this issuer's users and groups.
    #[serde(default)]
    pub prefix: String,
    /// What a sign-in asks for. Default `openid profile email`.
    #[serde(default = "default_scope")]
    pub scope: String,
    /// The certificates to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The issuer's keys, if it is not to be contacted.
    pub jwks_file: Option<PathBuf>,
    /// The claim that identifies a user for ever, if not `sub`.
    pub subject_claim: Option<String>,
    /// Claims that a JWT must have, with these values.
    #[serde(default)]
    pub required_claims: std::collections::BTreeMap<String, Value>,
    /// Map the value of `user_claim` to a name.
    #[serde(default)]
    pub user_rules: Vec<ClaimRule>,
    /// Map the values of `groups_claim` to names.
    #[serde(default)]
    pub group_rules: Vec<ClaimRule>,
    /// A name means the same person as in Kerberos and at other issuers with this setting.
    #[serde(default)]
    pub shares_names: bool,
    /// Holds the client's secret, which only the issuer gets to see.
    pub client_secret_file: Option<PathBuf>,
    /// Where users sign in with this table's client. Default both.
    #[serde(default = "default_sign_in")]
    pub sign_in: Vec<SignIn>,
}

/// A kind of interactive sign-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SignIn {
    /// The device flow of `dfs login`.
    Dfs,
    /// The code flow.
    Console,
}

fn default_sign_in() -> Vec<SignIn> {
    vec![SignIn::Dfs, SignIn::Console]
}

fn default_user_claim() -> String {
    "sub".to_owned()
}

fn default_scope() -> String {
    "openid profile email".to_owned()
}

/// A configured issuer.
#[derive(Debug)]
pub struct Issuer {
    settings: OidcSettings,
    ca: Vec<u8>,
    keys: KeyCache,
    mapping: ClaimMapping,
}

/// The claims that select a table, and with it the keys.
#[derive(Deserialize)]
pub(crate) struct UnverifiedClaims {
    pub(crate) iss: String,
    #[serde(default)]
    aud: Value,
}

impl UnverifiedClaims {
    pub(crate) fn of(jwt: &str) -> Result<Self> {
        check_length(jwt.as_bytes())?;
        insecure_decode_claims(jwt)
            .map_err(|_| refused("not a JWT with an issuer; an opaque access token cannot be used"))
    }

    pub(crate) fn is_for(&self, audience: &str) -> bool {
        self.aud == audience
            || self
                .aud
                .as_array()
                .into_iter()
                .flatten()
                .any(|it| it == audience)
    }
}

/// Blocks.
fn read_secret(path: &Path) -> Result<String> {
    let bad = |cause: &str| {
        setting(
            "oidc.client_secret_file",
            format_args!("{}: {cause}", path.display()),
        )
    };
    let text = std::fs::read_to_string(path).map_err(|error| bad(&error.to_string()))?;
    if path
        .metadata()
        .is_ok_and(|it| it.permissions().mode() & 0o007 != 0)
    {
        return Err(bad("all users have access to it: chmod 600 it"));
    }
    let secret = text.trim_start_matches('\u{feff}').trim();
    if secret.is_empty() || secret.contains(char::is_control) || secret.starts_with("{\"") {
        return Err(bad("expected only the secret, on one line"));
    }
    Ok(secret.to_owned())
}

/// Only the certificates of a PEM file, because clients receive them and the file may also hold a key.
fn certificates(pem: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let blocks = pem.split_inclusive(END).filter(|it| it.ends_with(END));
    blocks
        .filter_map(|it| Some([&it[it.rfind("-----BEGIN ")?..], "\n"]))
        .flatten()
        .collect()
}

impl Issuer {
    /// Blocks.
    pub(crate) fn new(settings: OidcSettings) -> Result<Self> {
        signature::install();
        for (key, value) in [
            ("oidc.issuer", &settings.issuer),
            ("oidc.audience", &settings.audience),
            ("oidc.user_claim", &settings.user_claim),
        ] {
            if value.is_empty() || value.trim() != value {
                return Err(setting(
                    key,
                    format_args!("expected a value without surrounding spaces, not {value:?}"),
                ));
            }
        }
        if settings.issuer.contains("/.well-known/") {
            return Err(setting(
                "oidc.issuer",
                "expected the URL in the claim `iss`, without /.well-known/",
            ));
        }
        if settings.prefix.contains([':', ',', '/']) {
            return Err(setting(
                "oidc.prefix",
                "a name cannot contain `:`, `,` or `/`",
            ));
        }
        if !settings.scope.split(' ').any(|it| it == "openid") {
            return Err(setting(
                "oidc.scope",
                "expected `openid` and other scopes, separated by spaces",
            ));
        }
        let mut ca = Vec::new();
        if let Some(path) = &settings.ca {
            let bad =
                |cause: String| setting("oidc.ca", format_args!("{}: {cause}", path.display()));
            ca = certificates(
                &std::fs::read_to_string(path).map_err(|error| bad(error.to_string()))?,
            )
            .into_bytes();
            if ca.is_empty() {
                return Err(bad("it holds no PEM certificate".to_owned()));
            }
        }
        let source = match &settings.jwks_file {
            Some(path) => KeySource::File(path.clone()),
            None => KeySource::Issuer(
                IssuerClient::new(&settings.issuer, &settings.audience, &ca)
                    .map_err(|error| setting("oidc.issuer", error))?
                    .with_secret(
                        settings
                            .client_secret_file
                            .as_deref()
                            .map(read_secret)
                            .transpose()?,
                    ),
            ),
        };
        Ok(Self {
            keys: KeyCache::new(source)?,
            mapping: ClaimMapping::new(&settings)?,
            settings,
            ca,
        })
    }

    /// The settings as they were written.
    pub fn settings(&self) -> &OidcSettings {
        &self.settings
    }

    /// The PEM certificates of `ca`; empty without that setting.
    pub fn ca(&self) -> &[u8] {
        &self.ca
    }

    /// `None` if the keys come from a file.
    pub fn client(&self) -> Option<&IssuerClient> {
        match &self.keys.source {
            KeySource::File(_) => None,
            KeySource::Issuer(client) => Some(client),
        }
    }

    /// `None` if the keys come from a file, or if the issuer has never answered. Refreshes old keys too.
    pub async fn endpoints(&self) -> Option<Endpoints> {
        self.keys.get(None).await.ok()?.endpoints.clone()
    }

    /// Like [`Self::endpoints`], but never waits for the issuer.
    pub fn known_endpoints(&self) -> Option<Endpoints> {
        self.keys.current()?.endpoints.clone()
    }

    pub(crate) async fn verify(&self, jwt: &str) -> Result<Identity> {
        let header = decode_header(jwt)
            .ok()
            .filter(|it| matches!(it.alg, Algorithm::RS256 | Algorithm::ES256));
        let header = header.ok_or_else(|| {
            refused("the JWT's header is invalid, or its algorithm is neither RS256 nor ES256")
        })?;
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.audience]);
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        validation.validate_nbf = true;
        // This cancels the leeway for `exp`. It remains for `nbf`.
        validation.reject_tokens_expiring_in_less_than = validation.leeway;
        let id = header.kid.as_deref();
        for key in self.keys.get(id).await?.matching(id) {
            let error = match decode::<Value>(jwt, key, &validation) {
                Ok(token) => return self.mapping.identify(&self.settings, &token.claims),
                Err(error) => error,
            };
            return Err(match error.kind() {
                ErrorKind::InvalidSignature => continue,
                ErrorKind::ExpiredSignature => refused("the JWT has expired, or a clock is wrong"),
                ErrorKind::ImmatureSignature => {
                    refused("the JWT is not valid yet: a clock is wrong")
                }
                ErrorKind::InvalidAudience => refused(format_args!(
                    "the JWT's audience is not `{}`",
                    self.settings.audience
                )),
                _ => refused(format_args!("the JWT is invalid: {error}")),
            });
        }
        Err(refused(format_args!(
            "no key of {} matches the JWT's signature",
            self.settings.issuer
        )))
    }
}
