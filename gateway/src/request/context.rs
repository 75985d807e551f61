//! The state that the requests of all protocols share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_accounts::Accounts;
use cairn_client::{ClusterConfig, Error, FileSystem};
use cairn_daemon::audit::AuditLog;
use cairn_daemon::cache::ExpiringCache;
use cairn_daemon::config::GatewaySettings;
use cairn_daemon::telemetry::Metrics as Registry;
use cairn_daemon::{Clock, Tasks};
use cairn_identity::Providers;
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::messages::login::{Credential, LoginGrant, LoginRequest, Vouched};
use futures::future::BoxFuture;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::auth::Tokens;
use super::budget::Budget;
use super::rates::Rates;
use super::{Rejection, Who};
use crate::connection_user;
use crate::datanodes::Datanodes;
use crate::metrics::Metrics;

/// Read ahead for each copy or checksum. Downloads have their own window.
const READ_AHEAD_BYTES: usize = 2 << 20;

/// Uploaded and not yet part of a file, over all uploads, of which one user gets three quarters. The
/// client's default applies between this and `memory_max`.
const IN_FLIGHT_BYTES_MIN: usize = 32 << 20;

/// So many uploads can fill their windows at once.
const FULL_WINDOWS_MIN: usize = 8;

/// Tells whether the namenode of this process leads now.
pub type Leads = Arc<dyn Fn() -> bool + Send + Sync>;

/// Checks whether the node of this process has recovered from its start. An error gives the reason why not.
pub type Readiness = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// What the gateway needs.
#[derive(Clone)]
pub struct GatewayOptions {
    /// The cluster, and as whom to ask it: the superuser, who then asks in the name of others.
    pub cluster: ClusterConfig,
    /// The counters of the daemon that the gateway is part of; it adds its own.
    pub metrics: Registry,
    /// From the daemon's file.
    pub settings: GatewaySettings,
    /// Of a namenode; `None` in a datanode.
    pub leads: Option<Leads>,
    /// Answers `/readyz/node`; `None` for a gateway without a node.
    pub readiness: Option<Readiness>,
    /// The sources of logins; empty in a datanode.
    pub providers: Arc<Providers>,
    /// Serve only this machine, and let each of its users act only under their own name.
    pub is_local: bool,
    /// When the node's certificates expire; `None` for a gateway without a node.
    pub certificates: Option<tokio::sync::watch::Receiver<Option<CertificateExpiry>>>,
}

/// What requests share.
pub(crate) struct Shared {
    options: GatewayOptions,
    bound: SocketAddr,
    tasks: Tasks,
    clock: Clock,
    metrics: Arc<Metrics>,
    accounts: Accounts,
    rates: Rates,
    budget: Budget,
    audit: AuditLog,
    tokens: Tokens,
    /// By principal and client, with the time of the request.
    logins: ExpiringCache<(Vouched, String), (Instant, LoginGrant)>,
    datanodes: Datanodes,
    /// Was given out last.
    number: AtomicU64,
    /// Connected with the first request that needs it: the cluster may come up after us.
    fs: OnceCell<FileSystem>,
}

impl Shared {
    pub(crate) fn new(mut options: GatewayOptions, bound: SocketAddr, tasks: &Tasks) -> Self {
        let default = cairn_protocol::memory::share(16, 32 << 20..=192 << 20);
        let memory_max = options.settings.memory_max.map_or(default, |it| it.bytes());
        let cluster = &mut options.cluster;
        let in_flight = cluster
            .in_flight_bytes_max
            .min(memory_max as usize)
            .max(IN_FLIGHT_BYTES_MIN);
        cluster.read_ahead_bytes = READ_AHEAD_BYTES;
        cluster.in_flight_bytes_max = in_flight;
        cluster.write_window_bytes = cluster.write_window_bytes.min(in_flight / FULL_WINDOWS_MIN);
        let clock = Clock::system();
        Self {
            metrics: Arc::new(Metrics::new(options.metrics.clone())),
            accounts: Accounts::default(),
            rates: Rates::new(options.settings.requests_per_second_max),
            budget: Budget::new(memory_max),
            audit: AuditLog::start(&options.settings.audit_log, tasks),
            options,
            bound,
            tasks: tasks.clone(),
            // Numbers of an earlier life of this process do not come again.
            number: AtomicU64::new(clock.now_ns()),
            clock,
            tokens: Tokens::default(),
            logins: ExpiringCache::default(),
            datanodes: Datanodes::default(),
            fs: OnceCell::new(),
        }
    }

