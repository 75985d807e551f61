//! TLS of the roles: certificates that are read again when they change, and those of `dfs up --secure`.

use std::fs;
use std::path::Path;

use cairn_daemon::{Tasks, blocking};
use cairn_protocol::config::{Auth, SecuritySettings};
use cairn_protocol::net::{Role, Tls};
use tokio::time::sleep;

use super::expiry::ExpiryReport;
use crate::authority::{Request, authority_files, init, issue};

/// The certificate of all roles of `dfs up`.
pub(super) const NODE: &str = "node";

/// The certificate of whoever has the folder.
pub(super) const OPERATOR: &str = "operator";

/// Years for a folder on a laptop: nobody renews anything there.
const DAYS: u32 = 3650;

/// Uses certificates as they are renewed, as long as the process runs.
pub(super) fn keep_fresh(
    tls: Tls,
    settings: SecuritySettings,
    mut expiry: ExpiryReport,
    tasks: &Tasks,
) {
    tasks.component("certificates", |stop| async move {
        let (mut used, mut was_readable) = (None, true);
        loop {
            let settings = settings.clone();
            let files = blocking(move || settings.read_for_node()).await;
            let reports = std::mem::replace(&mut was_readable, files.is_ok());
            match files {
                // The first look is at what the process started with.
                Ok(files) if used.is_none() => {
                    files.iter().for_each(|files| expiry.update(files));
                    used = Some(files);
                }
                Ok(files) if used.as_ref() == Some(&files) => {}
                Ok(files) => {
                    let read = files.as_ref().map(|files| Tls::new(&files.ca, files.own()));
                    match read {
                        Some(Ok(newer)) => {
                            tls.renew(&newer);
                            files.iter().for_each(|files| expiry.update(files));
                            tracing::info!("new certificates are in use");
                        }
                        Some(Err(error)) => tracing::error!(%error, "new certificates do not work"),
                        None => {}
                    }
                    used = Some(files);
                }
                Err(error) if reports => tracing::error!(%error, "certificates cannot be read"),
                Err(_) => {}
            }
            expiry.warn_if_near();
            tokio::select! {
                biased;
                () = stop.cancelled() => return anyhow::Ok(()),
                () = sleep(crate::RELOAD_INTERVAL) => {}
            }
        }
    });
}

/// The settings by which something in the folder shows the certificate of this name.
pub(super) fn of(folder: &Path, name: &str) -> SecuritySettings {
    let directory = folder.join("security");
    SecuritySettings {
        auth: Auth::Tokens,
        ca: authority_files(&directory).0,
        certificate: directory.join(format!("{name}.pem")),
        key: directory.join(format!("{name}.key")),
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
