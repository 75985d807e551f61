//! The agent of a joined machine. It gives each local process a token for the uid that the kernel
//! reports for it, and runs the renewal of the machine's certificate.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use cairn_client::LoginConnection;
use cairn_daemon::Tasks;
use cairn_daemon::authority::describe;
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_daemon::users::NameService;
use cairn_protocol::config::MachineDirectory;
use cairn_protocol::fair::FairPool;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::{Credential, LoginGrant, LoginRequest};
use cairn_protocol::messages::security::{AgentReply, LocalUser};
use cairn_protocol::net::Role;
use cairn_protocol::{ErrorCode, Failure};
use clap::Args;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep, timeout};

use super::directory;
use super::renewal::{Renewal, connect};

const CONNECTIONS_MAX: u64 = 512;
/// One user may own 65,536 subordinate uids, which must not use up the cluster's tokens.
const UIDS_WITHOUT_ACCOUNT_MAX: usize = 256;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(4);
/// After this time, a caller gets the last token if that is still valid.
const FRESH_TOKEN_TIMEOUT: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Root on a namenode's machine keeps a token, with which `dfs status` works without a quorum.
const ROOT_TOKEN_INTERVAL: Duration = Duration::from_secs(60);

/// Serve tokens to this machine's users, and renew its certificate.
///
/// The unit cairn-agent runs this on every machine that `dfs setup` or `dfs join` has prepared.
#[derive(Debug, Args)]
pub struct AgentRole {
    /// The directory with the machine's key and certificate.
    #[arg(long, value_name = "DIR", default_value = MachineDirectory::DEFAULT)]
    dir: PathBuf,
}

/// The last token of a uid.
#[derive(Clone)]
struct Granted {
    grant: LoginGrant,
    asked_at: Instant,
    has_account: bool,
}

impl Granted {
    fn reply(&self) -> AgentReply {
        AgentReply {
            token: self.grant.token.clone(),
            valid_for_ms: (self.grant.valid_for_ms)
                .saturating_sub(self.asked_at.elapsed().as_millis() as u64),
            failure: None,
        }
    }
}

struct Agent {
    machine: MachineDirectory,
    renewal: Renewal,
    names: NameService,
    /// Dropped when the certificate or the namenodes change. Held for a look, as is `granted`.
    cluster: Mutex<Option<Arc<LoginConnection>>>,
    granted: Mutex<BTreeMap<u32, Granted>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unavailable(cause: impl std::fmt::Display) -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        format!("this machine's agent gets no token: {cause:#}"),
    )
}

/// Runs the agent until a signal stops it.
pub async fn run(role: AgentRole) -> anyhow::Result<()> {
    let machine = MachineDirectory(role.dir);
    machine.state().context(
        "this machine has not joined a cluster: run `sudo dfs setup` or `sudo dfs join`",
    )?;
    let _lock = RealDisk.lock(&machine.0.join("LOCK")).with_context(|| {
        format!(
            "lock {}: is another agent running, or is this not the user `cairn`?",
            machine.0.display()
        )
    })?;
    crate::serve(false, async |tasks| start(machine, tasks)).await
}

fn start(machine: MachineDirectory, tasks: &Tasks) -> anyhow::Result<()> {
    let socket = machine.socket();
    // An earlier agent may have left it.
    let _ = fs::remove_file(&socket);
    let listener =
        UnixListener::bind(&socket).with_context(|| format!("listen on {}", socket.display()))?;
    fs::set_permissions(&socket, fs::Permissions::from_mode(0o666))?;
    let agent = Arc::new(Agent {
        renewal: Renewal::new(machine.clone()),
        machine,
        names: NameService::default(),
        cluster: Mutex::default(),
        granted: Mutex::default(),
    });
    let all = tasks.clone();
    tasks.component("agent", |stop| async move {
        let reconnect = |has_changed| drop(lock(&agent.cluster).take_if(|_| has_changed));
        let work = async {
            tokio::join!(
                agent.serve(&listener, &all),
                agent.renewal.run(reconnect),
                agent.renewal.introduce_namenode(),
                agent.keep_root_token(),
            )
        };
        stop.run_until_cancelled(work).await;
        anyhow::Ok(())
    });
    tracing::info!(socket = %socket.display(), "agent listens");
    Ok(())
}

impl Agent {
    async fn serve(self: &Arc<Self>, listener: &UnixListener, tasks: &Tasks) {
        let places = FairPool::with_headroom(CONNECTIONS_MAX);
        loop {
            let accepted = listener.accept().await;
            let Ok((user, stream)) = accepted.and_then(|(it, _)| Ok((it.peer_cred()?, it))) else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // A client whose connection is closed tries again.
            let Some(place) = places.try_acquire(user.uid(), 1) else {
                continue;
            };
            let (agent, stop) = (self.clone(), tasks.shutdown_token());
            tasks.request("token request", async move {
                // It is the client's business if it has gone.
                let _ = stop
                    .run_until_cancelled(agent.answer(stream, user.uid(), user.gid()))
                    .await;
                drop(place);
                anyhow::Ok(())
            });
        }
    }

