//! The simulated machines: what runs on them, their disks, and what can be done to them.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use cairn_client::{ClusterConfig, FileSystem};
use cairn_daemon::Tasks;
use cairn_daemon::clock::{Clock, SIMULATED_START_NS};
use cairn_daemon::config::ByteSize;
use cairn_daemon::disk::RealDisk;
use cairn_daemon::disk::sim::SimDisk;
use cairn_datanode::{Datanode, DatanodeConfig};
use cairn_namenode::consensus::log_store::LogOptions;
use cairn_namenode::consensus::types::Runtime;
use cairn_namenode::controllers::ControllerOptions;
use cairn_namenode::store::Store;
use cairn_namenode::{Doors, Namenode, NamenodeConfig};
use cairn_protocol::ids::{ChunkId, NamenodeId};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::stripe::Stripe;
use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tempfile::TempDir;

use super::options::Options;
use super::recycling::Recycling;
use super::trace::Trace;

/// Between two attempts to found the cluster.
const FOUNDING_PAUSE: Duration = Duration::from_millis(100);

/// A running namenode and its date.
pub(crate) struct RunningNamenode {
    pub(crate) node: Namenode,
    pub(crate) clock: Clock,
}

/// Empty while nothing runs there.
type Slot<T> = Rc<RefCell<Option<T>>>;

/// A namenode's machine.
#[derive(Clone)]
pub(crate) struct NamenodeMachine {
    pub(crate) name: String,
    /// An operator may swap it while the machine is off.
    pub(crate) disk: Rc<RefCell<SimDisk>>,
    pub(crate) running: Slot<RunningNamenode>,
    pub(crate) config: NamenodeConfig,
    pub(crate) state_directory: PathBuf,
    /// A table file is damaged, so the process may exit with an error that says so.
    pub(crate) is_damaged: Rc<Cell<bool>>,
    /// The process has exited for that reason, and the driver has yet to stop the machine.
    pub(crate) has_exited: Rc<Cell<bool>>,
    founding_level: u32,
    segment_bytes: u64,
    recycled: Arc<AtomicU64>,
    seeds: Seeds,
    /// On the first machine: whether the operator, who founds the cluster there, was told that it is done.
    to_found: Option<Arc<AtomicBool>>,
}

/// A datanode's machine.
#[derive(Clone)]
pub(crate) struct DatanodeMachine {
    pub(crate) name: String,
    pub(crate) disk: SimDisk,
    pub(crate) running: Slot<Datanode>,
    config: DatanodeConfig,
    seeds: Seeds,
}

/// Another seed for each start of a process.
#[derive(Clone)]
struct Seeds(Rc<Cell<u64>>);

impl Seeds {
    fn new(rng: &mut StdRng) -> Self {
        Self(Rc::new(Cell::new(rng.next_u64())))
    }

    fn next(&self) -> StdRng {
        let mut rng = StdRng::seed_from_u64(self.0.get());
        self.0.set(rng.next_u64());
        rng
    }
}

/// How a machine stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The process dies, the machine's page cache stays.
    Kill,
    /// The machine loses what its disks had not synced.
    PowerLoss,
}

/// The cluster and the network around it.
pub(crate) struct Cluster {
    pub(crate) sim: turmoil::Sim<'static>,
    pub(crate) namenodes: Vec<NamenodeMachine>,
    pub(crate) datanodes: Vec<DatanodeMachine>,
    pub(crate) options: Options,
    pub(crate) trace: Trace,
    pub(crate) rng: StdRng,
    /// Datanodes that lost power, in order: what was written before may be lost on them.
    pub(crate) power_losses: Rc<RefCell<Vec<usize>>>,
    /// Chunks of which one replica was damaged.
    pub(crate) damaged: BTreeSet<ChunkId>,
    /// All stripes that the coding drill has seen.
    pub(crate) stripes: BTreeMap<ChunkId, Stripe>,
    /// Datanodes one of whose disks has failed, and which.
    pub(crate) failed_disks: BTreeSet<(usize, PathBuf)>,
    /// The namenode whose place the spare one has taken, once it has.
    pub(crate) replaced: Rc<Cell<Option<usize>>>,
    /// Segments of the namenodes' logs that lived again.
    pub(crate) recycled: Arc<AtomicU64>,
    /// The machines of all clients so far.
    pub(crate) clients: Vec<String>,
    _state: TempDir,
}

