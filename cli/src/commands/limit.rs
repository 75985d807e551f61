//! `dfs limit`: slows a user down.

use std::io::Write;
use std::time::Duration;

use anyhow::ensure;
use cairn_daemon::config::duration;
use cairn_protocol::Method;
use cairn_protocol::messages::load::{RateLimit, RateLimits, RateLimitsRequest};
use clap::Subcommand;
use serde::Serialize;

use crate::output::print_json;
use crate::session::Session;

/// Slow a user down on every interface. Only the superuser can change limits.
#[derive(Debug, Subcommand)]
pub(crate) enum Limit {
    /// Make a user's requests wait when they exceed a rate.
    Set {
        /// The user's name or ID.
        name: String,
        /// Cost per second, as `dfs top` counts it.
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        rate: u32,
        /// End the limit after this time.
        #[arg(long = "for", value_name = "TIME", value_parser = duration::parse)]
        lifetime: Option<Duration>,
    },
    /// List the limits.
    #[command(alias = "list")]
    Ls {
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
    },
    /// Remove a user's limit.
    Clear {
        /// The user's name or ID.
        name: String,
    },
}

#[derive(Serialize)]
pub(super) struct NamedLimit {
    user: String,
    rate: u32,
    until_ms: Option<u64>,
}

impl Limit {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (name, rate, lifetime) = match self {
            Self::Set {
                name,
                rate,
                lifetime,
            } => (name, rate, lifetime),
            Self::Clear { name } => (name, 0, None),
            Self::Ls { json } => {
                let all = fetch(session, None).await?;
                return Ok(match json {
                    true => print_json(&mut session.out, &serde_json::json!(all)),
                    false => print(&mut session.out, &all),
                }?);
            }
        };
        ensure!(lifetime != Some(Duration::ZERO), "--for must be above 0");
        let (accounts, fs) = (&session.accounts, &session.fs);
        let users = accounts.resolve(fs, &[&name], &[], false).await?;
        let mut limit = RateLimit::default();
        (limit.uid, limit.rate) = (users.uid(&name)?, rate);
        limit.until_ms = lifetime.map(|it| it.as_millis().try_into()).transpose()?;
        let all = fetch(session, Some(limit)).await?;
        Ok(print(&mut session.out, &all)?)
    }
}

pub(super) async fn fetch(
    session: &Session,
    change: Option<RateLimit>,
) -> cairn_client::Result<Vec<NamedLimit>> {
    let (fs, mut request) = (&session.fs, RateLimitsRequest::default());
    (request.caller, request.change) = (fs.asker(), change);
    let call = fs.internal().call(Method::RateLimits, &request);
    let RateLimits { limits, .. } = call.await?;
    let uids = Vec::from_iter(limits.iter().map(|it| it.uid));
    let users = session.accounts.describe(fs, &uids, &[]).await?;
    let named = |it: RateLimit| NamedLimit {
        user: users.user_name(it.uid),
        rate: it.rate,
        until_ms: it.until_ms,
    };
    Ok(limits.into_iter().map(named).collect())
}

pub(super) fn print(out: &mut impl Write, all: &[NamedLimit]) -> std::io::Result<()> {
    all.iter().try_for_each(|it| {
        let (user, rate) = (&it.user, it.rate);
        let end = it.until_ms.map_or("cleared".to_owned(), super::token::date);
        writeln!(
            out,
            "User {user} is limited to a cost of {rate}/s until {end}"
        )
    })
}
