//! Builds and wires a datanode: the only place that knows all of its parts.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::storage::StorageClass;
use futures::future::BoxFuture;
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use cairn_daemon::clock::Clock;
use cairn_daemon::disk::Disk;
use cairn_daemon::identity::Uuid;
use cairn_daemon::telemetry::Metrics as Registry;
use cairn_daemon::{Tasks, blocking};
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::MetricsReply;
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::net::{self, Role, TcpListener, Tls};
use cairn_protocol::rpc::{
    ConnectionOptions, FramedStream, Hello, Peer, Peers, Reply, Request, RpcError, ServerOptions,
    Service, serve,
};
use cairn_protocol::{ErrorCode, Failure, Method, memory};

use crate::changes::Changes;
use crate::chunk_store::{ChunkStore, Volume, VolumeOptions};
use crate::cluster::Cluster;
use crate::config::DatanodeConfig;
use crate::error::DatanodeError;
use crate::metrics::Metrics;
use crate::replicas::{LAST_SYNC_MAX, Replicas};
use crate::report::{Commands, Introduction, Leader, Readiness, Reporter, Reports, mark};
use crate::scrubber::Scrubber;
use crate::transfer::{self, Budget, Copies, Decoder, Encoder, ReadQueue, Transfer};
use crate::volumes::{Volumes, set_journaled};

/// Time between syncs of open replicas until the cluster has said, and bounds for what it says.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
const SYNC_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A running datanode. Stops with the [`Tasks`] that it was started in; killing it instead loses nothing acknowledged.
#[derive(Clone, Debug)]
pub struct Datanode {
    address: String,
    host: String,
    bound: SocketAddr,
    registered: Arc<watch::Sender<Option<DatanodeId>>>,
    readiness: Arc<Readiness>,
    store: Arc<ChunkStore>,
    metrics: Arc<Metrics>,
    tls: Option<Tls>,
    certificates: watch::Sender<Option<CertificateExpiry>>,
}

impl Datanode {
    /// Opens the volumes, listens, and starts everything else in `tasks`. Returns as soon as connections are accepted;
    /// registration goes on in the background. `rng` gives new volumes their ids and this process its nonce.
    pub fn start(
        config: DatanodeConfig,
        disk: Arc<dyn Disk>,
        tasks: &Tasks,
        rng: StdRng,
    ) -> BoxFuture<'_, Result<Self, DatanodeError>> {
        // The box keeps every crate that starts one from compiling all its components again.
        Box::pin(Self::assemble(config, disk, tasks, rng))
    }

    async fn assemble(
        config: DatanodeConfig,
        disk: Arc<dyn Disk>,
        tasks: &Tasks,
        mut rng: StdRng,
    ) -> Result<Self, DatanodeError> {
        config.validate()?;
        let tls = tls(&config)?;
        let (volumes, mut rng) = {
            let options = VolumeOptions {
                reserve_bytes: config.reserve.bytes(),
                disk_timeout: config.disk_timeout,
                // The caches of all volumes together take at most an eighth of the memory.
                index_cache_bytes: memory::share(
                    8 * config.volumes.len() as u64,
                    4 << 20..=64 << 20,
                ) as usize,
                ..VolumeOptions::default()
            };
            let (paths, adopt) = (config.volumes.clone(), config.adopt);
            let is_declared = config.declare_encrypted;
            let opened = move || {
                let mut volumes = Volumes::open(&disk, &paths, options, adopt, &mut rng);
                if let Ok(volumes) = &mut volumes {
                    volumes.detect_encryption(&*disk, &paths, is_declared);
                }
                (volumes, rng)
            };
            let (volumes, rng) = blocking(opened).await;
            (Arc::new(volumes?), rng)
        };
        let opened = Arc::clone(&volumes);
        let last_mark = blocking(move || mark::load(&opened)).await;
        let listener = listen(&config.listen).await?;
        let bound = listener
            .local_addr()
            .map_err(|source| DatanodeError::Listen {
                address: config.listen.clone(),
                source,
            })?;
        let introduction = introduction(&config, bound.port(), rng.fork());
        let parts = Parts::new(&config, &volumes, &introduction, tls.clone(), tasks);
        let datanode = Self {
            address: introduction.address.clone(),
            host: introduction.host.clone(),
            bound,
            registered: Arc::new(watch::Sender::new(None)),
            readiness: Arc::default(),
            store: Arc::clone(&volumes.store),
            metrics: Arc::clone(&parts.transfer.metrics),
            tls: tls.clone(),
            certificates: watch::Sender::new(None),
        };
        let reporter = Reporter {
            introduction,
            interval: config.heartbeat_interval,
            leader: Leader::new(
                parts.peers.expecting(Role::Namenode),
                config.namenodes.clone(),
            ),
            volumes,
            transfer: parts.transfer.clone(),
            scrubber: Arc::clone(&parts.scrubber),
            reports: Reports::default(),
            known_failed: BTreeSet::new(),
            mark: watch::Sender::new(last_mark),
            registered: Arc::clone(&datanode.registered),
            readiness: Arc::clone(&datanode.readiness),
            certificates: datanode.certificates.subscribe(),
        };
        parts.run(&config, listener, reporter, rng, tasks);
        tracing::info!(address = datanode.address, %bound, volumes = config.volumes.len(), "datanode started");
        Ok(datanode)
    }

    /// `host:port` under which others reach it.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Name of its machine.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Where it listens.
    pub fn bound(&self) -> SocketAddr {
        self.bound
    }

    /// Waits until it has registered with the leader; its number.
    pub async fn registered(&self) -> DatanodeId {
        let mut watching = self.registered.subscribe();
        let id = watching
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|id| *id);
        id.expect("the sender lives as long as we do, and waited for some id")
    }

    /// Succeeds if it has reported all replicas since it started, those that it lost are repaired, and
    /// the leader answered its last heartbeat.
    pub fn check_ready(&self) -> Result<(), String> {
        self.readiness.check()
    }

    /// What it shows and whom it trusts, if it speaks TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Where the owner of the certificate files reports when they expire.
    pub fn certificates(&self) -> &watch::Sender<Option<CertificateExpiry>> {
        &self.certificates
    }

    /// Its replicas, for tests and tools in the same process. Blocks, as every call on it does.
    pub fn store(&self) -> &Arc<ChunkStore> {
        &self.store
    }

    /// Its metrics, for others to add theirs and to show all.
    pub fn metrics(&self) -> &Registry {
        self.metrics.registry()
    }
}