impl Cluster {
    /// Machines that have been switched on; nothing has run yet.
    pub(crate) fn new(seed: u64, options: Options, trace: Trace) -> anyhow::Result<Self> {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x5EED_C1A5);
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(rng.next_u64())
            .enable_random_order()
            .tick_duration(options.tick)
            .simulation_duration(Duration::from_secs(7 * 86_400))
            .min_message_latency(options.latency_min)
            .max_message_latency(options.latency_max)
            .tcp_capacity(1 << 16);
        let state = state_directory()?;
        let mut cluster = Self {
            sim: builder.build(),
            namenodes: Vec::new(),
            datanodes: Vec::new(),
            options,
            trace,
            rng,
            power_losses: Rc::default(),
            damaged: BTreeSet::new(),
            stripes: BTreeMap::new(),
            failed_disks: BTreeSet::new(),
            replaced: Rc::default(),
            recycled: Arc::default(),
            clients: Vec::new(),
            _state: state,
        };
        let spare = usize::from(cluster.options.spare);
        for index in 0..cluster.options.namenodes + spare {
            cluster.add_namenode("", index);
        }
        for index in 0..cluster.options.datanodes {
            cluster.add_datanode("", index);
        }
        Ok(cluster)
    }

    /// Adds the machines of another cluster behind the first one's. Their names start with `site`.
    pub(crate) fn add_site(&mut self, site: &str) {
        (0..self.options.namenodes).for_each(|index| self.add_namenode(site, index));
        (0..self.options.datanodes).for_each(|index| self.add_datanode(site, index));
    }

    pub(crate) fn addresses(&self, site: &str) -> Vec<String> {
        (0..self.options.namenodes)
            .map(|index| format!("{site}namenode-{index}:9000"))
            .collect()
    }

    fn add_namenode(&mut self, site: &str, index: usize) {
        let name = format!("{site}namenode-{index}");
        let mut config = NamenodeConfig::new(PathBuf::from("/namenode"));
        config.listen = "0.0.0.0:9000".to_owned();
        config.advertise = Some(format!("{name}:9000"));
        config.namenodes = self.addresses(site);
        config.http = String::new();
        config.cache = ByteSize::mib(8);
        config.reserve = ByteSize::mib(64);
        config.cluster.chunk_size = ByteSize::new(self.options.chunk_size);
        config.cluster.datanode_dead_after = self.options.datanode_dead_after;
        config.cluster.reclaim_grace = self.options.reclaim_grace;
        config.cluster.trash_retention = self.options.trash_retention;
        config.cluster.session_ttl = self.options.session_ttl;
        config.cluster.datanode_sync_interval = self.options.sync_interval;
        config.balance_threshold = self.options.balance_threshold;
        config.raft = self.options.raft.clone();
        let machine = NamenodeMachine {
            disk: Rc::default(),
            running: Slot::default(),
            config,
            state_directory: self._state.path().join(&name),
            is_damaged: Rc::default(),
            has_exited: Rc::default(),
            founding_level: self.options.founding_level,
            segment_bytes: self.options.segment_bytes,
            recycled: self.recycled.clone(),
            seeds: Seeds::new(&mut self.rng),
            to_found: (index == 0).then(Arc::default),
            name: name.clone(),
        };
        let controllers = if self.options.hasty_controllers {
            controllers(&self.options)
        } else {
            ControllerOptions::default()
        };
        self.namenodes.push(machine.clone());
        self.sim
            .host(name, move || machine.clone().run(controllers.clone()));
    }

    fn add_datanode(&mut self, site: &str, index: usize) {
        let name = format!("{site}datanode-{index}");
        let config = DatanodeConfig {
            namenodes: self.addresses(site),
            listen: "0.0.0.0:9866".to_owned(),
            advertise: format!("{name}:9866"),
            volumes: vec![PathBuf::from("/volume-0"), PathBuf::from("/volume-1")],
            reserve: ByteSize::mib(64),
            host: format!(
                "datanode-{}",
                self.options.hosts.get(index).unwrap_or(&index)
            ),
            rack: format!("/rack-{}", self.options.racks.get(index).unwrap_or(&0)),
            heartbeat_interval: self.options.heartbeat_interval,
            scrub_rate: (!self.options.scrubs).then_some(ByteSize::new(0)),
            write_memory: ByteSize::new(self.options.write_memory),
            ..DatanodeConfig::default()
        };
        let machine = DatanodeMachine {
            disk: SimDisk::new(),
            running: Slot::default(),
            config,
            seeds: Seeds::new(&mut self.rng),
            name: name.clone(),
        };
        machine.disk.set_capacity(self.options.disk_bytes);
        self.datanodes.push(machine.clone());
        self.sim.host(name, move || machine.clone().run());
    }

    /// Lets a client's program run on a machine of its own.
    pub(crate) fn client<F>(&mut self, name: &str, program: F)
    where
        F: Future<Output = anyhow::Result<()>> + 'static,
    {
        let (trace, name) = (self.trace.clone(), name.to_owned());
        self.clients.push(name.clone());
        self.sim.client(name.clone(), async move {
            if let Err(error) = program.await {
                trace.violation(format!("{name}: {error:#}"));
            }
            Ok(())
        });
    }

    /// How a client finds this cluster.
    pub(crate) fn client_config(&mut self, name: &str) -> ClusterConfig {
        let mut config = ClusterConfig::new(self.addresses(""), Caller::default());
        config.client_name = name.to_owned();
        config.seed = Some(self.rng.next_u64());
        config.write_window_bytes = self.options.write_window;
        config.timeouts = self.options.timeouts.clone();
        config
    }

    /// What the datanodes that run have counted, all together.
    pub(crate) fn counted(&self, counter: &str) -> u64 {
        let of_line = |line: &str| -> Option<u64> {
            let rest = line.strip_prefix(counter)?;
            rest.rsplit(' ').next()?.parse().ok()
        };
        let of_one = |machine: &DatanodeMachine| {
            let running = machine.running.borrow();
            let rendered = running.as_ref().map(|it| it.metrics().render());
            let rendered = rendered.unwrap_or_default();
            rendered.lines().filter_map(of_line).sum::<u64>()
        };
        self.datanodes.iter().map(of_one).sum()
    }

    /// One tick of everything.
    pub(crate) fn step(&mut self) -> bool {
        let finished = match self.sim.step() {
            Ok(finished) => finished,
            Err(error) => {
                self.trace
                    .violation(format!("a process ended by itself: {error:#}"));
                false
            }
        };
        self.trace.set_now_ms(self.sim.elapsed().as_millis());
        finished
    }

    pub(crate) fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    /// Steps until `done`, at most `limit` of virtual time, or until something is violated.
    pub(crate) fn run_until(
        &mut self,
        limit: Duration,
        what: &str,
        mut done: impl FnMut(&Cluster, bool) -> bool,
    ) -> anyhow::Result<()> {
        let end = self.now() + limit;
        loop {
            let finished = self.step();
            if let Some(violation) = self.trace.violations().first() {
                bail!("{violation}");
            }
            if done(self, finished) {
                return Ok(());
            }
            if self.now() > end {
                bail!("{what}: not within {limit:?}");
            }
        }
    }

    /// Steps for a while.
    pub(crate) fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = self.now() + time;
        self.run_until(time * 2, "time passes", |cluster, _| cluster.now() >= end)
    }

    /// Steps until all clients' programs have ended.
    pub(crate) fn run_clients(&mut self, limit: Duration, what: &str) -> anyhow::Result<()> {
        self.run_until(limit, what, |_, finished| finished)
    }

    /// The namenode that leads and is ready, if there is one.
    pub(crate) fn leader(&self) -> Option<usize> {
        (0..self.namenodes.len()).find(|at| self.leads(*at))
    }

    /// Whether a namenode believes that it leads, and is ready.
    pub(crate) fn leads(&self, namenode: usize) -> bool {
        let running = self.namenodes[namenode].running.borrow();
        running
            .as_ref()
            .is_some_and(|running| running.node.group().leadership().borrow().ready)
    }

    /// The id of a namenode that runs.
    pub(crate) fn id(&self, namenode: usize) -> Option<NamenodeId> {
        let running = self.namenodes[namenode].running.borrow();
        Some(NamenodeId(running.as_ref()?.node.group().id()))
    }

    /// The store of a namenode that runs. The namenode cannot start again while the caller keeps it.
    pub(crate) fn store(&self, namenode: usize) -> Option<Arc<Store>> {
        let running = self.namenodes[namenode].running.borrow();
        Some(running.as_ref()?.node.group().state().store())
    }

    /// The last index that a running namenode has applied.
    pub(crate) fn applied(&self, namenode: usize) -> Option<u64> {
        let running = self.namenodes[namenode].running.borrow();
        let state = running.as_ref()?.node.group().state();
        Some(state.applied_log_id()?.index)
    }

    pub(crate) fn stop_namenode(&mut self, index: usize, stop: Stop) {
        let machine = self.namenodes[index].clone();
        self.trace.event(format!("{stop:?} {}", machine.name));
        // The disk first: what the dying process still does must not reach it.
        self.stop_disk(&machine.disk.borrow(), stop);
        machine.running.borrow_mut().take();
        self.sim.crash(machine.name);
    }

    pub(crate) fn stop_datanode(&mut self, index: usize, stop: Stop) {
        let machine = self.datanodes[index].clone();
        self.trace.event(format!("{stop:?} {}", machine.name));
        self.stop_disk(&machine.disk, stop);
        machine.running.borrow_mut().take();
        self.sim.crash(machine.name);
        if stop == Stop::PowerLoss {
            self.power_losses.borrow_mut().push(index);
        }
    }

    fn stop_disk(&mut self, disk: &SimDisk, stop: Stop) {
        match stop {
            Stop::Kill => disk.kill(),
            Stop::PowerLoss if self.rng.random_bool(0.5) => disk.crash_losing_everything_unsynced(),
            Stop::PowerLoss => disk.crash(&mut self.rng),
        }
    }

    pub(crate) fn start_machine(&mut self, name: &str) {
        self.trace.event(format!("start {name}"));
        self.sim.bounce(name.to_owned());
    }

    /// The namenode that has left the group for good is switched off.
    pub(crate) fn retire_replaced(&mut self) {
        if let Some(index) = self.replaced.get() {
            self.stop_namenode(index, Stop::Kill);
        }
    }

    /// Namenodes that belong to the group when all is over.
    pub(crate) fn members(&self) -> Vec<usize> {
        let gone = match self.replaced.get() {
            Some(replaced) => replaced,
            // The spare one waits.
            None => self.options.namenodes,
        };
        (0..self.namenodes.len())
            .filter(|index| *index != gone)
            .collect()
    }

    /// Starts whatever does not run.
    pub(crate) fn start_all(&mut self) {
        for name in self.machine_names() {
            if !self.sim.is_host_running(name.clone()) {
                self.start_machine(&name);
            }
        }
    }

    pub(crate) fn stop_all(&mut self, stop: Stop) {
        for index in 0..self.namenodes.len() {
            self.stop_namenode(index, stop);
        }
        for index in 0..self.datanodes.len() {
            self.stop_datanode(index, stop);
        }
    }

    /// All machines but clients.
    pub(crate) fn machine_names(&self) -> Vec<String> {
        let namenodes = self.namenodes.iter().map(|machine| machine.name.clone());
        namenodes
            .chain(self.datanodes.iter().map(|machine| machine.name.clone()))
            .collect()
    }

    /// Founds the cluster: a leader, and all datanodes registered.
    pub(crate) fn found(&mut self) -> anyhow::Result<()> {
        self.run_until(Duration::from_secs(30), "founding", |cluster, _| {
            let registered = |machine: &DatanodeMachine| {
                let running = machine.running.borrow();
                running
                    .as_ref()
                    .is_some_and(|datanode| datanode.registered().now_or_never().is_some())
            };
            cluster.leader().is_some() && cluster.datanodes.iter().all(registered)
        })
    }
}

