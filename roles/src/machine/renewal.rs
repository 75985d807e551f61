//! Keeps a machine's certificate, its CAs and its list of namenodes current, and takes the one step
//! that makes its new namenode a member. Every round reads the files again, so a later `dfs join`
//! needs no restart of the agent.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use cairn_client::{ClusterConfig, LoginConnection};
use cairn_daemon::authority::describe;
use cairn_daemon::{Clock, blocking};
use cairn_protocol::Method;
use cairn_protocol::config::{
    Auth, MachineDirectory, MachineState, NamenodeStep, SecuritySettings, address,
};
use cairn_protocol::messages::admin::{AddNamenodeRequest, FoundClusterRequest};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::LOGIN_ROLE;
use cairn_protocol::messages::security::Enrolment;
use cairn_protocol::net::{Openness, Role, Tls};
use cairn_protocol::rpc::{Connection, ConnectionOptions, Hello};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::directory;
use crate::expiry::OVERDUE_SHARE;

/// A certificate is renewed after this share of its lifetime.
const DUE_SHARE: f64 = 1.0 / 3.0;

/// The pause between rounds doubles from the least to the most while nothing changes. At the most,
/// 5,000 machines send 20 requests a second.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// The most while the cluster is being secured, or the certificate is about to expire.
const URGENT_PAUSE_MAX: Duration = Duration::from_secs(4);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A new namenode has to catch up before it votes.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(15);

/// A single namenode may advertise its loopback address, which other machines cannot use.
pub(super) fn reachable(advertised: &[String], reached: &str) -> Vec<String> {
    match advertised {
        [only] if address::split(only).is_ok_and(|it| it.0 == "127.0.0.1") => {
            vec![reached.to_owned()]
        }
        _ => advertised.to_vec(),
    }
}

/// A connection that shows the machine's certificate. Blocks.
pub(super) fn connect(
    machine: &MachineDirectory,
    patience: Duration,
) -> anyhow::Result<LoginConnection> {
    let security = SecuritySettings {
        auth: Auth::Tokens,
        machine: machine.0.clone(),
        ..SecuritySettings::default()
    };
    let files = security
        .read_for_node()?
        .context("tokens need certificates")?;
    let config = ClusterConfig {
        tls: Some(Tls::new(&files.ca, files.own())?),
        ..crate::client_config(
            machine.state()?.namenodes,
            Caller::default(),
            "agent",
            patience,
        )
    };
    Ok(LoginConnection::new(&config)?)
}

pub(super) struct Renewal {
    machine: MachineDirectory,
    /// Held from reading the state file until it is written.
    changing_state: Mutex<()>,
    /// Ends the pause before the next round.
    pub(super) wake: Notify,
}

fn now_ms() -> u64 {
    Clock::system().now_ns() / 1_000_000
}

/// Logs a failure unless it is the previous one again.
fn report(last: &mut Option<String>, error: Option<&anyhow::Error>, what: &str) {
    let error = error.map(|it| format!("{it:#}"));
    if let Some(error) = error.as_ref().filter(|_| error != *last) {
        tracing::warn!(error, "cannot {what} yet");
    }
    *last = error;
}

impl Renewal {
    pub(super) fn new(machine: MachineDirectory) -> Self {
        Self {
            machine,
            changing_state: Mutex::default(),
            wake: Notify::new(),
        }
    }

    /// Runs until the future is dropped. `after_round` learns whether a file has changed.
    pub(super) async fn run(&self, after_round: impl Fn(bool)) {
        let (mut pause, mut leader, mut last_error) = (PAUSE_MIN, String::new(), None);
        loop {
            let round = self.round(&mut leader).await;
            report(
                &mut last_error,
                round.as_ref().err(),
                "renew the certificate",
            );
            let has_changed = round.unwrap_or(false);
            after_round(has_changed);
            pause = if has_changed {
                PAUSE_MIN
            } else {
                (pause * 2).min(PAUSE_MAX)
            };
            let limit = self.pause_max().unwrap_or(URGENT_PAUSE_MAX);
            let spread = pause.mul_f64(rand::random_range(0.75..1.0)).min(limit);
            sleep(PAUSE_MIN).await;
            let _ =
                tokio::time::timeout(spread.saturating_sub(PAUSE_MIN), self.wake.notified()).await;
        }
    }

    fn pause_max(&self) -> anyhow::Result<Duration> {
        let own = describe(directory::read(&self.machine.certificate())?.as_bytes())?;
        let until = |share| Duration::from_millis(own.time_ms_at(share).saturating_sub(now_ms()));
        let limit = match (until(DUE_SHARE), until(OVERDUE_SHARE)) {
            (Duration::ZERO, Duration::ZERO) => URGENT_PAUSE_MAX,
            (Duration::ZERO, until_overdue) => until_overdue / 4,
            (until_due, _) => until_due,
        };
        let has = |role: Role| own.names.iter().any(|it| it == role.dns_name());
        Ok(match self.machine.state()?.openness {
            // After a change of the CA, no machine can join until the namenodes show the new one.
            _ if has(Role::Namenode) => limit.min(URGENT_PAUSE_MAX),
            Openness::Closed => limit,
            // Only nodes have connections to refuse when the cluster closes.
            Openness::ExceptNamenodes if !has(Role::Datanode) => limit,
            _ => limit.min(URGENT_PAUSE_MAX),
        })
    }

