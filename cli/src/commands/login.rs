//! `dfs login` and `dfs logout`.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use cairn_client::discovery::Cluster;
use cairn_client::{ClusterConfig, LoginConnection};
use cairn_identity::prove_login;
use cairn_protocol::Method;
use cairn_protocol::messages::login::{LoginMethods, LogoutReply};
use cairn_protocol::user_token::UserToken;
use clap::Args;

use crate::cluster;
use crate::credentials::issuer::IssuerSession;
use crate::credentials::method::LoginMethod;
use crate::credentials::store::LoginStore;
use crate::global::Global;
use crate::session::{Ending, complain};

/// Log in by Kerberos or OpenID Connect, and store the token for later commands.
///
/// Without options, a Kerberos ticket is used if there is one. Otherwise you sign in at the
/// cluster's issuer, in a browser on any machine. Commands and mounts renew the login themselves.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Login {
    /// Use the Kerberos ticket from `kinit`, or fail.
    #[arg(long)]
    kerberos: bool,
    /// Sign in at this one of the cluster's issuers.
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Use the JWT in this file, such as a Kubernetes service account token. Each renewal reads it again.
    #[arg(long, value_name = "FILE")]
    jwt_file: Option<PathBuf>,
}

/// Revoke the token of `dfs login`, and remove it from this machine.
///
/// Your mounts that use it commit their changes first, and lose their access. Tokens and S3 keys that it issued
/// end too, except Hadoop's delegation tokens. For the superuser, they are listed.
#[derive(Debug, Args)]
pub(crate) struct Logout {}

/// The settings for a connection without a token.
async fn anonymous(global: &Global, cluster: &Cluster) -> anyhow::Result<ClusterConfig> {
    let tls = cluster.tls()?.context(
        "a login needs a secured cluster: give its CA with --ca, CAIRN_CA or cluster.toml",
    )?;
    Ok(ClusterConfig {
        tls: Some(tls),
        ..cluster::probe(global, cluster, "dfs login").await?
    })
}

impl Login {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        let cluster = cluster::find(global)?;
        let (store, config) = (
            LoginStore::of(&cluster)?,
            anonymous(global, &cluster).await?,
        );
        let (method, jwt) = self.choose(&config).await?;
        let grant = store.login(&config, method, jwt).await?;
        let (info, until) = (&grant.info, super::token::date(grant.info.expires_at_ms));
        writeln!(
            io::stdout(),
            "logged in as {} (uid {}) with token {}, valid until {until}",
            info.user,
            info.bearer.uid,
            info.id
        )?;
        if cluster.has_credentials() {
            complain(
                "note: commands ignore this login while a token or a certificate is configured",
            );
        }
        Ok(Ending::Done)
    }

    async fn choose(self, config: &ClusterConfig) -> anyhow::Result<(LoginMethod, Option<String>)> {
        if let Some(path) = self.jwt_file {
            let mut method = LoginMethod::JwtFile {
                path: std::path::absolute(cairn_protocol::config::path::resolve(path)?)?,
            };
            let jwt = method.jwt(config).await?;
            return Ok((method, jwt));
        }
        let methods: LoginMethods = LoginConnection::new(config)?
            .call_internal(Method::LoginMethods, &())
            .await?;
        let (service, mut issuers) = (methods.kerberos_principal, methods.issuers);
        let tries_ticket = !service.is_empty() && self.issuer.is_none();
        if self.kerberos || (tries_ticket && issuers.is_empty()) {
            return Ok((LoginMethod::Kerberos, None));
        }
        if tries_ticket {
            match cairn_daemon::blocking(move || prove_login(&service)).await {
                Ok(_) => return Ok((LoginMethod::Kerberos, None)),
                Err(_) => complain(
                    "no Kerberos ticket is usable (--kerberos shows why); trying single sign-on",
                ),
            }
        }
        ensure!(
            !issuers.is_empty(),
            "this cluster has no issuer to sign in at: use --jwt-file, or ask the operator for a token"
        );
        let all = Vec::from_iter(issuers.iter().map(|it| it.url.as_str())).join(", ");
        if let Some(url) = &self.issuer {
            issuers.retain(|it| it.url.trim_end_matches('/') == url.trim_end_matches('/'));
        }
        let Ok([issuer]) = <[_; 1]>::try_from(issuers) else {
            bail!("choose one of the cluster's issuers with --issuer: {all}");
        };
        let is_relayed = methods.relayed_issuers.contains(&issuer.url);
        let (session, jwt) = IssuerSession::sign_in(config, issuer, is_relayed).await?;
        Ok((LoginMethod::Issuer(session), Some(jwt)))
    }
}

impl Logout {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        let cluster = cluster::find(global)?;
        let store = LoginStore::of(&cluster)?;
        ensure!(
            store.token_file.exists(),
            "not logged in to {}",
            cluster.namenodes.join(", ")
        );
        let tokens = store.tokens()?;
        // Revoking one token can end the others, so all mounts flush first.
        for token in tokens.clone() {
            cairn_daemon::blocking(move || cairn_fuse_mount::flush_mounts_of_token(token.bytes()))
                .await
                .context("still logged in")?;
        }
        for token in &tokens {
            revoke(global, &cluster, token)
                .await
                .context("still logged in")?;
        }
        if let Some(LoginMethod::Issuer(session)) = store.remove().await?
            && let Err(error) =
                async { session.revoke(&anonymous(global, &cluster).await?).await }.await
        {
            complain(format_args!(
                "note: the refresh token is deleted, but the issuer has not revoked it: {error:#}"
            ));
        }
        writeln!(io::stdout(), "logged out")?;
        Ok(Ending::Done)
    }
}

async fn revoke(global: &Global, cluster: &Cluster, token: &UserToken) -> anyhow::Result<()> {
    let connection = LoginConnection::new(&anonymous(global, cluster).await?)?;
    let reply: LogoutReply = connection
        .call_internal(Method::Logout, &token.bytes().to_vec())
        .await?;
    if !reply.is_revoked {
        complain(
            "note: the token stays valid, because many machines share it; `dfs token revoke` ends it on all",
        );
    }
    let LogoutReply {
        ended, ended_count, ..
    } = reply;
    for info in &ended {
        let kind = if info.is_s3_key { "S3 key" } else { "token" };
        complain(format_args!(
            "note: {kind} {} of {} has ended with this login",
            info.id,
            info.user.escape_debug()
        ));
    }
    if ended_count > ended.len() as u64 {
        complain(format_args!(
            "note: {ended_count} tokens have ended in all; `dfs token list` shows them as revoked"
        ));
    }
    Ok(())
}
