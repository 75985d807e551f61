//! The links of `dfs console`. The code in a link stands for a token, once and for a few minutes,
//! so no lasting token enters a URL. Only the leader's memory has the codes.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::LoginGrant;
use cairn_protocol::rpc::{Reply, Request, RpcError};
use tokio::time::Instant;

use crate::config::NamenodeConfig;
use crate::service::NamenodeService;
use crate::service::principal::Principal;
use crate::service::tokens::TokenKind;

const CODE_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct ConsoleLinks {
    /// Empty without an HTTP port.
    url: String,
    /// The id of each code's token, and when it was issued. The limits on tokens bound their number.
    codes: Mutex<BTreeMap<String, (u64, Instant)>>,
}

impl ConsoleLinks {
    pub(super) fn new(config: &NamenodeConfig, address: &str) -> Self {
        let host = address.rsplit_once(':').map_or(address, |it| it.0);
        let scheme = match config.security.auth {
            cairn_protocol::config::Auth::Tokens => "https",
            _ => "http",
        };
        let url = match (
            config.gateway.public_url.trim_end_matches('/'),
            config.http.rsplit_once(':'),
        ) {
            (_, None) => String::new(),
            ("", Some((_, port))) => format!("{scheme}://{host}:{port}/"),
            (public, _) => format!("{public}/"),
        };
        Self {
            url,
            codes: Mutex::default(),
        }
    }

    fn current_codes(&self) -> MutexGuard<'_, BTreeMap<String, (u64, Instant)>> {
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        codes.retain(|_, (_, issued)| issued.elapsed() < CODE_LIFETIME);
        codes
    }
}

impl NamenodeService {
    pub(in crate::service) async fn issue_console_link(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let links = &self.logins.console;
        if links.url.is_empty() {
            let message = format!(
                "the namenode at {} has no console, because `http` is empty",
                self.address
            );
            return Err(RpcError::new(ErrorCode::NotSupported, message));
        }
        if matches!(principal, Principal::Believed | Principal::Local(_)) {
            return Ok(Reply::new(&links.url));
        }
        let (_, token) = self
            .issue(principal, request.decode()?, TokenKind::Plain)
            .await?;
        let code = uuid::Uuid::new_v4().simple().to_string();
        links
            .current_codes()
            .insert(code.clone(), (token.id, Instant::now()));
        Ok(Reply::new(&format!("{}#code={code}", links.url)))
    }

    pub(super) fn redeem_console_code(&self, code: &str) -> Result<LoginGrant, RpcError> {
        let found = self.logins.console.current_codes().remove(code);
        let message = "the link has been used, or has expired: run `dfs console` again";
        let (id, _) = found.ok_or_else(|| RpcError::new(ErrorCode::Unauthenticated, message))?;
        self.grant(id, false)
    }
}
