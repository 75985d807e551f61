//! `dfs token`: tokens by which users prove who they are.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use cairn_client::{TokenName, TokenWish};
use cairn_daemon::config::duration;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::object::S3Key;
use cairn_protocol::messages::user_token::TokenInfo;
use cairn_protocol::names::UNREGISTERED_ID;
use cairn_roles::authority::write_key;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::output::{Align, Table, print_json};
use crate::scope::ScopeOptions;
use crate::session::{Session, complain};

/// Issue, list, renew and revoke the tokens that authenticate users to a cluster with
/// `auth = "tokens"`.
#[derive(Debug, Args)]
pub(crate) struct Token {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Issue a token, by default for yourself. Only the superuser can issue tokens for other users.
    Issue {
        /// User to issue the token for, by name or ID. An unknown name is added to the cluster's
        /// name table.
        #[arg(value_name = "NAME")]
        bearer: Option<String>,
        /// How long the token is valid unless it is renewed.
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = duration::parse)]
        lifetime: Duration,
        /// How long the token can be renewed.
        #[arg(long, value_name = "TIME", default_value = "168h", value_parser = duration::parse)]
        renewable: Duration,
        #[command(flatten)]
        scope: ScopeOptions,
        /// What the token is for, as `dfs token list` and the audit log show it.
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// Allow the bearer to act as any user, as a mount that serves all users of a machine must.
        #[arg(long)]
        acts_for_others: bool,
        /// Issue an S3 key instead: an access key and its secret, as variables for a shell.
        #[arg(long, conflicts_with = "acts_for_others")]
        s3: bool,
        /// Write the token to this file, readable only by you, instead of printing it.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Issue a delegation token for hdfs:// instead, and write it to this file for
        /// HADOOP_TOKEN_FILE_LOCATION.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["acts_for_others", "s3", "out"])]
        hadoop: Option<PathBuf>,
        /// Another user who may renew and revoke the delegation token, such as yarn.
        #[arg(long, value_name = "NAME", requires = "hadoop")]
        renewer: Option<String>,
    },
    /// List your tokens. The superuser sees all tokens.
    List {
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
    },
    /// Extend a token's lifetime, up to its renewal limit.
    Renew {
        /// Token ID.
        id: u64,
        /// New lifetime, counted from now.
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = duration::parse)]
        lifetime: Duration,
    },
    /// Revoke tokens immediately and permanently.
    Revoke {
        /// Token IDs.
        #[arg(required_unless_present = "user")]
        ids: Vec<u64>,
        /// Without IDs: revoke all tokens, S3 keys and logins of this user, and those that it obtained
        /// as a proxy. The user can log in again unless the KDC or the issuer refuses that.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
    },
    /// Sign future tokens with a new key. Existing tokens stay valid.
    RotateKey {
        /// Also drop the old keys. This revokes every token, S3 key and login, including yours.
        #[arg(long)]
        revoke_old: bool,
    },
    /// Print the identity under which the cluster sees you. `dfs whoami` adds the groups.
    Whoami,
}

