//! Exchanges a Kerberos ticket or a JWT for a token (ADR 34). The leader verifies the credential
//! here, resolves the user in `account`, checks in `binding` that the name is this person's, and
//! issues or extends a token in `token`.

mod account;
mod binding;
mod console;
mod machine;
mod token;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use cairn_identity::oidc::SignIn;
use cairn_identity::{CREDENTIAL_BYTES_MAX, IdentityError, Kerberos, Providers};
use cairn_protocol::ErrorCode;
use cairn_protocol::config::Auth;
use cairn_protocol::messages::login::{
    Credential, IssuerInfo, LoginGrant, LoginMethods, LoginRequest, RelayReply, RelayRequest,
};
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};
use futures::future::join_all;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::NamenodeService;
use crate::config::NamenodeConfig;

/// The label of the token that a user's further machines share. A logout leaves it valid.
pub(super) const SHARED_CLIENT: &str = "*";
const CLIENT_BYTES_MAX: usize = 255;
const S3_LIFETIME_MS_MAX: u64 = 12 * 3600 * 1000;
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// One permit for each request to an issuer, which any stranger can cause.
static RELAYING: Semaphore = Semaphore::const_new(64);

/// The settings and the state of logins.
#[derive(Default)]
pub(super) struct Logins {
    pub(super) providers: Arc<Providers>,
    lifetime_ms: u64,
    registers_users: bool,
    system_id_max: u32,
    hdfs_protection: Vec<String>,
    console: console::ConsoleLinks,
    /// By uid. Held from the search for a token until its commit, so that concurrent logins share one.
    issuing: [Mutex<()>; 32],
}

/// Why a login failed.
enum LoginError {
    /// The cause goes only to the log.
    Refused(ErrorCode, String),
    /// The caller may learn the cause.
    Failed(RpcError),
}

fn refused(cause: impl Display) -> LoginError {
    LoginError::Refused(ErrorCode::Unauthenticated, cause.to_string())
}

impl From<IdentityError> for LoginError {
    fn from(error: IdentityError) -> Self {
        refused(error)
    }
}

impl From<RpcError> for LoginError {
    fn from(error: RpcError) -> Self {
        Self::Failed(error)
    }
}

