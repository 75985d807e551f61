//! Who asks. `user.name` is believed only where the operator says so; [`Accounts`] turns names into ids.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use cairn_accounts::{Accounts, refused};
use cairn_client::Error;
use cairn_daemon::config::{GatewayAuth, GatewaySettings};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::{LoginGrant, Vouched};
use cairn_protocol::names::UNREGISTERED_ID;
use cairn_protocol::user_token::UserToken;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::Rejection;
use super::hadoop_token::parse_token;
use crate::request::{Params, Shared, TokenFacts};

/// Whose a token is, is asked again after this long.
const TOKENS_KEPT: Duration = Duration::from_secs(10);

/// Tokens that are remembered.
const TOKENS_MAX: usize = 1024;

/// User and group that nobody is.
const NOBODY: u32 = 65_534;

/// A user, by name and numbers.
#[derive(Clone, Debug)]
pub(crate) struct Who {
    pub(crate) name: String,
    pub(crate) caller: Caller,
    /// The token that proves it would prove any other name as well.
    pub(crate) by_proxy: bool,
    /// The proxy user that logged in for this one.
    pub(crate) real_user: Option<String>,
    pub(crate) token: TokenFacts,
}

/// A principal that SPNEGO has authenticated; an extension of the request.
#[derive(Clone)]
pub(crate) struct Negotiated(pub(crate) Vouched);

impl Who {
    /// The user of a token.
    pub(crate) fn of(grant: &LoginGrant) -> Self {
        Self {
            name: grant.info.user.clone(),
            caller: Caller {
                token: grant.token.clone(),
                ..grant.info.bearer.clone()
            },
            token: TokenFacts::of(&grant.info),
            by_proxy: grant.info.acts_for_others,
            real_user: Some(grant.real_user.clone()).filter(|it| !it.is_empty()),
        }
    }

    /// Gives the user an id, if it has none and would be permitted to create `path`.
    pub(crate) async fn prepare_to_create(
        &mut self,
        shared: &Shared,
        path: &[u8],
    ) -> Result<(), Error> {
        if self.caller.uid == UNREGISTERED_ID
            && Accounts::may_create(shared.fs().await?, &self.caller, path).await?
        {
            self.register(shared).await?;
        }
        Ok(())
    }

    /// Gives the user an id, if it has none. A user's own token fixes its id, so that is left alone.
    pub(crate) async fn register(&mut self, shared: &Shared) -> Result<(), Error> {
        if self.caller.uid == UNREGISTERED_ID && (self.by_proxy || !shared.wants_tokens()) {
            if !shared.settings().register_users {
                let message = format!(
                    "user `{}` has no account on the gateway's machine, and gateway.register_users is off",
                    self.name.escape_debug()
                );
                return Err(refused(ErrorCode::PermissionDenied, message));
            }
            let fs = shared.fs().await?;
            let creator = shared.accounts().creator(fs, &self.name).await?;
            let (token, scope) = (
                std::mem::take(&mut self.caller.token),
                self.caller.scope.take(),
            );
            self.caller = Caller {
                token,
                scope,
                ..creator
            };
        }
        Ok(())
    }
}

/// What the request says about its user, believed or not. For the audit log.
pub(crate) fn claimed<'a>(settings: &'a GatewaySettings, params: &'a Params) -> String {
    let claimed = params.text("user.name");
    claimed.map_or_else(|| settings.default_user.clone(), |name| name.into_owned())
}

/// The name of the request's user on a cluster without tokens, or why it is not believed.
fn believed_name(settings: &GatewaySettings, params: &Params) -> Result<String, Rejection> {
    if settings.auth == GatewayAuth::Token {
        let message = "Authentication required: simple authentication is disabled ([gateway] `auth` is \"token\"), and \
         tokens need auth = \"tokens\" in [security]. On a trusted network, set auth = \"simple\" in \
         [gateway]";
        return Err(Rejection::unauthenticated(message));
    }
    if params.has("delegation") {
        let message =
            "Authentication failed: this cluster has no tokens: [security] auth is \"simple\"";
        return Err(Rejection::unauthenticated(message));
    }
    let name = claimed(settings, params);
    if let Some(other) = params.text("doas").filter(|other| *other != name) {
        return Err(Rejection::Impersonation {
            user: name,
            other: other.into_owned(),
        });
    }
    Ok(name)
}

