//! What all operations of one file system share, and the caller that they act for.
//!
//! Readers, writers and open files hold a [`Context`] instead of the `FileSystem`, so that they do
//! not depend on the facade.

mod requests;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use cairn_protocol::messages::common::{Caller, ClusterSettings};
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{ConnectionOptions, Hello};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::background::{Background, Tasks};
use crate::config::ClusterConfig;
use crate::disk_cache::DiskCache;
use crate::error::{Result, Subject};
use crate::memory::Memory;
use crate::mutex::lock;
use crate::rpc::datanodes::Datanodes;
use crate::rpc::hedging::Hedging;
use crate::rpc::local_replicas::LocalReplicas;
use crate::rpc::namenode::Namenode;
use crate::rpc::selection::ReplicaSelector;
use crate::rpc::stragglers::Stragglers;
use crate::session::{MutationOptions, Sessions};

/// Most lock requests that wait at the namenode at once. Further ones poll.
const LOCK_WAITS_MAX: usize = 256;

/// The shared state and a caller. Cheap to clone. Dropping the last clone aborts every background
/// task.
#[derive(Clone)]
pub(crate) struct Context {
    core: Arc<Core>,
    tasks: Arc<Tasks>,
    acting: Acting,
    mutation_options: MutationOptions,
}

/// The identity that requests carry.
#[derive(Clone)]
pub(crate) enum Acting {
    /// The identity that connected.
    Connected,
    /// Another caller, for mutations only.
    Changes(Arc<Caller>),
    /// Another caller, for queries and mutations.
    Everything(Arc<Caller>),
}

/// The state that background tasks share with operations. It does not own the tasks, which hold it.
pub(crate) struct Core {
    pub(crate) config: ClusterConfig,
    pub(crate) namenode: Arc<Namenode>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) datanodes: Datanodes,
    pub(crate) hedging: Hedging,
    pub(crate) selector: ReplicaSelector,
    pub(crate) stragglers: Stragglers,
    pub(crate) local: Arc<LocalReplicas>,
    pub(crate) disk_cache: OnceLock<DiskCache>,
    pub(crate) memory: Memory,
    /// Cancelled when the file system closes. Open files then write back at once.
    pub(crate) closing: CancellationToken,
    /// Dirty bytes were discarded after `closing`.
    pub(crate) lost_at_close: AtomicBool,
    /// One token for each running write-back task.
    pub(crate) dirty_files: TaskTracker,
    /// A pipeline has been opened before, so a failure to open one may be transient.
    pub(crate) has_written: AtomicBool,
    pub(crate) background: Background,
    /// One permit for each lock request that waits at the namenode.
    pub(crate) lock_waits: Semaphore,
    /// Ends with the last user of the connection, and not when closing begins.
    _token_renewal: JoinSet<()>,
}

impl Context {
    pub(crate) async fn connect(config: ClusterConfig) -> Result<Self> {
        let mut config = config.clamped();
        let token_renewal = Box::pin(crate::agent::authenticate(&mut config)).await?;
        let namenode = Arc::new(Namenode::new(&config)?);
        let patience = config.timeouts.patience;
        let refreshed = namenode.refresh(patience).await;
        refreshed.map_err(|error| error.into_error(&Subject::Cluster, patience))?;
        let hello = Hello::new("client", namenode.cluster_id(), 0);
        let options = ConnectionOptions {
            connect_timeout: config.timeouts.connect,
            tls: config.tls.clone(),
            expects: Some(Role::Datanode),
            ..Default::default()
        };
        let sessions = Arc::new(Sessions::new(namenode.clone(), &config));
        let tasks = Arc::new(Mutex::new(JoinSet::new()));
        let core = Arc::new(Core {
            datanodes: Datanodes::new(hello, options, config.host.clone()),
            selector: ReplicaSelector::new(config.timeouts.hedge),
            stragglers: Stragglers::default(),
            hedging: Hedging::new(config.timeouts.hedge),
            local: Arc::default(),
            disk_cache: OnceLock::new(),
            has_written: AtomicBool::new(false),
            memory: Memory::new(&config),
            closing: CancellationToken::new(),
            lost_at_close: AtomicBool::new(false),
            dirty_files: TaskTracker::new(),
            background: Background::new(&tasks),
            lock_waits: Semaphore::new(LOCK_WAITS_MAX),
            _token_renewal: token_renewal,
            namenode,
            sessions,
            config,
        });
        Ok(Self {
            core,
            tasks,
            acting: Acting::Connected,
            mutation_options: MutationOptions::default(),
        })
    }

    /// The same shared state for another caller.
    pub(crate) fn acting(&self, acting: Acting) -> Self {
        Self {
            core: self.core.clone(),
            tasks: self.tasks.clone(),
            acting,
            mutation_options: self.mutation_options.clone(),
        }
    }

    /// The options of the mutations that [`Context::change`] sends.
    pub(crate) fn mutation_options(&mut self) -> &mut MutationOptions {
        &mut self.mutation_options
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// True if queries carry another identity than the one that connected.
    pub(crate) fn is_for_another(&self) -> bool {
        matches!(self.acting, Acting::Everything(_))
    }

    /// The user, if [`Context::is_for_another`].
    pub(crate) fn other_uid(&self) -> Option<u32> {
        self.is_for_another().then(|| self.caller().uid)
    }

    /// The caller of mutations.
    pub(crate) fn caller(&self) -> Caller {
        match &self.acting {
            Acting::Changes(caller) | Acting::Everything(caller) => Caller::clone(caller),
            Acting::Connected => self.core().namenode.caller(),
        }
    }

    /// The caller of queries.
    pub(crate) fn asker(&self) -> Caller {
        match &self.acting {
            Acting::Everything(caller) => Caller::clone(caller),
            Acting::Changes(_) | Acting::Connected => self.core().namenode.caller(),
        }
    }

    pub(crate) fn settings(&self) -> ClusterSettings {
        self.core().namenode.settings()
    }

    /// Waits until no background task is left. Running tasks may start others.
    pub(crate) async fn drain(&self) {
        loop {
            let mut tasks = std::mem::take(&mut *lock(&self.tasks));
            if tasks.is_empty() {
                return;
            }
            while tasks.join_next().await.is_some() {}
        }
    }
}
