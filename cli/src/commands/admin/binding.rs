//! `dfs admin binding`: who may log in under each user name.

use std::io::Write;

use cairn_protocol::Method;
use cairn_protocol::messages::binding::{
    BoundIdentity, ListBindingsReply, ListBindingsRequest, SetBindingReply, SetBindingRequest,
};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::output::{Align, Table, print_json};
use crate::session::Session;

/// List and change who may log in under each user name.
///
/// The first login under a name binds it to that issuer and subject.
#[derive(Debug, Subcommand)]
pub(super) enum BindingCommand {
    /// List the bound names.
    #[command(alias = "list")]
    Ls {
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
    },
    /// Give a name, with its files, to this identity. This revokes the user's tokens.
    ///
    /// Of its other identities, only those stay whose providers share names with this one.
    Set(NewBinding),
    /// Let a further identity log in under a name.
    Add(NewBinding),
    /// Let the next login under a name bind it. This revokes the user's tokens.
    Clear {
        /// The user name.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct NewBinding {
    /// The user name.
    name: String,
    /// The issuer's URL, or `kerberos` for the principals that map to the name.
    issuer: String,
    /// The user's ID at the issuer, as a refused login prints it.
    #[arg(allow_hyphen_values = true)]
    subject: Option<String>,
}

impl BindingCommand {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut request = SetBindingRequest::default();
        (request.caller, request.adds) = (session.fs.asker(), matches!(self, Self::Add(_)));
        (request.user, request.identity) = match self {
            Self::Ls { json } => return list(session, json).await,
            Self::Set(it) | Self::Add(it) => (
                it.name,
                Some(BoundIdentity::new(
                    &it.issuer,
                    &it.subject.unwrap_or_default(),
                )),
            ),
            Self::Clear { name } => (name, None),
        };
        let SetBindingReply {
            revoked,
            identities,
            ..
        } = session
            .fs
            .internal()
            .call(Method::SetBinding, &request)
            .await?;
        let all = Vec::from_iter(identities.iter().map(ToString::to_string)).join(" and to ");
        let state = if all.is_empty() {
            "unbound".to_owned()
        } else {
            format!("bound to {all}")
        };
        Ok(writeln!(
            session.out,
            "{} is {state}; tokens revoked: {revoked}",
            request.user
        )?)
    }
}

async fn list(session: &mut Session, json: bool) -> anyhow::Result<()> {
    let (mut request, mut rows) = (ListBindingsRequest::default(), Vec::new());
    request.caller = session.fs.asker();
    loop {
        let page: ListBindingsReply = session
            .fs
            .internal()
            .call(Method::ListBindings, &request)
            .await?;
        if page.bindings.is_empty() {
            break;
        }
        for binding in page.bindings {
            rows.extend(
                binding
                    .identities
                    .into_iter()
                    .map(|it| [binding.user.clone(), it.issuer, it.subject]),
            );
            request.after = binding.user;
        }
    }
    if json {
        let objects = rows.iter().map(
            |[user, issuer, subject]| json!({"user": user, "issuer": issuer, "subject": subject}),
        );
        return Ok(print_json(&mut session.out, &objects.collect())?);
    }
    let mut table = Table::new(&[Align::Left; 3]);
    table.row(["USER", "ISSUER", "SUBJECT"].map(str::to_owned));
    for [user, issuer, subject] in rows {
        table.row([user, issuer, subject.escape_debug().to_string()]);
    }
    Ok(table.print(&mut session.out, "  ")?)
}