    /// As the superuser.
    pub(crate) async fn fs(&self) -> Result<&FileSystem, Error> {
        self.fs
            .get_or_try_init(|| FileSystem::connect(self.options.cluster.clone()))
            .await
    }

    /// If there has been a connection already.
    pub(crate) fn known_fs(&self) -> Option<&FileSystem> {
        self.fs.get()
    }

    /// A number that this gateway gives nobody else.
    pub(crate) fn fresh_number(&self) -> u64 {
        self.number.fetch_add(1, Ordering::Relaxed)
    }

    /// How links to gateways begin.
    pub(crate) fn scheme(&self) -> &'static str {
        match self.options.cluster.tls {
            Some(_) => "https",
            None => "http",
        }
    }

    /// The scheme that the client has used. Like `Host`, the header only shapes the client's own reply.
    pub(crate) fn scheme_of(&self, headers: &axum::http::HeaderMap) -> &'static str {
        match headers.get("x-forwarded-proto") {
            Some(scheme) if scheme == "https" => "https",
            _ => self.scheme(),
        }
    }

    pub(crate) fn settings(&self) -> &GatewaySettings {
        &self.options.settings
    }

    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub(crate) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub(crate) fn budget(&self, uid: u32) -> Budget {
        self.budget.for_user(uid)
    }

    /// Counts a request against its user's connections and rate limit.
    pub(crate) fn admit(&self, who: &Who) -> Result<(), Rejection> {
        connection_user::claim(who.caller.uid)?;
        self.rates
            .admit(who.caller.uid)
            .map_err(|_| Rejection::TooOften {
                user: who.name.clone(),
                limit: self.settings().requests_per_second_max,
            })
    }

    pub(crate) fn providers(&self) -> &Providers {
        &self.options.providers
    }

    /// Logs in a principal that this gateway has authenticated. Repeats are served from a cache.
    pub(crate) async fn vouch(&self, vouched: Vouched, client: &str) -> Result<LoginGrant, Error> {
        let (key, now) = ((vouched, client.to_owned()), Instant::now());
        if let Some((asked, mut grant)) = self.logins.get(&key) {
            let age_ms = (now - asked).as_millis() as u64;
            if age_ms < grant.valid_for_ms / 4 {
                grant.valid_for_ms -= age_ms;
                return Ok(grant);
            }
        }
        let request = LoginRequest {
            credential: Some(Credential::Vouched(key.0.clone())),
            client: key.1.clone(),
            ..LoginRequest::default()
        };
        let grant = self.fs().await?.login(&request).await?;
        self.logins.insert(key, (now, grant.clone()));
        Ok(grant)
    }

    pub(crate) fn options(&self) -> &GatewayOptions {
        &self.options
    }

    pub(crate) fn audit(&self) -> &AuditLog {
        &self.audit
    }

    /// Whether the namenode of this process leads; `None` in a datanode.
    pub(crate) fn leads(&self) -> Option<bool> {
        self.options.leads.as_ref().map(|leads| leads())
    }

    pub(crate) fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Whether the current connection may claim this uid on a cluster without tokens.
    pub(crate) fn may_claim(&self, uid: u32) -> bool {
        !self.options.is_local || connection_user::may_act_as(uid)
    }

    /// Nobody is believed without a token.
    pub(crate) fn wants_tokens(&self) -> bool {
        self.options.cluster.tls.is_some()
    }

    pub(crate) fn datanodes(&self) -> &Datanodes {
        &self.datanodes
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// Where it listens.
    pub(crate) fn bound(&self) -> SocketAddr {
        self.bound
    }

    /// What people call it: `host:port`.
    pub(crate) fn place(&self) -> String {
        let (bound, host) = (self.bound, &self.options.cluster.host);
        match bound.ip().is_unspecified() && !host.is_empty() {
            true => format!("{host}:{}", bound.port()),
            false => bound.to_string(),
        }
    }

    /// The date, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ns() / 1_000_000
    }
}
