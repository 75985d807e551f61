//! Connects to the cluster that [`cairn_client::discovery`] finds, with an error that says what was
//! tried and what to do.

use std::time::Duration;

use anyhow::{anyhow, bail};
use cairn_accounts::Accounts;
use cairn_client::discovery::{Cluster, DEFAULT_PORT, Source, local_namenode};
use cairn_client::{ClusterConfig, Error, FileSystem, belong_to_no_cluster};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::net;
use cairn_roles::client_config;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::global::Global;
use crate::session::{Session, Usage, complain, without_number};
use crate::{users, waiting};

/// For one attempt to reach one namenode.
const ATTEMPT: Duration = Duration::from_secs(2);

/// As far as an operation is concerned. Who waits so long waits for a cluster to be founded, too.
pub(crate) const FOR_EVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// For a look at why nobody answers.
const LOOK: Duration = Duration::from_millis(500);

/// How long a cluster that somebody named may take to come up: a restart takes two seconds.
const STARTING: Duration = Duration::from_secs(6);

/// The same for `dfs mount --hard`, as mount.nfs has it: a machine may start before its cluster.
const STARTING_HARD: Duration = Duration::from_secs(120);

/// The cluster does not answer, or does not exist yet. That may pass.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unreachable(String);

/// Whether a command has failed only because the cluster, or too much of it, is down.
pub(crate) fn is_outage(error: &anyhow::Error) -> bool {
    error
        .chain()
        .any(|cause| match cause.downcast_ref::<Error>() {
            Some(error) => match error.code() {
                // A replay needs datanodes, which may start later than the namenodes.
                ErrorCode::NotEnoughDatanodes | ErrorCode::OutcomeUnknown => true,
                code => code.is_retryable(),
            },
            None => cause.is::<Unreachable>() || cause.is::<cairn_fuse_mount::NoResponse>(),
        })
}

/// The cluster that the options, the environment or a file name.
pub(crate) fn find(global: &Global) -> anyhow::Result<Cluster> {
    let Some(name) = global.cluster_name() else {
        return Ok(global.overrides().find()?);
    };
    let credentials = [
        &global.ca,
        &global.token_file,
        &global.certificate,
        &global.key,
    ];
    if credentials.into_iter().any(Option::is_some) {
        return Usage::error(format!(
            "cairn://{name} takes its CA and credentials from clusters/{name}.toml, not from options"
        ));
    }
    Ok(Cluster::named(name)?)
}

/// Looks for a namenode that accepts connections, to explain a failure better than a timeout does.
struct Probe {
    namenodes: Vec<String>,
    source: Source,
}

impl Probe {
    fn of(namenodes: Vec<String>, source: Source) -> Self {
        Self { namenodes, source }
    }

    /// Looks up all namenodes at once, and waits until one resolves or all have failed. A dead name
    /// server delays each lookup by 5 s, which would use up the time that `reach` has.
    async fn resolve_any(&self, limit: Duration) {
        let mut lookups = JoinSet::new();
        for address in self.namenodes.clone() {
            lookups.spawn(async move { net::resolve(&address).await.is_ok() });
        }
        let any = async { while let Some(Ok(false)) = lookups.join_next().await {} };
        let text = format!("no answer yet from DNS for {}", self.namenodes.join(", "));
        // `reach` reports what is still wrong afterwards.
        let _ = waiting::told(text, timeout(limit, any)).await;
    }

