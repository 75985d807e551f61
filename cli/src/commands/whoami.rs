//! `dfs whoami`: the user and the groups with which the cluster checks permissions.

use std::io::Write;

use cairn_protocol::Method;
use cairn_protocol::messages::user_token::{WhoAmIReply, WhoAmIRequest};
use clap::Args;

use super::token::date;
use crate::session::Session;

/// Print your user and groups as the cluster sees them, and the groups that your login dropped.
#[derive(Debug, Args)]
pub(crate) struct Whoami {}

/// Without `with_details`, only the first line is printed.
pub(crate) async fn print(session: &mut Session, with_details: bool) -> anyhow::Result<()> {
    let request = WhoAmIRequest {
        caller: session.fs.asker(),
    };
    let reply: WhoAmIReply = session.fs.internal().call(Method::WhoAmI, &request).await?;
    let (caller, out) = (reply.caller, &mut session.out);
    let mut gids = vec![caller.gid];
    gids.extend(
        caller
            .groups
            .iter()
            .filter(|it| with_details && **it != caller.gid),
    );
    let names = session
        .accounts
        .describe(&session.fs, &[caller.uid], &gids)
        .await?;
    write!(
        out,
        "{} (uid {}, gid {})",
        names.user_name(caller.uid),
        caller.uid,
        caller.gid
    )?;
    if let Some(info) = &reply.token {
        write!(
            out,
            " by token {}, valid until {}",
            info.id,
            date(info.expires_at_ms)
        )?;
    }
    writeln!(out)?;
    if !with_details {
        return Ok(());
    }
    if let Some(scope) = &caller.scope {
        writeln!(out, "scope: {scope}")?;
    }
    let name = reply.token.map(|it| it.name).unwrap_or_default();
    for (label, value) in [
        ("token name", name),
        ("login", reply.source),
        ("subject", reply.subject),
    ] {
        if !value.is_empty() {
            writeln!(out, "{label}: {}", value.escape_debug())?;
        }
    }
    let groups = Vec::from_iter(
        gids.iter()
            .map(|&gid| format!("{} ({gid})", names.group_name(gid))),
    );
    writeln!(out, "groups: {}", groups.join(", "))?;
    for line in reply.dropped_groups {
        writeln!(out, "dropped groups: {line}")?;
    }
    Ok(())
}
