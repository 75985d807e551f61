//! One call: finds its method and its user, runs it, and records it in metrics and the audit log.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::normalise;
use cairn_daemon::config::GatewayFollower;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::login::LoginGrant;
use md5::{Digest, Md5};
use tokio::time::Instant;

use super::login::Identity;
use super::methods::{Kind, METHODS, dispatch};
use crate::hadoop::{Exception, Refusal, Result, User, shown};
use crate::hdfs::HdfsState;
use crate::hdfs::block_token::{BlockTokens, Mode};
use crate::hdfs::connection::decode;
use crate::hdfs::locations::Gateways;
use crate::hdfs::messages::common::BlockGrant;
use crate::hdfs::messages::rpc::{MethodHeader, RpcRequestHeader};
use crate::request::budget::{PAGE_BYTES, Share};
use crate::request::{Entry, Who, auth};

/// A call as it arrived.
pub(super) struct Request {
    shared: Arc<HdfsState>,
    user: Arc<Identity>,
    from: SocketAddr,
    method: MethodHeader,
    message: Bytes,
    /// The client id and the call id, which a retry repeats; `None` if the client has no id.
    retry_id: Option<Vec<u8>>,
    is_java: bool,
}

/// What a method works with.
pub(super) struct Call {
    pub(super) state: Arc<HdfsState>,
    pub(super) user: User,
    /// `None` without security.
    pub(super) login: Option<Arc<LoginGrant>>,
    /// The connection was authenticated by Kerberos.
    pub(super) has_ticket: bool,
    pub(super) from: SocketAddr,
    /// The client is Hadoop's own, the only one that counts its retries.
    pub(super) is_java: bool,
    kind: Kind,
    /// For the audit log: the paths that the method has checked, and what it sets.
    paths: Vec<String>,
    pub(super) details: Option<String>,
}

impl Call {
    /// Checks a path of the request, and resolves `/.reserved`.
    pub(super) async fn path(&mut self, path: &str) -> Result<Vec<u8>> {
        let text = shown(path.as_bytes());
        let is_invalid = normalise(path.as_bytes())
            .is_err_and(|failure| failure.code == ErrorCode::InvalidArgument);
        if is_invalid || !path.starts_with('/') {
            return Err(Refusal::new(
                Exception::InvalidPath,
                format!("Invalid path name {text}. Absolute path required, without \"..\" or NUL"),
            ));
        }
        self.paths.push(text);
        self.user
            .resolve_subject(path.as_bytes(), self.kind == Kind::Change)
            .await
    }

    /// The user who is about to create `path`, with an id and HDFS's rule for groups.
    pub(super) async fn creator(&self, path: &[u8]) -> Result<User> {
        let mut user = self.user.clone();
        let mut who = Who {
            name: user.name.clone(),
            caller: user.caller.clone(),
            by_proxy: false,
            real_user: None,
            token: Default::default(),
        };
        who.prepare_to_create(&user.shared, path)
            .await
            .map_err(|error| user.fail(error))?;
        user.fs = user
            .fs
            .on_behalf_of(who.caller.clone())
            .with_inherited_group();
        user.caller = who.caller;
        Ok(user)
    }

    pub(super) async fn block_tokens(
        &self,
        file: &Attributes,
        grant: BlockGrant,
        mode: Mode,
    ) -> Result<BlockTokens> {
        BlockTokens::new(&self.state, self.login.as_deref(), file, grant, mode).await
    }

    pub(super) async fn gateways(&self) -> Result<Gateways> {
        Gateways::new(&self.user, self.from.ip()).await
    }
}

impl Request {
    pub(super) fn new(
        shared: &Arc<HdfsState>,
        user: &Arc<Identity>,
        from: SocketAddr,
        header: &RpcRequestHeader,
        mut body: Bytes,
    ) -> io::Result<Self> {
        Ok(Self {
            shared: Arc::clone(shared),
            user: Arc::clone(user),
            from,
            method: decode(&mut body)?,
            message: body,
            retry_id: (header.client_id.len() == 16)
                .then(|| [header.client_id.as_slice(), &header.call_id.to_be_bytes()].concat()),
            is_java: header.retry_count.is_some_and(|count| count >= 0),
        })
    }

