//! Who the calls of a connection act for, and the upkeep of that user's token.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::{Credential, LoginGrant, LoginRequest, Vouched};
use cairn_protocol::names::UNREGISTERED_ID;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::fatal::Fatal;
use crate::hadoop::Exception;
use crate::hdfs::HdfsState;
use crate::hdfs::connection::malformed;
use crate::hdfs::messages::rpc::UserInformation;
use crate::request::{Who, auth};

/// The same on all namenodes, so that a user keeps the token after a failover.
const CLIENT: &str = "hdfs";

const NAME_BYTES_MAX: usize = 255;

/// How long a login waits for a leader before the client is sent to another namenode.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Bounds of the pause between two refreshes. The longer one keeps the gateway token valid.
const REFRESH_PAUSE_MIN: Duration = Duration::from_millis(250);
const REFRESH_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// What the handshake has proved.
pub(super) enum Proof {
    /// The cluster has no security.
    None,
    Token(Box<LoginGrant>),
    Principal(String),
}

/// The user of a connection.
pub(super) enum Identity {
    Claimed(String),
    Token(Arc<Login>),
    Kerberos(Arc<Login>, Vouched),
}

/// A token in use, shared by all its connections to this gateway.
pub(super) struct Login {
    grant: watch::Sender<Arc<LoginGrant>>,
    /// The connection that holds the lock refreshes the grant for all.
    refresh_at: tokio::sync::Mutex<Instant>,
}

/// The tokens of the open connections, by id.
#[derive(Default)]
pub(in crate::hdfs) struct Logins(Mutex<BTreeMap<u64, Weak<Login>>>);

impl Logins {
    fn share(&self, grant: LoginGrant) -> Arc<Login> {
        let mut logins = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (id, grant) = (grant.info.id, Arc::new(grant));
        if let Some(login) = logins.get(&id).and_then(Weak::upgrade) {
            login.grant.send_replace(grant);
            return login;
        }
        let login = Arc::new(Login {
            refresh_at: next_refresh(&grant).into(),
            grant: watch::Sender::new(grant),
        });
        logins.retain(|_, login| login.strong_count() > 0);
        logins.insert(id, Arc::downgrade(&login));
        login
    }
}

impl Login {
    pub(super) fn grant(&self) -> Arc<LoginGrant> {
        Arc::clone(&self.grant.borrow())
    }

    /// Extends a Kerberos login, or fetches a delegation token again, until that is refused.
    async fn refresh(&self, state: &HdfsState, vouched: Option<&Vouched>) {
        let id = self.grant().info.id;
        let extension = vouched.map(|vouched| LoginRequest {
            credential: Some(Credential::Vouched(vouched.clone())),
            client: CLIENT.to_owned(),
            extends: id,
            ..LoginRequest::default()
        });
        let mut refresh_at = self.refresh_at.lock().await;
        loop {
            sleep_until(*refresh_at).await;
            let refreshed = match (state.fs().await, &extension) {
                (Ok(fs), Some(extension)) => fs.login(extension).await,
                (Ok(fs), None) => fs.fetch_delegation_token(id).await,
                (Err(error), _) => Err(error),
            };
            match refreshed {
                Ok(grant) => {
                    *refresh_at = next_refresh(&grant);
                    self.grant.send_replace(Arc::new(grant));
                }
                Err(error) if is_transient(&error) => {
                    *refresh_at = Instant::now() + REFRESH_PAUSE_MIN
                }
                Err(error) => return tracing::info!(token = id, %error, "HDFS login ended"),
            }
        }
    }
}

fn next_refresh(grant: &LoginGrant) -> Instant {
    Instant::now()
        + Duration::from_millis(grant.valid_for_ms / 3).clamp(REFRESH_PAUSE_MIN, REFRESH_PAUSE_MAX)
}

