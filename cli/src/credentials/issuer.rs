//! A sign-in at an OIDC issuer, which a refresh token keeps alive.

use std::time::Duration;

use anyhow::Context;
use cairn_client::{ClusterConfig, LoginConnection};
use cairn_identity::oidc::{Endpoints, IssuerClient, Relay, Tokens};
use cairn_protocol::Method;
use cairn_protocol::messages::login::{IssuerInfo, RelayReply, RelayRequest};
use serde::{Deserialize, Serialize};

use crate::session::complain;

/// An attempt gets a third of this, which is as long as a namenode serves a caller without a token.
const RELAY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct IssuerSession {
    url: String,
    client_id: String,
    ca: String,
    /// The issuer demands a secret, which only the namenodes have.
    #[serde(default)]
    is_relayed: bool,
    scope: Option<String>,
    refresh_token: Option<String>,
    /// How long the refresh token may lie unused.
    pub(super) refresh_seconds: Option<u64>,
}

fn relay(mut config: ClusterConfig, issuer: String) -> Relay {
    config.timeouts.patience = RELAY_TIMEOUT;
    Box::new(move |url, form| {
        let (connection, mut request) = (LoginConnection::new(&config), RelayRequest::default());
        (request.issuer, request.url, request.form) = (issuer.clone(), url, form);
        let call = async move {
            connection?
                .call_internal(Method::RelayToIssuer, &request)
                .await
        };
        Box::pin(async move {
            let reply: RelayReply = call.await.map_err(|error| error.to_string())?;
            Ok((reply.status as u16, reply.body))
        })
    })
}

impl IssuerSession {
    /// Runs the device flow. Also returns the first JWT.
    pub(crate) async fn sign_in(
        config: &ClusterConfig,
        issuer: IssuerInfo,
        is_relayed: bool,
    ) -> anyhow::Result<(Self, String)> {
        let mut session = Self {
            url: issuer.url,
            client_id: issuer.client_id,
            ca: String::from_utf8(issuer.ca)?,
            is_relayed,
            ..Self::default()
        };
        let (client, endpoints) = session.connect(config).await?;
        let prompt = |page: &str, code: &str| {
            complain(format_args!(
                "open {} and enter the code {}",
                page.escape_debug(),
                code.escape_debug()
            ))
        };
        let jwt = session.adopt(
            client
                .device_flow(&endpoints, &issuer.scope, prompt)
                .await?,
        )?;
        if session.refresh_token.is_none() {
            complain(
                "note: the issuer gave no refresh token, so this login is not renewed automatically",
            );
        }
        Ok((session, jwt))
    }

    /// Returns a new JWT. The refresh token may change even if this fails.
    pub(super) async fn refresh(&mut self, config: &ClusterConfig) -> anyhow::Result<String> {
        let token = self
            .refresh_token
            .as_deref()
            .context("the issuer gave no refresh token: run `dfs login`")?;
        let (client, endpoints) = self.connect(config).await?;
        let tokens = client
            .refresh(&endpoints, token, self.scope.as_deref())
            .await?;
        self.adopt(tokens)
    }

    pub(crate) async fn revoke(&self, config: &ClusterConfig) -> anyhow::Result<()> {
        if let Some(token) = &self.refresh_token {
            let (client, endpoints) = self.connect(config).await?;
            client.revoke(&endpoints, token).await?;
        }
        Ok(())
    }

    async fn connect(&self, config: &ClusterConfig) -> anyhow::Result<(IssuerClient, Endpoints)> {
        let mut client = IssuerClient::new(&self.url, &self.client_id, self.ca.as_bytes())?;
        if self.is_relayed {
            client = client.with_relay(relay(config.clone(), self.url.clone()));
        }
        let endpoints = client.discover().await?;
        Ok((client, endpoints))
    }

    fn adopt(&mut self, tokens: Tokens) -> anyhow::Result<String> {
        self.refresh_token = tokens.refresh_token.or(self.refresh_token.take());
        (self.scope, self.refresh_seconds) = (tokens.scope, tokens.refresh_seconds);
        Ok(tokens.jwt?)
    }
}