/// Keeps the issuers' keys cached on every namenode, so that a new leader has them during an outage.
pub(crate) async fn refresh_issuer_keys(
    providers: Arc<Providers>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let refresh = async {
        loop {
            join_all(providers.issuers().iter().map(|it| it.endpoints())).await;
            sleep(KEY_CHECK_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(refresh).await;
    Ok(())
}

impl NamenodeService {
    /// Enables the configured logins.
    pub fn with_logins(mut self, config: &NamenodeConfig, providers: Arc<Providers>) -> Self {
        self.logins = Logins {
            providers,
            lifetime_ms: config.security.login_lifetime.as_millis() as u64,
            system_id_max: config.security.system_id_max,
            registers_users: config.gateway.register_users,
            hdfs_protection: config
                .gateway
                .hdfs_protections()
                .iter()
                .filter(|_| config.security.auth == Auth::Tokens)
                .map(|it| it.name().to_owned())
                .collect(),
            console: console::ConsoleLinks::new(config, &self.address),
            ..Logins::default()
        };
        self
    }

    pub(super) fn login_methods(&self, is_authenticated: bool) -> Result<Reply, RpcError> {
        self.group.require_leader()?;
        let mut methods = LoginMethods {
            hdfs_protection: self.logins.hdfs_protection.clone(),
            ..LoginMethods::default()
        };
        if let Some(kerberos) = self.logins.providers.kerberos() {
            methods.kerberos_principal = kerberos.principal().to_owned();
            methods.kerberos_principal_pattern = kerberos.settings().principal.clone();
            if is_authenticated {
                methods.auth_to_local = kerberos.settings().auth_to_local.clone();
            }
        }
        methods.separates_groups = self.separates_groups();
        for issuer in self.logins.providers.offering(SignIn::Dfs) {
            // An issuer that has never answered is listed, so that the client reports why.
            if issuer
                .known_endpoints()
                .is_none_or(|it| it.device_authorization_endpoint.is_some())
            {
                let settings = issuer.settings().clone();
                if settings.client_secret_file.is_some() {
                    methods.relayed_issuers.push(settings.issuer.clone());
                }
                methods.issuers.push(IssuerInfo {
                    url: settings.issuer,
                    client_id: settings.audience,
                    scope: settings.scope,
                    ca: issuer.ca().to_vec(),
                });
            }
        }
        Ok(Reply::new(&methods))
    }

    /// Whether groups of the name table can have members, and so differ from private groups.
    pub(super) fn separates_groups(&self) -> bool {
        let mut issuers = self.logins.providers.issuers().iter();
        issuers.any(|it| it.settings().groups_claim.is_some())
    }

    pub(super) async fn relay_to_issuer(&self, request: Request) -> Result<Reply, RpcError> {
        check_size(&request)?;
        let request: RelayRequest = request.decode()?;
        self.group.require_leader()?;
        let _permit = RELAYING.try_acquire().map_err(|_| {
            RpcError::new(
                ErrorCode::Overloaded,
                "too many requests wait for an issuer",
            )
        })?;
        let relayed = async {
            let (client, endpoints) = self
                .logins
                .providers
                .sign_in(SignIn::Dfs, &request.issuer)
                .await?;
            client.relay(&endpoints, &request.url, &request.form).await
        };
        // Clients do not retry this code. A repeated refresh can look like theft to the issuer.
        let (status, body) = relayed
            .await
            .map_err(|error| RpcError::new(ErrorCode::PreconditionFailed, error.to_string()))?;
        let mut reply = RelayReply::default();
        (reply.status, reply.body) = (status.into(), body);
        Ok(Reply::new(&reply))
    }

    pub(super) async fn login(&self, peer: &Peer, request: Request) -> Result<Reply, RpcError> {
        if !peer.proof.is_encrypted() {
            return Err(RpcError::new(
                ErrorCode::NotSupported,
                "logins require auth = \"tokens\" in [security]",
            ));
        }
        check_size(&request)?;
        let request: LoginRequest = request.decode()?;
        if request.client.len() > CLIENT_BYTES_MAX || request.s3_lifetime_ms > S3_LIFETIME_MS_MAX {
            let message =
                "a login's label has at most 255 bytes, and its S3 key lasts at most 12 hours";
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        self.group.require_leader()?;
        match self.try_login(peer, request).await {
            Ok(grant) => Ok(Reply::new(&grant)),
            Err(LoginError::Failed(error)) => Err(error),
            Err(LoginError::Refused(code, cause)) => {
                tracing::warn!(target: "audit", from = peer.address, cause, "login refused");
                Err(RpcError::new(
                    code,
                    "login refused; the log of the leading namenode has the cause",
                ))
            }
        }
    }

    async fn try_login(
        &self,
        peer: &Peer,
        mut request: LoginRequest,
    ) -> Result<LoginGrant, LoginError> {
        let credential = request
            .credential
            .take()
            .ok_or_else(|| refused("no credential of a known kind"))?;
        let identity = match &credential {
            Credential::LocalUser(user) => {
                return Ok(self
                    .log_in_local_user(peer, user.clone(), request.extends)
                    .await?);
            }
            Credential::ConsoleCode(code) => return Ok(self.redeem_console_code(code)?),
            Credential::Jwt(jwt) => self.logins.providers.verify_jwt(jwt).await?,
            Credential::Vouched(vouched) if peer.proof.allows(Role::Namenode) => {
                self.kerberos()?.identify(&vouched.principal)?
            }
            Credential::Vouched(_) => {
                return Err(refused("only a namenode may vouch for a principal"));
            }
            Credential::Kerberos(ticket) => {
                let kerberos = self.kerberos()?;
                kerberos.identify(&kerberos.accept_login(&ticket.token, &ticket.proof).await?)?
            }
        };
        self.group.linearize().await?;
        let (account, from) = match &credential {
            Credential::Vouched(vouched) => (
                self.effective_account(identity, vouched).await?,
                &vouched.address,
            ),
            _ => (self.account(identity).await?, &peer.address),
        };
        self.bind(&account).await?;
        let id = self.login_token(&account, &request, from).await?;
        // A rebinding revokes only the tokens that exist by then.
        self.require_binding(&account)?;
        Ok(self.grant(id, peer.proof.allows(Role::Namenode))?)
    }

    fn kerberos(&self) -> Result<&Arc<Kerberos>, LoginError> {
        self.logins
            .providers
            .kerberos()
            .ok_or_else(|| refused("this namenode has no [security.kerberos]"))
    }
}

fn check_size(request: &Request) -> Result<(), RpcError> {
    if request.header.len() + request.payload.len() > 2 * CREDENTIAL_BYTES_MAX {
        return Err(RpcError::new(
            ErrorCode::TooLarge,
            "a credential has at most 64 KiB",
        ));
    }
    Ok(())
}