/// Whoever asks, with the name that the audit log gets. Where connections are under TLS a token decides, else the request's word
/// and the settings.
pub(crate) async fn authenticate(
    shared: &Shared,
    request: &Parts,
    params: &Params,
) -> Result<Who, Rejection> {
    if !shared.wants_tokens() {
        return named(shared, believed_name(shared.settings(), params)?).await;
    }
    if let Some(Negotiated(vouched)) = request.extensions.get() {
        let effective_user = params.text("doas").unwrap_or_default().into_owned();
        return match shared
            .vouch(
                Vouched {
                    effective_user: effective_user.clone(),
                    ..vouched.clone()
                },
                "http",
            )
            .await
        {
            Err(error) if error.code() == ErrorCode::PermissionDenied => {
                Err(Rejection::Impersonation {
                    user: vouched.principal.clone(),
                    other: effective_user,
                })
            }
            grant => Ok(Who::of(&grant?)),
        };
    }
    let token = presented(&request.headers, params)?;
    let mut who = shared.tokens().look_up(shared, &token).await?;
    let asked = ["doas", "user.name"]
        .iter()
        .find_map(|name| params.text(name));
    let asked = asked.map(|name| name.into_owned());
    if let Some(other) = asked.filter(|other| *other != who.name) {
        if !who.by_proxy {
            return Err(Rejection::Impersonation {
                user: who.name,
                other,
            });
        }
        let shown = std::mem::replace(&mut who, named(shared, other).await?);
        (who.by_proxy, who.token, who.caller.scope) = (true, shown.token, shown.caller.scope);
    }
    // The namenode believes the token alone, each time.
    who.caller.token = token.bytes().to_vec();
    Ok(who)
}

pub(crate) async fn named(shared: &Shared, name: String) -> Result<Who, Rejection> {
    match caller_named(shared, &name).await {
        Ok(caller) if caller.uid != NOBODY && !shared.may_claim(caller.uid) => {
            Err(Rejection::unauthenticated(format!(
                "Authentication failed: you are not `{}`, and only root and the user who runs this cluster may use another name",
                name.escape_debug()
            )))
        }
        Ok(caller) => Ok(Who {
            name,
            caller,
            by_proxy: false,
            real_user: None,
            token: Default::default(),
        }),
        Err(Error::Refused { failure, .. }) if failure.code == ErrorCode::Unauthenticated => {
            let message = format!("Authentication failed: {}", failure.message);
            Err(Rejection::unauthenticated(message))
        }
        Err(error) => Err(error.into()),
    }
}

async fn caller_named(shared: &Shared, name: &str) -> Result<Caller, Error> {
    let accounts = shared.accounts();
    let is_default = !shared.wants_tokens() && name == shared.settings().default_user;
    if is_default && accounts.local_caller(name).await?.is_none() {
        return Ok(Caller {
            uid: NOBODY,
            gid: NOBODY,
            ..Caller::default()
        });
    }
    accounts.caller(shared.fs().await?, name).await
}

/// Whether somebody means to prove who they are.
pub(crate) fn has_token(headers: &HeaderMap, params: &Params) -> bool {
    bearer(headers).is_some() || params.has("delegation")
}

