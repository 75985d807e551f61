//! Gets the token of this process's user from the agent of a joined machine, and keeps it valid.
//! The agent learns the user from the kernel (ADR 70).

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_protocol::messages::security::AgentReply;
use cairn_protocol::user_token::{UserToken, claimed_id};
use cairn_protocol::{ErrorCode, Failure};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::boot_time::Moment;
use crate::config::ClusterConfig;
use crate::error::{Error, Result, Subject};

/// The agent gives up on the namenodes sooner.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// An agent that does not listen for this long is not just restarting.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Timers stop while a machine is suspended, so the time is checked this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Sets the token in `config` if it is to come from an agent. Returns the task that renews it.
pub(crate) async fn authenticate(config: &mut ClusterConfig) -> Result<JoinSet<()>> {
    let mut renewal = JoinSet::new();
    if let Some(socket) = config.agent.clone().filter(|_| config.token.is_none()) {
        let (token, valid_for) = first_token(&socket, config.timeouts.patience).await?;
        let id = claimed_id(token.bytes()).unwrap_or(0);
        renewal.spawn(renew(socket, id, valid_for));
        config.token = Some(token);
    }
    Ok(renewal)
}

async fn first_token(socket: &Path, patience: Duration) -> Result<(UserToken, Duration)> {
    let began = Instant::now();
    loop {
        let limit = REPLY_TIMEOUT.min(patience.saturating_sub(began.elapsed()).max(START_TIMEOUT));
        let failure = match ask(socket, 0, limit).await {
            Ok(granted) => return Ok(granted),
            Err(failure) if failure.code.is_retryable() => failure,
            Err(failure) => return Err(Error::refused(&Subject::Cluster, failure)),
        };
        let patience = match failure.code {
            ErrorCode::ConnectionLost => patience.min(START_TIMEOUT),
            _ => patience,
        };
        if began.elapsed() >= patience {
            return Err(Error::Unreachable {
                subject: Subject::Cluster,
                patience,
                failure,
            });
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn renew(socket: PathBuf, id: u64, mut valid_for: Duration) {
    loop {
        let granted_at = Moment::now();
        while let Some(left) = (valid_for / 3).checked_sub(granted_at.elapsed()) {
            sleep(left.min(CHECK_INTERVAL)).await;
        }
        let (mut pause, mut reported) = (RETRY_PAUSE, None);
        valid_for = loop {
            match ask(&socket, id, REPLY_TIMEOUT).await {
                Ok((_, valid_for)) => break valid_for.max(RETRY_PAUSE),
                Err(failure) if reported.replace(failure.code) != Some(failure.code) => {
                    tracing::warn!(error = %failure, "cannot extend the token");
                }
                Err(_) => {}
            }
            sleep(pause).await;
            pause = (pause * 2).min(CHECK_INTERVAL);
        };
    }
}

/// Fails with `ConnectionLost` only if the agent itself does not answer.
async fn ask(
    socket: &Path,
    extends: u64,
    limit: Duration,
) -> std::result::Result<(UserToken, Duration), Failure> {
    let exchange = async {
        let (mut stream, mut bytes) = (UnixStream::connect(socket).await?, Vec::new());
        stream.write_u64(extends).await?;
        stream.read_to_end(&mut bytes).await?;
        match bytes.is_empty() {
            true => Err(io::ErrorKind::UnexpectedEof.into()),
            false => Ok(AgentReply::decode(bytes.as_slice())?),
        }
    };
    let reply: io::Result<AgentReply> = timeout(limit, exchange)
        .await
        .unwrap_or_else(|it| Err(it.into()));
    let reply = reply.map_err(|error| {
        let message = format!(
            "this machine's agent does not answer at {} ({error}): see `systemctl status cairn-agent`",
            socket.display()
        );
        Failure::new(ErrorCode::ConnectionLost, message)
    })?;
    match reply.failure {
        Some(failure) => Err(failure.into()),
        None => Ok((
            reply.token.try_into()?,
            Duration::from_millis(reply.valid_for_ms),
        )),
    }
}