impl Identity {
    /// With a proof, the connection's context can only ask to act for another user.
    pub(super) async fn establish(
        state: &HdfsState,
        proof: Proof,
        context: UserInformation,
        from: IpAddr,
    ) -> Result<Self, Fatal> {
        let effective = context.effective_user.filter(|name| !name.is_empty());
        let claimed = effective.as_deref().or(context.real_user.as_deref());
        if claimed.is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            return Err(
                malformed(format!("a user name of more than {NAME_BYTES_MAX} bytes")).into(),
            );
        }
        match proof {
            Proof::None => Ok(Self::Claimed(match claimed {
                Some(name) => claimed_user(state, name).await?.to_owned(),
                None => state.settings().default_user.clone(),
            })),
            Proof::Token(grant) => match effective {
                Some(name) if name != grant.info.user && short_name(&name) != grant.info.user => {
                    let cause = format!("token {} cannot act for {name}", grant.info.id);
                    Err(Fatal::refused(Exception::Authorization, cause))
                }
                _ => Ok(Self::Token(state.logins().share(*grant))),
            },
            Proof::Principal(principal) => {
                let vouched = Vouched {
                    principal,
                    effective_user: effective.unwrap_or_default(),
                    address: from.to_canonical().to_string(),
                };
                let grant = ask_cluster(
                    state.vouch(vouched.clone(), CLIENT),
                    Exception::AccessControl,
                )
                .await?;
                Ok(Self::Kerberos(state.logins().share(grant), vouched))
            }
        }
    }

    /// The user, and the proxy that acts for it, and what the audit log says of its token.
    pub(super) fn names(&self) -> (String, Option<String>, crate::request::TokenFacts) {
        match self {
            Self::Claimed(name) => (name.clone(), None, Default::default()),
            Self::Token(login) | Self::Kerberos(login, _) => {
                let who = Who::of(&login.grant());
                (who.name, who.real_user, who.token)
            }
        }
    }

    /// Keeps the login valid, and returns when its token is revoked or has expired. Cancel-safe.
    pub(super) async fn keep_alive(&self, state: &HdfsState) {
        let (login, vouched) = match self {
            Self::Claimed(_) => return std::future::pending().await,
            Self::Token(login) => (login, None),
            Self::Kerberos(login, vouched) => (login, Some(vouched)),
        };
        tokio::select! {
            biased;
            () = auth::until_refused(Arc::clone(state), Some(Who::of(&login.grant()))) => {}
            () = login.refresh(state, vouched) => {}
        }
    }
}

/// A principal that is a user in its own right keeps its name, and so its files and leases.
async fn claimed_user<'a>(state: &HdfsState, name: &'a str) -> Result<&'a str, Fatal> {
    if short_name(name) == name {
        return Ok(name);
    }
    let lookup = async {
        match state.accounts().caller(state.fs().await?, name).await {
            Ok(user) if user.uid != UNREGISTERED_ID => Ok(name),
            Err(error) if error.code() != ErrorCode::Unauthenticated => Err(error),
            _ => Ok(short_name(name)),
        }
    };
    ask_cluster(lookup, Exception::Io).await
}

/// The first component of a Kerberos principal, which is Hadoop's rule without security.
fn short_name(name: &str) -> &str {
    match name.split_once(['/', '@']) {
        Some((first, _)) if !first.is_empty() && name.contains('@') => first,
        _ => name,
    }
}

fn is_transient(error: &cairn_client::Error) -> bool {
    error.code().is_retryable() || error.code() == ErrorCode::OutcomeUnknown
}

/// Clients give up after `refusal`, so they get it only if the cluster has refused the credential.
pub(super) async fn ask_cluster<T>(
    request: impl Future<Output = Result<T, cairn_client::Error>>,
    refusal: Exception,
) -> Result<T, Fatal> {
    let Ok(result) = timeout(LEADER_TIMEOUT, Box::pin(request)).await else {
        return Err(Fatal::refused(Exception::Standby, "no leader answers"));
    };
    result.map_err(|error| match error.code() {
        _ if is_transient(&error) => Fatal::refused(Exception::Standby, error),
        ErrorCode::PermissionDenied => Fatal::refused(Exception::Authorization, error),
        _ => Fatal::refused(refusal, error),
    })
}

#[cfg(test)]
mod tests {
    use super::short_name;

    #[test]
    fn only_a_principal_is_shortened() {
        for name in ["ada", "ada@CAIRN.TEST", "ada/host.example@CAIRN.TEST"] {
            assert_eq!(short_name(name), "ada");
        }
        for name in ["", "@CAIRN.TEST", "team/ada"] {
            assert_eq!(short_name(name), name);
        }
    }
}
