//! `dfs console`: a link to the web console.

use std::io::Write;
use std::time::Duration;

use cairn_client::TokenWish;
use clap::Args;

use super::token::user_name;
use crate::session::Session;

const SIGN_IN_LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// Print a link to the web console.
///
/// On a secured cluster, the link signs you in for 12 hours. It works once, within five minutes.
#[derive(Debug, Args)]
pub(crate) struct Console {}

impl Console {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (bearer, _) = session.fs.who_am_i().await?;
        let wish = TokenWish {
            user: user_name(session, bearer.uid).await?,
            bearer,
            lifetime: SIGN_IN_LIFETIME,
            renewable: SIGN_IN_LIFETIME,
            acts_for_others: false,
            name: String::new(),
        };
        let link = session.fs.issue_console_link(wish).await?;
        Ok(writeln!(session.out, "{link}")?)
    }
}