/// What the components share.
struct Parts {
    transfer: Transfer,
    peers: Peers,
    scrubber: Arc<Scrubber>,
    tls: Option<Tls>,
    commands: Commands,
    volumes: Arc<Volumes>,
}

impl Parts {
    fn new(
        config: &DatanodeConfig,
        volumes: &Arc<Volumes>,
        introduction: &Introduction,
        tls: Option<Tls>,
        tasks: &Tasks,
    ) -> Self {
        let metrics = Arc::new(Metrics::new());
        let cluster = Arc::new(Cluster::default());
        // A recovered cluster has another id, and would refuse the connection.
        let hello = cluster.hello(volumes.cluster().filter(|_| !config.adopt).map(|id| id.0));
        let options = ConnectionOptions {
            tls,
            ..ConnectionOptions::default()
        };
        let peers = Peers::new(hello, options.clone());
        let changes = Arc::new(Changes::default());
        let replicas = Replicas::new(Arc::clone(&volumes.store), changes, Arc::clone(&metrics));
        let copies_max = config.copies_max as usize;
        let copies = Copies::new(
            tasks,
            replicas.clone(),
            peers.expecting(Role::Datanode),
            Arc::clone(&metrics),
            copies_max,
            config.disk_timeout,
        );
        let scrubber = Scrubber::new(
            replicas.clone(),
            Arc::clone(&metrics),
            config.effective_scrub_rate(),
            Clock::system(),
        );
        let reads = ReadQueue::new(replicas.clone(), config.reads_max);
        let transfer = Transfer {
            cluster,
            replicas,
            budget: Budget::new(
                config.write_streams_max as usize,
                config.write_memory.bytes(),
            ),
            disk_timers: transfer::DiskTimers::default(),
            reads,
            metrics,
            downstream: transfer::downstream_options(options.tls.clone()),
            shutdown: tasks.shutdown_token(),
        };
        let commands = Commands::new(
            transfer.clone(),
            copies,
            Encoder::new(transfer.clone(), peers.expecting(Role::Datanode)),
            config.disk_timeout,
            introduction.boot_nonce.clone(),
        );
        Self {
            transfer,
            peers,
            scrubber: Arc::new(scrubber),
            tls: options.tls,
            commands,
            volumes: Arc::clone(volumes),
        }
    }