/// What comes for a proxy on the way is none of ours.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?;
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The token in `Authorization: Bearer` or in the parameter `delegation`.
fn presented(headers: &HeaderMap, params: &Params) -> Result<UserToken, Rejection> {
    let refuse = |why: &str| Rejection::unauthenticated(why);
    let text = match (bearer(headers), params.text("delegation")) {
        (Some(bearer), _) => bearer.to_owned(),
        (None, Some(delegation)) => delegation.into_owned(),
        (None, None) => {
            return Err(refuse(
                "Authentication required: send a token of `dfs token issue` as `Authorization: Bearer TOKEN` or `delegation=TOKEN`",
            ));
        }
    };
    parse_token(&text).ok_or_else(|| refuse("Authentication failed: malformed token"))
}

/// Returns when the token that somebody showed has expired or was revoked; never for who showed none. Cancel-safe.
pub(crate) async fn until_refused(shared: Arc<Shared>, who: Option<Who>) {
    let Some(Ok(token)) = who.map(|who| UserToken::try_from(who.caller.token)) else {
        return std::future::pending().await;
    };
    loop {
        sleep(TOKENS_KEPT).await;
        let known = shared.tokens().look_up(&shared, &token).await;
        if known.is_err_and(|refusal| refusal.is_unauthenticated()) {
            return;
        }
    }
}

/// Whose tokens are, kept for a moment: it is the namenode that lets a token pass, with each request.
#[derive(Default)]
pub(crate) struct Tokens(Mutex<BTreeMap<Vec<u8>, (Instant, Who)>>);

impl Tokens {
    async fn look_up(&self, shared: &Shared, token: &UserToken) -> Result<Who, Rejection> {
        if let Some((asked_at, info)) = self.0.lock().await.get(token.bytes())
            && asked_at.elapsed() < TOKENS_KEPT
        {
            return Ok(info.clone());
        }
        let bearer = Caller {
            uid: NOBODY,
            gid: NOBODY,
            groups: Vec::new(),
            umask: 0,
            token: token.bytes().to_vec(),
            session: 0,
            scope: None,
        };
        let fs = shared.fs().await?;
        let known = fs.on_behalf_of(bearer).describe_caller().await?;
        let info = known.token.ok_or_else(|| {
            let message = "Authentication failed: the cluster does not use tokens";
            Rejection::unauthenticated(message)
        })?;
        let who = Who::of(&LoginGrant {
            info,
            real_user: known.real_user,
            ..LoginGrant::default()
        });
        let mut known = self.0.lock().await;
        if known.len() >= TOKENS_MAX {
            known.clear();
        }
        known.insert(token.bytes().to_vec(), (Instant::now(), who.clone()));
        Ok(who)
    }
}

#[cfg(test)]
mod tests {
    use cairn_daemon::config::{GatewayAuth, GatewaySettings};

    use super::Rejection;
    use super::believed_name;
    use crate::request::Params;

    fn simple() -> GatewaySettings {
        GatewaySettings {
            auth: GatewayAuth::Simple,
            ..GatewaySettings::default()
        }
    }

    fn ask(settings: &GatewaySettings, query: &str) -> Result<String, Rejection> {
        believed_name(settings, &Params::parse(query).unwrap())
    }

    #[test]
    fn nobody_is_believed_without_being_told_so() {
        let refused = ask(&GatewaySettings::default(), "user.name=ada").unwrap_err();
        assert!(refused.is_unauthenticated());
        assert!(refused.to_string().contains("Authentication required"));
    }

    #[test]
    fn a_request_without_a_name_is_the_default_users() {
        assert_eq!(ask(&simple(), "user.name=ada").unwrap(), "ada");
        assert_eq!(ask(&simple(), "op=x").unwrap(), "dr.who");
    }

    #[test]
    fn nobody_speaks_for_another() {
        let refused = ask(&simple(), "user.name=ada&doas=root").unwrap_err();
        assert!(matches!(refused, Rejection::Impersonation { .. }));
        assert!(ask(&simple(), "user.name=ada&doas=ada").is_ok());
        let token = ask(&simple(), "delegation=x").unwrap_err();
        assert!(token.is_unauthenticated());
    }
}