/// On a disk in memory, if there is one: the state store is real files.
fn state_directory() -> anyhow::Result<TempDir> {
    let memory = std::path::Path::new("/dev/shm");
    let builder = tempfile::Builder::new().prefix("cairn-sim-").to_owned();
    let made = builder.tempdir_in(memory).or_else(|_| builder.tempdir());
    made.context("directory for the state of the namenodes")
}

impl NamenodeMachine {
    async fn run(self, controllers: ControllerOptions) -> turmoil::Result {
        let mut rng = self.seeds.next();
        let elapsed = turmoil::sim_elapsed().unwrap_or_default().as_nanos();
        let clock = Clock::manual(SIMULATED_START_NS + u64::try_from(elapsed)?);
        let mut log = LogOptions::new(rng.next_u64());
        log.segment_bytes = self.segment_bytes;
        log.spare_segments_max = 1;
        let doors = Doors {
            disk: Arc::new(Recycling::watched(
                self.disk.borrow().mount(),
                self.recycled.clone(),
            )),
            state_directory: self.state_directory.clone(),
            state_disk: Arc::new(RealDisk),
            clock: clock.clone(),
            seed: rng.next_u64(),
            log,
            controllers,
            listener: None,
            founding_level: self.founding_level,
        };
        let running = self.running.clone();
        let process = async move {
            let tasks = Tasks::new();
            let node = Namenode::start(self.config.clone(), doors, &tasks).await?;
            if let Some(founded) = self.to_found {
                tasks.request("operator", found(node.clone(), founded));
            }
            running.replace(Some(RunningNamenode { node, clock }));
            tasks.run_until_shutdown(Duration::from_secs(1)).await
        };
        let ended = Runtime::scope(rng.next_u64(), process).await;
        let error = ended_early(&self.name, ended);
        // Only the text of RocksDB's error passes through the Raft library.
        if self.is_damaged.get() && error.to_string().contains("Corruption") {
            self.has_exited.set(true);
            return std::future::pending().await;
        }
        Err(error)?
    }
}