    /// Starts the components, those that others build on first.
    fn run(
        self,
        config: &DatanodeConfig,
        listener: TcpListener,
        reporter: Reporter,
        rng: StdRng,
        tasks: &Tasks,
    ) {
        let Self {
            transfer,
            commands,
            volumes,
            tls,
            scrubber,
            peers,
        } = self;
        let (replicas, cluster) = (transfer.replicas.clone(), Arc::clone(&transfer.cluster));
        tasks.component("replica sync", |stop| {
            sync_open_replicas(replicas, cluster, volumes.uuid, stop)
        });
        tasks.component("scrubber", |stop| scrubber.run(rng, stop));
        let keep = mark::keep(Arc::clone(&volumes.store), reporter.mark.subscribe());
        tasks.component("log mark", |stop| async move {
            stop.run_until_cancelled(keep).await;
            stop.cancelled().await;
            Ok::<_, DatanodeError>(())
        });
        // Heartbeats invite work, so they end when the shutdown begins. Namenodes of the same process stop answering then, too.
        tasks.component("heartbeat", |_| reporter.run(tasks.shutdown_token()));
        let namenodes = Leader::new(peers.expecting(Role::Namenode), config.namenodes.clone());
        let service = Arc::new(DatanodeService {
            decoder: Decoder::new(&transfer, peers.expecting(Role::Datanode), namenodes),
            transfer,
            commands,
            volumes,
            tls: tls.clone(),
        });
        let shutdown = tasks.shutdown_token();
        let options = ServerOptions {
            connections_max: cairn_daemon::open_files::connections_allowed(config.connections_max),
            tls,
            is_local: config.security.auth == cairn_protocol::config::Auth::Local,
            ..ServerOptions::default()
        };
        tasks.component("server", |_| serve(listener, service, options, shutdown));
    }
}

/// What this datanode shows and whom it trusts, if its settings want TLS.
pub(crate) fn tls(config: &DatanodeConfig) -> Result<Option<Tls>, DatanodeError> {
    let bad = |error: &dyn std::fmt::Display| DatanodeError::Config(error.to_string());
    let files = config.security.read_for_node();
    let Some(files) = files.map_err(|error| bad(&error))? else {
        return Ok(None);
    };
    let tls = files.tls();
    tls.map(Some).map_err(|error| bad(&error))
}

async fn listen(address: &str) -> Result<TcpListener, DatanodeError> {
    net::listen(address)
        .await
        .map_err(|source| DatanodeError::Listen {
            address: address.to_owned(),
            source,
        })
}

/// Bounds what power loss can take: what open replicas hold is synced every few seconds, as the cluster's settings say. No volume waits
/// for the disk of another.
async fn sync_open_replicas(
    replicas: Replicas,
    cluster: Arc<Cluster>,
    uuid: Uuid,
    stop: CancellationToken,
) -> Result<(), DatanodeError> {
    let volumes = || replicas.volumes().iter();
    let syncs = async {
        join_all(volumes().map(|volume| sync_regularly(volume, &cluster, &stop))).await;
        // A clean stop leaves nothing to the power.
        replicas.sync_before_stop().await;
    };
    let journals = volumes().map(|volume| keep_journal(volume, uuid, &cluster, &stop));
    tokio::join!(syncs, join_all(journals));
    Ok(())
}

/// Gives a volume a journal from the first heartbeat until `stop`.
async fn keep_journal(
    volume: &Arc<Volume>,
    uuid: Uuid,
    cluster: &Cluster,
    stop: &CancellationToken,
) {
    let set = |is_journaled| {
        let volume = Arc::clone(volume);
        blocking(move || set_journaled(&volume, uuid, is_journaled))
    };
    let keep = async {
        let allowed = stop.run_until_cancelled(cluster.journals_allowed.cancelled());
        if allowed.await.is_some() {
            set(true).await;
            stop.cancelled().await;
        }
        set(false).await;
    };
    // The next start replays the journal of a disk that does not respond.
    tokio::select! {
        biased;
        () = keep => {}
        () = async { stop.cancelled().await; sleep(LAST_SYNC_MAX).await } => {}
    }
}

async fn sync_regularly(volume: &Arc<Volume>, cluster: &Cluster, stop: &CancellationToken) {
    loop {
        let told = cluster
            .known()
            .map(|known| known.settings.datanode_sync_interval_ms);
        let interval = match told {
            Ok(milliseconds) if milliseconds > 0 => Duration::from_millis(milliseconds),
            _ => SYNC_INTERVAL,
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = sleep(interval.max(SYNC_INTERVAL_MIN)) => {}
        }
        let volume = Arc::clone(volume);
        let synced = blocking(move || volume.sync_all_open());
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // One that fails at it is withdrawn, and shows in its status.
            _ = synced => {}
        }
    }
}

fn introduction(config: &DatanodeConfig, port: u16, mut rng: StdRng) -> Introduction {
    let mut boot_nonce = vec![0; 16];
    rng.fill_bytes(&mut boot_nonce);
    let address = advertised(config, port);
    Introduction {
        http_address: advertised_http(config, &address),
        hdfs_data_address: config.gateway.hdfs_addresses(&address).data,
        address,
        host: host(config),
        rack: config.rack.clone(),
        is_ssd: config.class.parse() == Ok(StorageClass::Ssd),
        boot_nonce,
    }
}

