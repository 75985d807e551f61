//! Builds a namenode and wires its parts: the only place that knows all of them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use cairn_daemon::audit::AuditLog;
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_daemon::identity::{DataDir, Uuid};
use cairn_daemon::telemetry::Metrics;
use cairn_daemon::{Clock, Tasks, blocking};
use cairn_identity::Providers;
use cairn_protocol::level;
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::net::{self, Role, TcpListener, Tls};
use cairn_protocol::rpc::{self, ConnectionOptions, Hello, Peers, RpcError, ServerOptions};
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::sync::watch;
use tracing::info;

use crate::config::NamenodeConfig;
use crate::consensus::group::{Group, GroupParts};
use crate::consensus::log_store::{LogOptions, LogStore};
use crate::consensus::room::RoomOptions;
use crate::consensus::state::State;
use crate::controllers::{ControllerOptions, Controllers};
use crate::encryption;
use crate::founding::{Founder, Membership};
use crate::monitor::Monitor;
use crate::recovery::UNFINISHED_NAME;
use crate::removal::{Removal, Removed};
use crate::service::{ClusterCell, Exports, NamenodeService, Parts, Security};

/// Layout of a namenode's directory.
pub(crate) const LAYOUT: u32 = 1;
pub(crate) const KIND: &str = "namenode";

/// What a namenode takes from the world. The simulator gives other ones.
pub struct Doors {
    /// Where identity and Raft log live.
    pub disk: Arc<dyn Disk>,
    /// Where RocksDB's directory is; differs from `config.directory` only if `disk` is simulated.
    pub state_directory: PathBuf,
    /// Disk under `state_directory`.
    pub state_disk: Arc<dyn Disk>,
    /// Time.
    pub clock: Clock,
    /// Seed of everything random.
    pub seed: u64,
    /// Log settings.
    pub log: LogOptions,
    /// Controllers' intervals and limits.
    pub controllers: ControllerOptions,
    /// A socket that listens already, instead of binding `config.listen`: for tests that must know the ports of all members before any
    /// of them starts.
    pub listener: Option<TcpListener>,
    /// The feature level of a cluster that this namenode founds.
    pub founding_level: u32,
}

impl Doors {
    /// The real world, for a namenode in this directory.
    pub fn real(config: &NamenodeConfig) -> Self {
        let mut log = LogOptions::new(rand::rng().next_u64());
        // The reserve is what the log of a full disk goes on in.
        let segment_bytes_max = config.reserve.bytes() / 2;
        log.segment_bytes = log
            .segment_bytes
            .min(segment_bytes_max - segment_bytes_max % 4096);
        Self {
            disk: Arc::new(RealDisk),
            state_directory: config.directory.clone(),
            state_disk: Arc::new(RealDisk),
            clock: Clock::system(),
            seed: rand::rng().next_u64(),
            log,
            controllers: ControllerOptions::default(),
            listener: None,
            founding_level: level::SUPPORTED,
        }
    }
}

/// A running namenode.
#[derive(Clone)]
pub struct Namenode {
    group: Group,
    address: String,
    cluster: ClusterCell,
    founder: Founder,
    metrics: Metrics,
    providers: Arc<Providers>,
    tls: Option<Tls>,
    certificates: watch::Sender<Option<CertificateExpiry>>,
}