    /// Waits until a namenode accepts connections, and gives the addresses to use. Without it the client library would try
    /// for its whole patience.
    async fn reach(&self, patience: Duration) -> anyhow::Result<Vec<String>> {
        let (began, mut is_said) = (Instant::now(), false);
        let deadline = began + patience;
        loop {
            let (mut reasons, mut is_known, mut is_final) = (Vec::new(), false, true);
            for address in &self.namenodes {
                match timeout(ATTEMPT, net::connect(address)).await {
                    Ok(Ok(_)) => return Ok(self.namenodes.clone()),
                    Ok(Err(error)) => {
                        let text = without_number(&error.to_string());
                        reasons.push(format!("{address} ({text})"));
                        match net::resolve(address).await {
                            Ok(_) => is_known = true,
                            // Of the name servers, not of the name: while a machine starts there may be none yet.
                            Err(error) => is_final &= !error.to_string().contains("Temporary"),
                        }
                    }
                    Err(_) => {
                        reasons.push(format!("{address} (no answer within {ATTEMPT:?})"));
                        is_known = true;
                    }
                }
            }
            if !is_known && (is_final || Instant::now() >= deadline) {
                bail!(Unreachable(format!(
                    "cannot resolve the host name: {}{}. Check the spelling, DNS and /etc/hosts",
                    reasons.join(", "),
                    self.origin()
                )));
            }
            if Instant::now() >= deadline {
                bail!(Unreachable(format!(
                    "no namenode answers at {}{}",
                    reasons.join(", "),
                    self.way_out()
                )));
            }
            if began.elapsed() >= waiting::SILENCE && !std::mem::replace(&mut is_said, true) {
                let reasons = reasons.join(", ");
                complain(format_args!(
                    "no namenode answers yet at {reasons}; trying for {patience:?}"
                ));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Who named the addresses, if anybody did.
    fn origin(&self) -> String {
        match &self.source {
            Source::Override => ", the address given by --cluster or CAIRN_CLUSTER".to_owned(),
            Source::File(file) => format!(", the address in {}", file.display()),
            Source::Default => String::new(),
        }
    }

    fn way_out(&self) -> String {
        match &self.source {
            Source::Override | Source::File(_) => {
                format!(
                    "{}; is the cluster running there? If it has other namenodes, list them too",
                    self.origin()
                )
            }
            Source::Default => ", the default address of `dfs up`. Start a cluster with `dfs up --dir DIR`, or give the address of \
             yours: --cluster HOST:PORT, CAIRN_CLUSTER=HOST:PORT, or `namenodes = [\"HOST:PORT\"]` in \
             ~/.config/cairn/cluster.toml or /etc/cairn/cluster.toml"
                .to_owned(),
        }
    }
}

/// Connects as the options say, with settings of its own.
pub(crate) async fn connect(
    global: &Global,
    purpose: &str,
    set: impl FnOnce(&mut ClusterConfig),
) -> anyhow::Result<FileSystem> {
    let mut config = reached(global, purpose).await?;
    set(&mut config);
    connect_as(global.user.as_deref(), config).await
}

/// Connects to the configured cluster, or to that of `clusters/NAME.toml`. Also returns who the
/// caller is there.
pub(crate) async fn connect_named(
    global: &Global,
    name: Option<&str>,
    purpose: &str,
) -> anyhow::Result<(FileSystem, Caller)> {
    let cluster = match name {
        Some(name) => Cluster::named(name)?,
        None => find(global)?,
    };
    let config = reach(global, cluster, purpose).await?;
    if config.tls.is_none() {
        let fs = connect_as(global.user.as_deref(), config).await?;
        let caller = fs.asker();
        return Ok((fs, caller));
    }
    let fs = connect_with(config).await?;
    let (caller, _) = authenticated(global, &fs).await?;
    Ok((fs, caller))
}

async fn connect_as(user: Option<&str>, config: ClusterConfig) -> anyhow::Result<FileSystem> {
    let fs = connect_with(config.clone()).await?;
    let Some(user) = user else {
        return Ok(fs);
    };
    let caller = users::registered_caller(&fs, user).await?;
    if caller == config.caller {
        return Ok(fs);
    }
    fs.close().await?;
    connect_with(ClusterConfig { caller, ..config }).await
}

/// How to connect to a cluster of which at least one namenode accepts connections.
async fn reached(global: &Global, purpose: &str) -> anyhow::Result<ClusterConfig> {
    reach(global, find(global)?, purpose).await
}

async fn reach(global: &Global, cluster: Cluster, purpose: &str) -> anyhow::Result<ClusterConfig> {
    let config = cluster.secure(probe(global, &cluster, purpose).await?)?;
    crate::credentials::maintain(cluster, &config).await?;
    Ok(config)
}

/// The same without credentials.
pub(crate) async fn probe(
    global: &Global,
    cluster: &Cluster,
    purpose: &str,
) -> anyhow::Result<ClusterConfig> {
    let patience = match cluster.source {
        Source::Default => Duration::ZERO,
        Source::Override | Source::File(_) if global.timeout == FOR_EVER => STARTING_HARD,
        Source::Override | Source::File(_) => STARTING.min(global.timeout),
    };
    let namenodes = if cluster.source == Source::Default
        && let Some(address) = local_namenode(cluster.tls()?).await
    {
        vec![address]
    } else {
        let probe = Probe::of(cluster.namenodes.clone(), cluster.source.clone());
        probe.resolve_any(global.timeout).await;
        probe.reach(patience).await?
    };
    Ok(client_config(
        namenodes,
        caller(global).await?,
        purpose,
        global.timeout,
    ))
}

async fn connect_with(config: ClusterConfig) -> anyhow::Result<FileSystem> {
    let asked = config.namenodes.join(", ");
    let patience = config.timeouts.patience;
    let mut brief = config.clone();
    brief.timeouts.patience = LOOK;
    brief.timeouts.connect = LOOK;
    let connecting = async {
        let connected = FileSystem::connect(config).await;
        connected.map_err(|error| no_namenode(&asked, error))
    };
    let connected = waiting::unless_hopeless(connecting, async || {
        // Why, which the one that goes on trying tells nobody.
        let error = FileSystem::connect(brief.clone()).await.err()?;
        if is_another_program(error.code()) {
            return Some(no_namenode(&asked, error));
        }
        let mut is_said = false;
        loop {
            let is_none = belong_to_no_cluster(&brief, LOOK).await.unwrap_or(false);
            if is_none && patience < FOR_EVER {
                return Some(no_cluster(&brief.namenodes));
            }
            if !std::mem::replace(&mut is_said, true) {
                if is_none {
                    complain(format_args!("{}; waiting", no_cluster(&brief.namenodes)));
                } else {
                    complain(format_args!(
                        "no answer yet from {asked}; trying for up to {patience:?} (--timeout)"
                    ));
                }
            }
            sleep(waiting::SILENCE).await;
        }
    });
    connected.await
}

/// They wait for somebody to say whether they are new, or have lost what they had.
fn no_cluster(namenodes: &[String]) -> anyhow::Error {
    let (subject, them) = match namenodes {
        [_] => ("the namenode at {} belongs", "it"),
        _ => ("the namenodes at {} belong", "them"),
    };
    let subject = subject.replace("{}", &namenodes.join(", "));
    let first = namenodes.first().map_or("", String::as_str);
    anyhow!(Unreachable(format!(
        "{subject} to no cluster: `dfs namenode found {first}` creates a new one with {them}; `dfs namenode \
         add HOST:PORT` adds one to the existing cluster given by --cluster"
    )))
}

/// What answers there will never be a namenode, whatever the patience.
fn is_another_program(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotSupported | ErrorCode::Malformed | ErrorCode::VersionMismatch
    )
}

/// Something accepts connections there, and is no namenode that answers.
fn no_namenode(asked: &str, error: Error) -> anyhow::Error {
    let why = match error.code() {
        // The agent has failed, and no namenode was asked.
        _ if error.to_string().contains("this machine's agent") => {
            return anyhow!(Unreachable(error.cause().to_string()));
        }
        ErrorCode::NotSupported => "is a datanode; use the address of a namenode",
        ErrorCode::Malformed | ErrorCode::VersionMismatch => {
            "is not the port of a namenode of this version; it may be an HTTP port or another program's"
        }
        ErrorCode::TimedOut | ErrorCode::ConnectionLost => {
            "accepts connections but does not respond like a namenode: is it another program's port?"
        }
        _ => return error.into(),
    };
    let text = format!("{asked} {why} (by default port {DEFAULT_PORT})");
    match is_another_program(error.code()) {
        true => anyhow!(text),
        false => anyhow!(Unreachable(text)),
    }
}

/// Connects, and gathers what file commands need beside.
pub(crate) async fn session(global: &Global, purpose: &str) -> anyhow::Result<Session> {
    let config = reached(global, purpose).await?;
    let (mut caller, is_proved) = (config.caller.clone(), config.tls.is_some());
    let fs = connect_with(config).await?;
    let default_fs = global.default_fs.iter().map(Into::into);
    let words: Vec<_> = std::env::args_os().chain(default_fs).collect();
    let addresses = crate::uri::own_addresses(&fs, global.cluster_name(), &words).await;
    if let Some(uri) = &global.default_fs {
        let path = crate::uri::path(uri.as_bytes(), &addresses);
        if path.map_err(|cause| anyhow!("-fs {cause}"))?.is_none() {
            bail!("-fs {uri}: not a URI; write hdfs://HOST:PORT");
        }
    }
    let mut user = None;
    if is_proved {
        (caller, user) = authenticated(global, &fs).await?;
    }
    let claimed_user = global.user.clone().filter(|_| user.is_none());
    let named = claimed_user
        .clone()
        .filter(|user| user.parse::<u32>().is_err());
    let user = match user.or(named).filter(|user| is_name(user)) {
        Some(user) => user,
        None => {
            let owner = Accounts::default()
                .describe(&fs, &[caller.uid], &[])
                .await?;
            owner.user_name(caller.uid)
        }
    };
    let mut session = Session::new(
        fs,
        format!("/user/{user}").into_bytes(),
        caller.uid,
        caller.gid,
        users::umask(),
    );
    session.addresses = addresses;
    session.required_name = global
        .cluster_name()
        .filter(|_| global.is_selected_by_path)
        .map(str::to_owned);
    session.claimed_user = claimed_user;
    session.is_authenticated = is_proved;
    Ok(session)
}

/// The caller that the credentials prove, and the name in its token.
async fn authenticated(
    global: &Global,
    fs: &FileSystem,
) -> anyhow::Result<(Caller, Option<String>)> {
    let told = waiting::said(fs, global.timeout, fs.who_am_i()).await;
    let (known, token) = told?;
    if global.user.is_some() && token.as_ref().is_some_and(|it| it.acts_for_others) {
        return Ok((known, None));
    }
    if let (Some(token), Some(asked)) = (&token, &global.user)
        && *asked != token.user
        && *asked != known.uid.to_string()
    {
        bail!(
            "--user {asked} (or CAIRN_USER): the token determines the user, and this one belongs to {}; use another with --token-file",
            token.user
        );
    }
    Ok((known, token.map(|token| token.user)))
}

/// Whether a home can have it.
fn is_name(user: &str) -> bool {
    !user.is_empty() && user != "." && user != ".." && !user.contains(['/', '\0'])
}

pub(crate) async fn caller(global: &Global) -> anyhow::Result<Caller> {
    users::local_caller(global.user.as_deref()).await
}

#[cfg(test)]
mod tests {
    use super::{Probe, Source};

    #[tokio::test]
    async fn a_name_that_nobody_has_is_told_as_such() {
        // `.invalid` never names a machine (RFC 2606).
        let unknown = "namenode.invalid:9000".to_owned();
        let cluster = Probe::of(vec![unknown.clone()], Source::Override);
        let error = cluster.reach(std::time::Duration::ZERO).await.unwrap_err();
        let text = error.to_string();
        assert!(
            text.starts_with("cannot resolve the host name: namenode.invalid:9000 (")
                && text.contains("given by --cluster or CAIRN_CLUSTER. Check the spelling"),
            "{text}"
        );
        let cluster = Probe::of(vec![unknown, "127.0.0.1:1".to_owned()], Source::Override);
        let error = cluster.reach(std::time::Duration::ZERO).await.unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with("no namenode answers at "), "{text}");
    }

    #[tokio::test]
    async fn nobody_there_is_said_in_a_sentence_with_a_way_out() {
        let cluster = Probe {
            namenodes: vec!["127.0.0.1:1".to_owned()],
            source: Source::Default,
        };
        let error = cluster
            .reach(std::time::Duration::ZERO)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("127.0.0.1:1 (Connection refused)"),
            "{error}"
        );
        assert!(
            error.contains("dfs up --dir DIR") && error.contains("CAIRN_CLUSTER"),
            "{error}"
        );
    }
}