impl Token {
    /// Whether `--user` names the owner of the tokens, and not the user to act as.
    pub(crate) fn revokes_by_user(&self) -> bool {
        matches!(&self.command, TokenCommand::Revoke { ids, .. } if ids.is_empty())
    }

    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        match self.command {
            TokenCommand::Issue {
                bearer,
                lifetime,
                renewable,
                scope,
                name,
                acts_for_others,
                s3,
                out,
                hadoop,
                renewer,
            } => {
                let scope = scope.scope()?;
                let bearer = match bearer {
                    Some(name) => bearer_named(session, &name).await?,
                    None => session.fs.who_am_i().await?.0,
                };
                let wish = TokenWish {
                    user: user_name(session, bearer.uid).await?,
                    bearer: Caller { scope, ..bearer },
                    name: name.unwrap_or_default(),
                    lifetime,
                    renewable,
                    acts_for_others,
                };
                if let Some(file) = hadoop {
                    return issue_for_hadoop(session, wish, &renewer.unwrap_or_default(), &file)
                        .await;
                }
                let (token, info) = if s3 {
                    let S3Key { info, secret, .. } = session.fs.issue_s3_key(wish).await?;
                    let id = info.access_key();
                    (
                        format!("export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret}"),
                        info,
                    )
                } else {
                    let (token, info) = session.fs.issue_token(wish).await?;
                    (token.to_string(), info)
                };
                note_if_shortened(&info, lifetime);
                match out {
                    Some(file) => {
                        write_key(&file, &format!("{token}\n"))?;
                        writeln!(
                            session.out,
                            "token {} of {} is in {}",
                            info.id,
                            info.user,
                            file.display()
                        )?;
                    }
                    None => writeln!(session.out, "{token}")?,
                }
            }
            TokenCommand::List { json } => list(session, json).await?,
            TokenCommand::Renew { id, lifetime } => {
                let info = session.fs.renew_token(TokenName::Id(id), lifetime).await?;
                let until = date(info.expires_at_ms);
                writeln!(session.out, "token {id} is valid until {until}")?;
            }
            TokenCommand::RotateKey { revoke_old } => {
                let count = session.fs.rotate_token_key(revoke_old).await?;
                writeln!(
                    session.out,
                    "new tokens are signed with a new key; tokens revoked: {count}"
                )?;
            }
            TokenCommand::Revoke {
                ids,
                user: Some(user),
            } if ids.is_empty() => revoke_user(session, &user).await?,
            TokenCommand::Revoke { ids, .. } => {
                for id in ids {
                    let revoked = session.fs.revoke_token(TokenName::Id(id)).await;
                    if let Some(info) = session.check(revoked) {
                        writeln!(session.out, "token {id} of {} is revoked", info.user)?;
                    }
                }
            }
            TokenCommand::Whoami => super::whoami::print(session, false).await?,
        }
        Ok(())
    }
}

fn note_if_shortened(info: &TokenInfo, lifetime: Duration) {
    if u128::from(info.expires_at_ms.saturating_sub(info.issued_at_ms)) < lifetime.as_millis() {
        complain(format_args!(
            "note: the token ends at {}, because the token or login that issued it does",
            date(info.expires_at_ms)
        ));
    }
}

/// Hadoop's clients look a token up by the nameservice, or by a namenode's name or IP address.
async fn issue_for_hadoop(
    session: &mut Session,
    wish: TokenWish,
    renewer: &str,
    file: &Path,
) -> anyhow::Result<()> {
    let mut services = BTreeSet::from(["ha-hdfs:cairn".to_owned()]);
    for namenode in session.fs.status_summary().await?.namenodes {
        let address = namenode.hdfs_rpc_address;
        if address.is_empty() {
            complain(format_args!(
                "note: the namenode at {} does not answer, or has no Hadoop RPC port",
                namenode.address
            ));
            continue;
        }
        services.extend(
            tokio::net::lookup_host(&address)
                .await
                .into_iter()
                .flatten()
                .map(|it| it.to_string()),
        );
        services.insert(address);
    }
    let lifetime = wish.lifetime;
    let grant = session.fs.issue_delegation_token(wish, renewer).await?;
    note_if_shortened(&grant.info, lifetime);
    write_key(
        file,
        &cairn_gateway::hadoop_credentials(&grant, &Vec::from_iter(services)),
    )?;
    Ok(writeln!(
        session.out,
        "token {} of {} is in {}",
        grant.info.id,
        grant.info.user,
        file.display()
    )?)
}