impl Namenode {
    /// Opens the directory and serves. Returns when it listens; it may not lead or know a leader yet. With a new directory it
    /// belongs to no cluster, and waits until one is founded with it ([`Namenode::found`]) or it is added to one.
    pub fn start(
        config: NamenodeConfig,
        doors: Doors,
        tasks: &Tasks,
    ) -> BoxFuture<'_, anyhow::Result<Self>> {
        // The box keeps every crate that starts one from compiling all its components again.
        Box::pin(Self::assemble(config, doors, tasks))
    }

    async fn assemble(
        config: NamenodeConfig,
        mut doors: Doors,
        tasks: &Tasks,
    ) -> anyhow::Result<Self> {
        config.validate().context("configuration of the namenode")?;
        let mut rng = StdRng::seed_from_u64(doors.seed);
        let directory = open_directory(&config, &doors, &mut rng).await?;
        let id = directory
            .identity()
            .node
            .context("VERSION has no namenode id")?;
        let listener = match doors.listener.take() {
            Some(listener) => listener,
            None => net::listen(&config.listen)
                .await
                .with_context(|| format!("listen on {}", config.listen))?,
        };
        let bound = listener.local_addr();
        let bound = bound.context("address of the listening socket")?;
        let address = advertised(&config, Some(bound))?;
        let cluster = ClusterCell::default();
        if let Some(Uuid(cluster_id)) = directory.identity().cluster {
            cluster.set(cluster_id);
        }
        let hello = Hello::new("namenode", cluster.get(), id);
        let tls = tls(&config)?;
        let providers = Arc::new(config.security.providers(&address)?);
        if !providers.issuers().is_empty() {
            tasks.component("issuer-keys", |stop| {
                crate::service::refresh_issuer_keys(providers.clone(), stop)
            });
        }
        let options = ConnectionOptions {
            tls: tls.clone(),
            ..ConnectionOptions::default()
        };
        let all_peers = Peers::new(hello, options);
        let peers = all_peers.expecting(Role::Namenode);
        let (log, state) = open_storage(&config, &doors, &directory).await?;
        let group = Group::start(
            GroupParts {
                id,
                log,
                state,
                peers: peers.clone(),
                clock: doors.clock.clone(),
                options: config.group_options(),
                room: RoomOptions {
                    directories: vec![
                        (doors.disk.clone(), config.directory.clone()),
                        (doors.state_disk.clone(), doors.state_directory.clone()),
                    ],
                    reserve_bytes: config.reserve.bytes(),
                },
            },
            tasks,
        )
        .await?;
        let datanode_peers = all_peers.expecting(Role::Datanode);
        let controllers = Controllers::new(
            group.clone(),
            datanode_peers,
            doors.clock.clone(),
            ControllerOptions {
                balance_threshold: config.balance_threshold,
                ..doors.controllers.clone()
            },
            rng.next_u64(),
        );
        controllers.start(tasks);
        let metrics = Metrics::new("namenode");
        let founder = Founder::new(
            config.namenodes.clone(),
            group.clone(),
            peers.clone(),
            address.clone(),
        );
        let removed = Removed::default();
        let (disk, path) = (doors.disk.clone(), config.directory.clone());
        let is_declared = config.declare_encrypted;
        let report = blocking(move || encryption::detect(&*disk, &path, is_declared)).await;
        tasks.component("encryption", |stop| {
            encryption::enforce(group.clone(), report.clone(), stop)
        });
        let monitor = Monitor::new(&config.host, &config.rack).with_encryption(report);
        let exports = Exports::default();
        tasks.component("monitor", |stop| {
            monitor.clone().run(group.clone(), address.clone(), stop)
        });
        tasks.component("handover", |stop| {
            crate::handover::run(group.clone(), controllers.clone(), monitor.clone(), stop)
        });
        tasks.component("backup-exports", |stop| exports.clone().expire(stop));
        let certificates = watch::Sender::new(None);
        let service = NamenodeService::new(
            Parts {
                group: group.clone(),
                controllers,
                clock: doors.clock.clone(),
                address: address.clone(),
                hdfs: config.gateway.hdfs_addresses(&address),
                gateway_ports: config.gateway_ports(),
                s3_root: config.gateway.s3_root.clone(),
                monitor,
                exports,
                certificates: certificates.subscribe(),
                founder: founder.clone(),
                removed: removed.clone(),
                metrics: metrics.clone(),
                recursive_remove_entries_max: config.recursive_remove_entries_max,
                audit_log: (!config.audit_log.is_empty())
                    .then(|| AuditLog::start(&config.audit_log, tasks)),
                stopping: tasks.shutdown_token(),
            },
            cluster.clone(),
        )
        .with_limits(&config)
        .with_security(Security::new(
            &config.security.tls_settings(),
            tls.as_ref(),
        )?)
        .with_logins(&config, providers.clone());
        let service = Arc::new(service);
        tasks.component("subscriptions", |stop| service.clone().route_changes(stop));
        tasks.component("holders", |stop| service.clone().maintain_holders(stop));
        tasks.component("security", |stop| service.clone().maintain_security(stop));
        let shutdown = tasks.shutdown_token();
        let options = ServerOptions {
            connections_max: cairn_daemon::open_files::connections_allowed(config.connections_max),
            tls: tls.clone(),
            is_local: config.security.auth == cairn_protocol::config::Auth::Local,
            ..ServerOptions::default()
        };
        let member = group.clone();
        tasks.component("rpc", |_stop| async move {
            let served = rpc::serve(listener, service, options, shutdown).await;
            member.announce_stop().await;
            served
        });
        let removal = Removal {
            group: group.clone(),
            peers: peers.clone(),
            address: address.clone(),
            namenodes: config.namenodes.clone(),
            cluster: cluster.clone(),
            removed,
        };
        tasks.component("removal", |stop| removal.run(stop));
        let membership = Membership {
            settings: config.cluster,
            level: doors.founding_level,
            group: group.clone(),
            peers,
            address: address.clone(),
            cluster: cluster.clone(),
            directory,
            rng,
        };
        tasks.component("membership", |stop| membership.run(stop));
        info!(namenode = id, address, "namenode listens");
        Ok(Self {
            group,
            address,
            cluster,
            founder,
            metrics,
            tls,
            providers,
            certificates,
        })
    }

    /// Founds a cluster with this namenode and the others that its settings name, unless it belongs to one already. Tells the
    /// cluster's id. What `dfs namenode found` does.
    pub async fn found(&self) -> Result<[u8; 16], RpcError> {
        self.founder.found().await
    }

    /// `host:port` under which others reach it.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Succeeds if it is a sound member that has applied all acknowledged changes, so that another namenode may
    /// stop. The error gives the reason. Cancel-safe.
    pub async fn check_ready(&self) -> Result<(), String> {
        if self.cluster.get().is_none() {
            return Err("this namenode belongs to no cluster yet".to_owned());
        }
        if let Some(fault) = self.group.health().fault() {
            return Err(fault);
        }
        let caught_up = self.group.linearize().await;
        caught_up.map_err(|error| error.failure.message)
    }

    /// Its part in the group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The cluster's id, once it is founded or joined.
    pub fn cluster_id(&self) -> Option<[u8; 16]> {
        self.cluster.get()
    }

    /// What it shows and whom it trusts, if it speaks TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The sources of logins, which its gateway shares.
    pub fn providers(&self) -> &Arc<Providers> {
        &self.providers
    }

    /// Where the owner of the certificate files reports when they expire.
    pub fn certificates(&self) -> &watch::Sender<Option<CertificateExpiry>> {
        &self.certificates
    }

    /// Its counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }
}

