//! What a cluster with `auth = "tokens"` wants to be shown, from the same variables as `dfs`: `CAIRN_CA` and `CAIRN_TOKEN`.

use std::env;

use anyhow::Context;
use cairn_protocol::net::Tls;
use cairn_protocol::user_token::UserToken;

/// Whom to trust, and who asks.
pub(crate) struct Security {
    pub(crate) tls: Tls,
    pub(crate) token: UserToken,
}

impl Security {
    /// `None` for a cluster that believes everybody.
    pub(crate) fn of_environment() -> anyhow::Result<Option<Self>> {
        let Some(ca) = env::var_os("CAIRN_CA") else {
            return Ok(None);
        };
        let token = env::var("CAIRN_TOKEN").context("CAIRN_TOKEN")?;
        Ok(Some(Self {
            tls: Tls::client(&std::fs::read(ca)?)?,
            token: token.parse()?,
        }))
    }
}