    async fn answer(&self, mut stream: UnixStream, uid: u32, gid: u32) -> std::io::Result<()> {
        let extends = timeout(REQUEST_TIMEOUT, stream.read_u64()).await??;
        let reply = self
            .token(uid, gid, extends)
            .await
            .unwrap_or_else(|failure| AgentReply {
                failure: Some(failure.into()),
                ..AgentReply::default()
            });
        stream.write_all(&reply.encode_to_vec()).await
    }

    async fn keep_root_token(&self) {
        let is_namenode = |certificate: String| {
            describe(certificate.as_bytes())
                .is_ok_and(|it| it.names.iter().any(|it| it == Role::Namenode.dns_name()))
        };
        loop {
            if directory::read(&self.machine.certificate()).is_ok_and(is_namenode) {
                // The next round tries again.
                let _ = self.token(0, 0, 0).await;
            }
            sleep(ROOT_TOKEN_INTERVAL).await;
        }
    }

    /// Asks the leader each time, so that a revoked token is replaced at once.
    async fn token(&self, uid: u32, gid: u32, extends: u64) -> Result<AgentReply, Failure> {
        let (user, has_account) = self.describe_user(uid, gid).await?;
        let (asked_at, last) = (Instant::now(), lock(&self.granted).get(&uid).cloned());
        let fresh = async {
            // Naming the token saves the leader a search.
            match (extends, &last) {
                (0, Some(last)) => match self.login(&user, last.grant.info.id).await {
                    Err(failure) if failure.code == ErrorCode::NotFound => {
                        self.login(&user, 0).await
                    }
                    result => result,
                },
                _ => self.login(&user, extends).await,
            }
        };
        let fallback = last
            .as_ref()
            .filter(|it| extends == 0 && it.reply().valid_for_ms > 0);
        let grant = match fallback {
            None => fresh.await?,
            Some(last) => match timeout(FRESH_TOKEN_TIMEOUT, fresh).await {
                Ok(Ok(grant)) => grant,
                Ok(Err(failure)) if !failure.code.is_retryable() => return Err(failure),
                _ => return Ok(last.reply()),
            },
        };
        let granted = Granted {
            grant,
            asked_at,
            has_account,
        };
        let reply = granted.reply();
        lock(&self.granted).insert(uid, granted);
        Ok(reply)
    }

    /// Also returns whether the user has an account.
    async fn describe_user(&self, uid: u32, gid: u32) -> Result<(LocalUser, bool), Failure> {
        let mut ids = Caller {
            uid,
            gid,
            ..Caller::default()
        };
        if let Some((name, account)) = self.names.account(uid).await.map_err(unavailable)? {
            (ids.gid, ids.groups) = (account.gid, account.groups);
            return Ok((LocalUser { name, ids }, true));
        }
        let granted = lock(&self.granted);
        if !granted.contains_key(&uid)
            && granted.values().filter(|it| !it.has_account).count() >= UIDS_WITHOUT_ACCOUNT_MAX
        {
            let message = format!(
                "uid {uid} has no account, and this machine's agent serves at most {UIDS_WITHOUT_ACCOUNT_MAX} such uids until it restarts"
            );
            return Err(Failure::new(ErrorCode::PermissionDenied, message));
        }
        Ok((
            LocalUser {
                name: uid.to_string(),
                ids,
            },
            false,
        ))
    }

    async fn login(&self, user: &LocalUser, extends: u64) -> Result<LoginGrant, Failure> {
        let cluster = match &mut *lock(&self.cluster) {
            Some(cluster) => cluster.clone(),
            empty => empty
                .insert(Arc::new(
                    connect(&self.machine, LOGIN_TIMEOUT).map_err(unavailable)?,
                ))
                .clone(),
        };
        let request = LoginRequest {
            extends,
            credential: Some(Credential::LocalUser(user.clone())),
            ..LoginRequest::default()
        };
        cluster
            .login(&request)
            .await
            .map_err(|error| match error.code() {
                ErrorCode::NotFound | ErrorCode::PermissionDenied | ErrorCode::InvalidArgument => {
                    Failure::new(error.code(), error.cause())
                }
                // A certificate may have expired, or the namenodes may have changed.
                _ => {
                    self.renewal.wake.notify_one();
                    lock(&self.cluster).take();
                    unavailable(error.cause())
                }
            })
    }
}