/// An operator who asks until the cluster is founded, and never again.
async fn found(node: Namenode, founded: Arc<AtomicBool>) -> anyhow::Result<()> {
    while !founded.load(Ordering::SeqCst) {
        match node.found().await {
            Ok(_) => founded.store(true, Ordering::SeqCst),
            Err(_) => tokio::time::sleep(FOUNDING_PAUSE).await,
        }
    }
    Ok(())
}

impl DatanodeMachine {
    async fn run(self) -> turmoil::Result {
        let rng = self.seeds.next();
        let tasks = Tasks::new();
        let disk = Arc::new(self.disk.mount());
        let process = async {
            let node = Datanode::start(self.config.clone(), disk, &tasks, rng).await?;
            self.running.replace(Some(node));
            tasks.run_until_shutdown(Duration::from_secs(1)).await
        };
        let ended = process.await;
        Err(ended_early(&self.name, ended))?
    }
}

fn ended_early(name: &str, ended: anyhow::Result<()>) -> anyhow::Error {
    match ended {
        Ok(()) => anyhow!("{name} shut down"),
        Err(error) => anyhow!("{name}: {error:#}"),
    }
}

fn controllers(options: &Options) -> ControllerOptions {
    ControllerOptions {
        interval: Duration::from_millis(200),
        idle_chunk_max: options.idle_chunk_max,
        // Longer than a datanode waits for one source, so that a dead connection is noticed.
        copy_timeout: Duration::from_secs(12),
        copy_poll: Duration::from_millis(300),
        balance_rest: Duration::from_secs(1),
        retry_after: Duration::from_millis(500),
        no_target_after: Duration::from_secs(1),
        compaction_interval: Duration::from_secs(1),
        compaction_rest: Duration::from_secs(1),
        instruct_timeout: Duration::from_secs(2),
        verify_timeout: Duration::from_secs(5),
        sync_timeout: Duration::from_secs(5),
        rotate_keys_after: options.rotate_keys_after,
        ..ControllerOptions::default()
    }
}

/// Connects, again and again: the cluster may be without a leader just now.
pub(crate) async fn connect(config: &ClusterConfig, tries: u32) -> anyhow::Result<FileSystem> {
    for _ in 1..tries {
        if let Ok(fs) = FileSystem::connect(config.clone()).await {
            return Ok(fs);
        }
    }
    FileSystem::connect(config.clone()).await.context("connect")
}