/// Where others reach us: as configured, with the port that was really bound in place of port 0.
pub fn advertised(config: &DatanodeConfig, port: u16) -> String {
    if let Some((name, configured)) = config.advertise.rsplit_once(':') {
        return if configured == "0" {
            format!("{name}:{port}")
        } else {
            config.advertise.clone()
        };
    }
    let listening = config.listen.rsplit_once(':').map_or("", |(name, _)| name);
    match listening {
        "" | "0.0.0.0" | "[::]" => format!("{}:{port}", host(config)),
        name => format!("{name}:{port}"),
    }
}

/// Where HTTP clients reach us: as configured, else on the machine that others reach us at.
fn advertised_http(config: &DatanodeConfig, address: &str) -> String {
    if config.http.is_empty() || !config.http_advertise.is_empty() {
        return config.http_advertise.clone();
    }
    let (listening, port) = config.http.rsplit_once(':').unwrap_or_default();
    let host = match listening {
        "" | "0.0.0.0" | "[::]" => address.rsplit_once(':').map_or("", |(name, _)| name),
        name => name,
    };
    format!("{host}:{port}")
}

/// The machine's name: as configured, or else as the kernel has it.
fn host(config: &DatanodeConfig) -> String {
    if !config.host.is_empty() {
        return config.host.clone();
    }
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}

/// Whose certificate a method needs where connections have certificates; the others go by the token in the request.
fn needed_role(method: Method) -> Option<Role> {
    matches!(method, Method::Instruct | Method::Metrics).then_some(Role::Namenode)
}

fn refuse(peer: &Peer, method: u16, role: Role) -> RpcError {
    let from = peer.address.as_str();
    tracing::info!(target: "audit", from, operation = method, outcome = "Unauthenticated", "refused");
    let message = format!("method {method} needs the certificate of a {}", role.name());
    RpcError::new(ErrorCode::Unauthenticated, message)
}

/// Answers connections.
struct DatanodeService {
    decoder: Decoder,
    transfer: Transfer,
    commands: Commands,
    volumes: Arc<Volumes>,
    tls: Option<Tls>,
}

impl DatanodeService {
    fn may_act_as(&self, peer: &Peer, role: Role) -> bool {
        let admits_plain = self
            .tls
            .as_ref()
            .is_none_or(|it| it.openness().admits(Some(role)));
        peer.proof.allows(role) && (peer.proof.is_encrypted() || admits_plain)
    }
}

impl Service for DatanodeService {
    fn hello(&self, _theirs: &Hello) -> Result<Hello, Failure> {
        Ok(self
            .transfer
            .cluster
            .hello(self.volumes.cluster().map(|id| id.0)))
    }

    async fn call(&self, peer: &Peer, request: Request) -> Result<Reply, RpcError> {
        let method = Method::from_number(request.method);
        if let Some(role) = method.and_then(needed_role)
            && !self.may_act_as(peer, role)
        {
            return Err(refuse(peer, request.method, role));
        }
        match method {
            Some(Method::ReadReplica) => {
                let read = transfer::read(&self.transfer, &self.decoder, &request).await;
                let read = read.inspect_err(|failure| transfer::audit(peer, "read", failure))?;
                // Its token was good.
                peer.standing.prove();
                Ok(read)
            }
            Some(Method::ReadRanges) => {
                let read = transfer::read_ranges(&self.transfer, &self.decoder, &request).await;
                let read = read.inspect_err(|failure| transfer::audit(peer, "read", failure))?;
                peer.standing.prove();
                Ok(read)
            }
            Some(Method::LocateReplica) => {
                let located = transfer::locate(&self.transfer, &request).await;
                let located = located.inspect_err(|error| transfer::audit(peer, "read", error))?;
                peer.standing.prove();
                Ok(located)
            }
            Some(Method::Probe) => Ok(self.transfer.disk_timers.probe(peer, &request)?),
            Some(Method::Instruct) => {
                let request = request.decode()?;
                Ok(Reply::new(&self.commands.instruct(request).await?))
            }
            Some(Method::Metrics) => Ok(Reply::new(&MetricsReply {
                text: self.transfer.metrics.render(),
            })),
            other => {
                let name = other.map_or("unknown", Method::name);
                let text = format!(
                    "method {} ({name}) is not supported on a datanode",
                    request.method
                );
                Err(RpcError::new(ErrorCode::NotSupported, text))
            }
        }
    }

    async fn stream(&self, _peer: &Peer, stream: FramedStream) {
        transfer::serve_write(&self.transfer, stream).await;
    }
}