/// What this namenode shows and whom it trusts, if its settings want TLS.
fn tls(config: &NamenodeConfig) -> anyhow::Result<Option<Tls>> {
    let Some(files) = config.security.tls_settings().read_for_node()? else {
        return Ok(None);
    };
    Ok(Some(files.tls()?))
}

async fn open_directory(
    config: &NamenodeConfig,
    doors: &Doors,
    rng: &mut StdRng,
) -> anyhow::Result<DataDir> {
    let (disk, path) = (doors.disk.clone(), config.directory.clone());
    let mut rng = StdRng::seed_from_u64(rng.next_u64());
    blocking(move || {
        let mut directory = DataDir::open(disk, &path, KIND, LAYOUT, &mut rng)?;
        if directory.disk().exists(&path.join(UNFINISHED_NAME))? {
            bail!(
                "`dfs namenode recover` did not finish here: empty the directory, and run it again"
            );
        }
        if directory.identity().node.is_none() {
            directory.join_node(random_id(&mut rng))?;
        }
        Ok(directory)
    })
    .await
}

/// Random, so that a namenode whose directory was lost never votes under its old id. 53 bits survive JSON.
pub(crate) fn random_id(rng: &mut impl Rng) -> u64 {
    rng.random_range(1..1 << 53)
}

/// Where others reach this namenode. `bound` is the address of its socket, if it listens already.
pub fn advertised(config: &NamenodeConfig, bound: Option<SocketAddr>) -> anyhow::Result<String> {
    if let Some(address) = &config.advertise {
        return Ok(address.clone());
    }
    let Some(bound) = bound.or_else(|| config.listen.parse().ok()) else {
        return Ok(config.listen.clone());
    };
    if bound.ip().is_unspecified() && config.namenodes.len() > 1 {
        bail!(
            "advertise: needed when a namenode of several listens on {}",
            config.listen
        );
    }
    if bound.ip().is_unspecified() {
        return Ok(format!("127.0.0.1:{}", bound.port()));
    }
    Ok(bound.to_string())
}

async fn open_storage(
    config: &NamenodeConfig,
    doors: &Doors,
    directory: &DataDir,
) -> anyhow::Result<(LogStore, Arc<State>)> {
    let log_path = config.directory.join("log");
    let mut options = doors.log.clone();
    // Once it belongs to a cluster it has a log; a lost log must not be taken for a new one.
    options.must_exist = directory.identity().cluster.is_some();
    let (disk, state_disk) = (doors.disk.clone(), doors.state_disk.clone());
    let (state_directory, store_options) = (doors.state_directory.clone(), config.store_options());
    blocking(move || {
        let log = LogStore::open(disk, &log_path, options).context("open the Raft log")?;
        let state =
            State::open(state_disk, &state_directory, store_options).context("open the state")?;
        Ok((log, Arc::new(state)))
    })
    .await
}