    /// The response message, with its length, and the memory for it.
    pub(super) async fn run(self) -> (Result<Vec<u8>>, Share) {
        let began = Instant::now();
        let method = METHODS.iter().find(|(name, _)| *name == self.method.method);
        let (name, kind) = method.copied().unwrap_or(("unknown", Kind::Query));
        let call = self.admit(name, kind).await;
        let is_listing =
            name.ends_with("Listing") || matches!(name, "getSnapshotDiffReport" | "listOpenFiles");
        let share = match &call {
            Ok(call) if is_listing => call.user.budget().reserve(PAGE_BYTES).await,
            _ => Share::default(),
        };
        let (result, paths, details) = match call {
            Ok(mut call) => (
                dispatch(&self.method, &mut call, self.message).await,
                call.paths,
                call.details,
            ),
            Err(refusal) => (Err(refusal), Vec::new(), None),
        };
        let result = result.map_err(|refusal| match name {
            // The request key makes a retry safe.
            _ if refusal.exception == Exception::OutcomeUnknown && self.retry_id.is_some() => {
                Refusal::new(Exception::Retriable, refusal.message)
            }
            "create" | "mkdirs" | "rename" | "rename2" => refusal,
            _ => refusal.for_lookup(),
        });
        let failed = result.as_ref().err().map(|refusal| refusal.exception);
        let took = began.elapsed();
        self.shared
            .metrics()
            .hdfs
            .request(name, failed.map(Exception::name), took);
        if kind == Kind::Change
            || (kind == Kind::Token && self.shared.wants_tokens())
            || matches!(
                failed,
                Some(
                    Exception::AccessControl
                        | Exception::SnapshotAccessControl
                        | Exception::Security
                )
            )
        {
            let (path, others) = paths
                .split_first()
                .map_or(("", &[][..]), |(path, others)| (path, others));
            let destination = others.join(",");
            let (user, real_user, token) = self.user.names();
            let entry = Entry {
                time_ms: self.shared.now_ms(),
                user: &user,
                real_user: real_user.as_deref(),
                token: &token,
                from: self.from,
                operation: name,
                path,
                destination: Some(destination.as_str()).filter(|text| !text.is_empty()),
                details: details.as_deref(),
                status: failed.map_or(200, |exception| exception.status().as_u16()),
                outcome: failed.map_or("ok", Exception::name),
                duration_ms: took.as_secs_f64() * 1000.0,
            };
            entry.write(&self.shared);
        }
        (result, share)
    }

    async fn admit(&self, name: &str, kind: Kind) -> Result<Call> {
        let (shared, settings) = (&self.shared, self.shared.settings());
        if settings.follower == GatewayFollower::Standby && shared.leads() == Some(false) {
            return Err(Refusal::standby(name));
        }
        let (who, login) = match &*self.user {
            Identity::Claimed(name) => (auth::named(shared, name.clone()).await?, None),
            Identity::Token(login) | Identity::Kerberos(login, _) => {
                let grant = login.grant();
                (Who::of(&grant), Some(grant))
            }
        };
        shared.admit(&who)?;
        let mut user = User::new(shared, who.name, who.caller).await?;
        if let Some(retry_id) = self.retry_id.as_ref().filter(|_| kind == Kind::Change) {
            // With the message in the key, a client that reuses its ids gets no other call's outcome.
            let key = Md5::new()
                .chain_update(retry_id)
                .chain_update(name)
                .chain_update(&self.message);
            user.request_key = Some(key.finalize().into());
        }
        Ok(Call {
            login,
            has_ticket: matches!(*self.user, Identity::Kerberos(..)),
            state: Arc::clone(shared),
            user,
            from: self.from,
            is_java: self.is_java,
            kind,
            paths: Vec::new(),
            details: None,
        })
    }
}