    /// Returns whether a file has changed.
    async fn round(&self, leader: &mut String) -> anyhow::Result<bool> {
        let machine = &self.machine;
        let (state, ca) = (machine.state()?, directory::read(&machine.ca())?);
        let certificate = directory::read(&machine.certificate())?;
        let (address, enrolment) = ask_namenodes(&state, leader, &ca, &certificate).await?;
        // A namenode that has been off does not know that the CA has changed.
        anyhow::ensure!(
            enrolment.is_recorded || enrolment.generation >= state.generation,
            "only {address} answers, and it still has an earlier CA"
        );
        let is_due = now_ms() >= describe(certificate.as_bytes())?.time_ms_at(DUE_SHARE)
            || enrolment.ca != ca;
        if is_due {
            let (machine, enrolment) = (machine.clone(), enrolment.clone());
            blocking(move || directory::store_certificate(&machine, &enrolment)).await?;
            tracing::info!(namenode = address, "certificate renewed");
        }
        let has_changed = self.change_state(|state| {
            state.generation = enrolment.generation;
            state.openness = state.openness.min(enrolment.openness());
            if enrolment.is_recorded {
                state.namenodes = reachable(&enrolment.namenodes, &address);
            }
        })?;
        if enrolment.is_recorded {
            *leader = address;
            if machine.new_authority().exists() {
                std::fs::remove_file(machine.new_authority())?;
            }
        }
        Ok(is_due || has_changed)
    }

    fn change_state(&self, change: impl FnOnce(&mut MachineState)) -> anyhow::Result<bool> {
        let _turn = self
            .changing_state
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let old = self.machine.state()?;
        let mut new = old.clone();
        change(&mut new);
        if new != old {
            directory::store_state(&self.machine, &new)?;
        }
        Ok(new != old)
    }

    /// Founds the cluster or has the namenode added whenever that is pending, until the future is dropped.
    pub(super) async fn introduce_namenode(&self) {
        let mut last_error = None;
        loop {
            let step = self.machine.state().ok().and_then(|it| it.pending);
            if let Some(step) = &step {
                report(
                    &mut last_error,
                    self.take_step(step).await.err().as_ref(),
                    "make the namenode a member",
                );
            }
            sleep(if step.is_some() {
                PAUSE_MIN
            } else {
                URGENT_PAUSE_MAX
            })
            .await;
        }
    }

    async fn take_step(&self, step: &NamenodeStep) -> anyhow::Result<()> {
        let cluster = connect(&self.machine, MEMBERSHIP_TIMEOUT)?;
        match step {
            NamenodeStep::Found(_) => {
                cluster
                    .call_internal(Method::FoundCluster, &FoundClusterRequest::default())
                    .await
            }
            NamenodeStep::Add(address) => {
                let request = AddNamenodeRequest {
                    address: address.clone(),
                    ..AddNamenodeRequest::default()
                };
                cluster.call_internal(Method::AddNamenode, &request).await
            }
        }
        .map(|()| tracing::info!("the namenode is a member of the cluster"))?;
        self.change_state(|state| state.pending = None)?;
        self.wake.notify_one();
        Ok(())
    }
}

/// A connection that shows no certificate, and accepts an expired one.
pub(super) async fn connect_for_renewal(address: &str, ca: &str) -> anyhow::Result<Connection> {
    let options = ConnectionOptions {
        connect_timeout: CALL_TIMEOUT / 2,
        tls: Some(Tls::for_renewal(ca.as_bytes())?),
        expects: Some(Role::Namenode),
        ..ConnectionOptions::default()
    };
    Ok(Connection::connect(address, Hello::new(LOGIN_ROLE, None, 0), options).await?)
}

/// The reply of the leader, or else of the namenode with the latest CA.
async fn ask_namenodes(
    state: &MachineState,
    leader: &str,
    ca: &str,
    certificate: &str,
) -> anyhow::Result<(String, Enrolment)> {
    let ask = async |address: &str| -> anyhow::Result<Enrolment> {
        let connection = connect_for_renewal(address, ca).await?;
        let (method, request) = (
            Method::RenewCertificate.into(),
            certificate.as_bytes().to_vec(),
        );
        let reply = connection
            .call_typed(method, &request, Default::default(), CALL_TIMEOUT)
            .await;
        reply
            .map(|it| it.0)
            .map_err(|it| anyhow::anyhow!(it.failure.message))
    };
    let mut addresses = state.namenodes.clone();
    addresses.sort_by_key(|it| it != leader);
    let (mut replies, mut failures) = (Vec::new(), Vec::new());
    for address in addresses {
        match ask(&address).await {
            Ok(enrolment) if enrolment.is_recorded => return Ok((address, enrolment)),
            Ok(enrolment) => replies.push((address, enrolment)),
            Err(error) => failures.push(error.to_string()),
        }
    }
    let latest = replies.into_iter().max_by_key(|it| it.1.generation);
    latest.with_context(|| failures.join("; "))
}
