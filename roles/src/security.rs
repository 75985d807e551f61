//! TLS of the roles: certificates that are read again when they change, and those of `dfs up --secure`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_daemon::config::GatewaySettings;
use cairn_daemon::{Clock, Tasks, blocking};
use cairn_protocol::config::{Auth, SecurityFiles, SecuritySettings, read_identity};
use cairn_protocol::net::{Role, Tls};
use tokio::time::sleep;

use super::expiry::{ExpiryReport, expiry_of};
use crate::authority::{Request, authority_files, init, issue};

/// The certificate of all roles of `dfs up`.
pub(super) const NODE: &str = "node";

/// The certificate of whoever has the folder.
pub(super) const OPERATOR: &str = "operator";

/// Years for a folder on a laptop: nobody renews anything there.
const DAYS: u32 = 3650;

/// An agent's certificates may last only for seconds.
const AGENT_RELOAD_INTERVAL: Duration = Duration::from_millis(500);

/// A certificate and its key.
type Identity = (Vec<u8>, Vec<u8>);

/// The files of a node's certificates.
#[derive(Clone)]
pub(super) struct Certificates {
    security: SecuritySettings,
    /// The certificate and the key of the HTTP ports.
    site: Option<(PathBuf, PathBuf)>,
}

impl Certificates {
    pub(super) fn new(security: SecuritySettings, gateway: &GatewaySettings) -> Self {
        let site = Some((&gateway.certificate, &gateway.key))
            .filter(|it| !it.0.is_empty() || !it.1.is_empty());
        let site = site.map(|(certificate, key)| (certificate.into(), key.into()));
        Self { security, site }
    }

    /// Blocks.
    fn read(&self) -> anyhow::Result<Option<(SecurityFiles, Option<Identity>)>> {
        let site = self.site.as_ref().map(|(certificate, key)| {
            read_identity(certificate, key, "the HTTP ports need both, as PEM files")
        });
        let site = site
            .transpose()
            .context("gateway.certificate and gateway.key")?;
        Ok(self.security.read_for_node()?.map(|files| (files, site)))
    }

    /// Fails if they do not work, or have expired and no agent will renew them. Blocks.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let Some((files, site)) = self.read()? else {
            return Ok(());
        };
        install(&files.tls()?, &files, site.as_ref())?;
        let end_ms = expiry_of(&files, false).map_or(u64::MAX, |it| it.earliest_ms());
        ensure!(
            self.security.machine().is_some() || Clock::system().now_ns() / 1_000_000 < end_ms,
            "security.certificate or its CA has expired: issue a new one with `dfs admin ca issue`"
        );
        Ok(())
    }

    /// Uses them as they are renewed, as long as the process runs.
    pub(super) fn keep_fresh(
        self,
        tls: Tls,
        mut expiry: ExpiryReport,
        tasks: &Tasks,
    ) -> anyhow::Result<()> {
        let mut seen = self.read()?.context("a node with TLS has certificates")?;
        install(&tls, &seen.0, seen.1.as_ref())?;
        let (mut used, has_agent) = (seen.0.clone(), self.security.machine().is_some());
        let interval = if has_agent {
            AGENT_RELOAD_INTERVAL
        } else {
            crate::RELOAD_INTERVAL
        };
        tasks.component("certificates", |stop| async move {
            let mut was_readable = true;
            loop {
                expiry.update(&used, has_agent);
                expiry.warn_if_near();
                if stop.run_until_cancelled(sleep(interval)).await.is_none() {
                    return anyhow::Ok(());
                }
                let files = self.clone();
                let read = blocking(move || files.read()).await;
                let reports = std::mem::replace(&mut was_readable, read.is_ok());
                match read {
                    Ok(Some(newer)) if newer != seen => {
                        seen = newer;
                        match install(&tls, &seen.0, seen.1.as_ref()) {
                            Ok(()) => {
                                used = seen.0.clone();
                                tracing::info!("new certificates are in use");
                            }
                            Err(error) => tracing::error!(
                                error = format!("{error:#}"),
                                "new certificates do not work"
                            ),
                        }
                    }
                    Err(error) if reports => {
                        tracing::error!(error = format!("{error:#}"), "certificates cannot be read")
                    }
                    _ => {}
                }
            }
        });
        Ok(())
    }
}

fn install(tls: &Tls, files: &SecurityFiles, site: Option<&Identity>) -> anyhow::Result<()> {
    tls.renew(&files.tls()?);
    let site = site.map(|(certificate, key)| tls.use_for_http(certificate, key));
    site.transpose()
        .map(drop)
        .context("gateway.certificate and gateway.key")
}

/// The settings by which something in the folder shows the certificate of this name.
pub(super) fn of(folder: &Path, name: &str) -> SecuritySettings {
    let directory = folder.join("security");
    SecuritySettings {
        auth: Auth::Tokens,
        ca: authority_files(&directory).0,
        certificate: directory.join(format!("{name}.pem")),
        key: directory.join(format!("{name}.key")),
        machine: PathBuf::new(),
    }
}

/// Makes the folder's CA and its certificates, unless they are there.
pub(super) fn prepare(folder: &Path) -> anyhow::Result<()> {
    let directory = folder.join("security");
    if !authority_files(&directory).0.exists() {
        // What is left of an attempt that did not end.
        let _ = fs::remove_file(authority_files(&directory).1);
        init(&directory, "Cairn CA of dfs up", DAYS)?;
    }
    let hosts = ["127.0.0.1", "localhost", "::1"].map(str::to_owned);
    let wanted: [(&str, &[Role]); 2] = [
        (NODE, &[Role::Namenode, Role::Datanode, Role::S3]),
        (OPERATOR, &[Role::Operator]),
    ];
    for (name, roles) in wanted {
        if !directory.join(format!("{name}.pem")).exists() {
            let request = Request {
                name,
                roles,
                hosts: &hosts,
                days: DAYS,
            };
            issue(&directory, &directory, &request)?;
        }
    }
    Ok(())
}