/// A user whose account was deleted is still found by the name in the tokens.
async fn revoke_user(session: &mut Session, user: &str) -> anyhow::Result<()> {
    anyhow::ensure!(
        !user.contains([':', ',', '/']),
        "`{user}` is not a user name; from an OIDC claim it becomes `{}`, and `dfs token list` shows all names",
        cairn_identity::oidc::escape_name(user)
    );
    let uid = Some(session.accounts.caller(&session.fs, user).await?.uid)
        .filter(|it| *it != UNREGISTERED_ID);
    let count = session.fs.revoke_user_tokens(user, uid).await?;
    anyhow::ensure!(
        count > 0 || uid.is_some(),
        "there is no user `{user}`, and no valid token has that name"
    );
    Ok(writeln!(session.out, "tokens of {user} revoked: {count}")?)
}

/// The ids of the user that a token is for. Adds an unknown name, unless the token will be refused.
async fn bearer_named(session: &Session, name: &str) -> anyhow::Result<Caller> {
    let known = session.accounts.caller(&session.fs, name).await?;
    if known.uid != UNREGISTERED_ID || !session.is_authenticated {
        return Ok(known);
    }
    session.fs.register_names(&[name], &[]).await?;
    let added = session.accounts.caller(&session.fs, name).await?;
    complain(format_args!(
        "note: user `{name}` was unknown; added it to the cluster's name table with id {}",
        added.uid
    ));
    Ok(added)
}

pub(super) async fn user_name(session: &Session, uid: u32) -> anyhow::Result<String> {
    let users = session.accounts.describe(&session.fs, &[uid], &[]).await?;
    Ok(users.user_name(uid))
}

async fn list(session: &mut Session, json: bool) -> anyhow::Result<()> {
    let (mut all, mut after) = (Vec::new(), Some(0));
    while let Some(after_id) = after {
        let (page, next) = session
            .fs
            .list_tokens(after_id)
            .await
            .context("list tokens")?;
        all.extend(page);
        after = next;
    }
    if json {
        let all = all.iter().map(object).collect();
        return Ok(print_json(&mut session.out, &Value::Array(all))?);
    }
    let mut table = Table::new(&[
        Align::Right,
        Align::Left,
        Align::Left,
        Align::Left,
        Align::Left,
        Align::Left,
        Align::Left,
        Align::Left,
    ]);
    table.row(
        [
            "ID",
            "USER",
            "ISSUED",
            "EXPIRES",
            "RENEWABLE UNTIL",
            "STATE",
            "NAME",
            "SCOPE",
        ]
        .map(str::to_owned),
    );
    for info in &all {
        table.row([
            info.id.to_string(),
            info.user.clone(),
            date(info.issued_at_ms),
            date(info.expires_at_ms),
            date(info.renewable_until_ms),
            state(info),
            info.name.escape_debug().to_string(),
            info.bearer
                .scope
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
        ]);
    }
    Ok(table.print(&mut session.out, "  ")?)
}

fn state(info: &TokenInfo) -> String {
    match (info.revoked, info.acts_for_others) {
        (true, _) => "revoked".to_owned(),
        (false, true) => "acts for others".to_owned(),
        (false, false) if info.is_s3_key => "S3 key".to_owned(),
        (false, false) => String::new(),
    }
}

fn object(info: &TokenInfo) -> Value {
    let scope = info.bearer.scope.clone().unwrap_or_default();
    json!({
        "id": info.id,
        "name": info.name,
        "paths": Vec::from_iter(scope.paths.iter().map(|it| String::from_utf8_lossy(it))),
        "read_only": scope.is_read_only,
        "user": info.user,
        "uid": info.bearer.uid,
        "gid": info.bearer.gid,
        "groups": info.bearer.groups,
        "acts_for_others": info.acts_for_others,
        "issued_at_ms": info.issued_at_ms,
        "expires_at_ms": info.expires_at_ms,
        "renewable_until_ms": info.renewable_until_ms,
        "revoked": info.revoked,
        "s3": info.is_s3_key,
    })
}

pub(super) fn date(ms: u64) -> String {
    let at = i64::try_from(ms).map(|ms| jiff::Timestamp::from_second(ms / 1000));
    match at {
        Ok(Ok(at)) => at.to_string(),
        _ => ms.to_string(),
    }
}
