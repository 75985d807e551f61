//! `dfs admin encryption`: reports which directories are encrypted, and requires that all are.

use std::io::Write;

use anyhow::Context;
use cairn_client::counted;
use cairn_protocol::messages::clients::ClientStatus;
use cairn_protocol::messages::encryption::{EncryptionKind, NodeEncryption};
use clap::Subcommand;
use serde::Serialize;

use crate::output::{Align, Table, quoted};
use crate::session::{Session, complain};

const COVERAGE: &str = "This covers the namenodes' directories and the datanodes' volumes. It does not cover swap, logs, \
    audit logs, backups, what programs copy out, or what a disk held before it was encrypted.";

/// Report and require encryption at rest.
///
/// The kernel encrypts, with dm-crypt or fscrypt. Cairn holds no keys.
#[derive(Debug, Subcommand)]
pub(super) enum EncryptionCommand {
    /// List every directory of every node with its encryption.
    ///
    /// A datanode that is down is listed with its last report. Exits with 1 if encryption is
    /// required and a directory lacks it.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Keep data off every directory that is not encrypted.
    ///
    /// Fails while any directory is plain or unknown. Afterwards a plain volume gets no data, a
    /// plain namenode cannot join, a mount keeps no journal or cache on a plain disk, and S3 accepts
    /// AES256.
    Require,
    /// Allow plain directories again.
    Lift,
}

#[derive(Serialize)]
struct Status {
    required: bool,
    /// Whether the kernel shows every directory as encrypted.
    verified: bool,
    directories: Vec<Directory>,
    unchecked_mounts: Vec<UncheckedMount>,
}

#[derive(Serialize)]
struct Directory {
    role: &'static str,
    id: u64,
    address: String,
    /// Absent if the node has not reported.
    path: Option<String>,
    encryption: &'static str,
    #[serde(skip)]
    kind: EncryptionKind,
}

#[derive(Serialize)]
struct UncheckedMount {
    client: u64,
    address: String,
    reason: &'static str,
}

impl EncryptionCommand {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let fs = session.fs.internal();
        let done = match self {
            Self::Status { json } => return print_status(session, json).await,
            Self::Require => {
                let required = fs.require_encryption(true).await;
                required
                    .context("cannot require encryption (see `dfs admin encryption status`)")?;
                for mirror in session.fs.cluster_report(Vec::new()).await?.mirrors {
                    if !mirror.state().is_copy() {
                        complain(format!(
                            "note: the mirror of {} stops unless the cluster of {} requires encryption too",
                            quoted(&mirror.path),
                            quoted(mirror.peer.as_bytes())
                        ));
                    }
                }
                "Encryption is required. Keep a copy of each key away from the cluster: if the keys of \
                 all nodes are lost, all replicas are lost."
            }
            Self::Lift => {
                fs.require_encryption(false).await?;
                "Encryption is not required."
            }
        };
        Ok(writeln!(session.out, "{done}")?)
    }
}

async fn print_status(session: &mut Session, json: bool) -> anyhow::Result<()> {
    let fs = session.fs.internal();
    let (reply, clients) = (fs.encryption_status().await?, fs.clients().await?);
    let directories = Vec::from_iter(reply.nodes.iter().flat_map(directories_of));
    let count = |test: fn(EncryptionKind) -> bool| {
        directories.iter().filter(|it| test(it.kind)).count() as u64
    };
    let lacking = count(|it| !it.is_sufficient());
    let declared = count(|it| it == EncryptionKind::Declared);
    let status = Status {
        required: reply.is_required,
        verified: lacking + declared == 0,
        directories,
        unchecked_mounts: clients.into_iter().filter_map(unchecked_mount).collect(),
    };
    let some = |count| counted(count, "directory is", "directories are");
    let verdict = match (lacking, declared) {
        (0, 0) => "the kernel encrypts every directory".to_owned(),
        (0, _) => format!(
            "{} only declared encrypted, which is not verified",
            some(declared)
        ),
        _ => format!("{} not known to be encrypted", some(lacking)),
    };
    if json {
        writeln!(session.out, "{}", serde_json::to_string_pretty(&status)?)?;
    } else {
        status.print(&mut session.out, &verdict)?;
    }
    if status.required && lacking > 0 {
        session.report(format!("encryption is required, but {verdict}"));
    }
    Ok(())
}

impl Status {
    fn print(&self, out: &mut impl Write, verdict: &str) -> std::io::Result<()> {
        let mut table = Table::new(&[Align::Left; 4]);
        table.row(["NODE", "ADDRESS", "ENCRYPTION", "DIRECTORY"].map(str::to_owned));
        for it in &self.directories {
            table.row([
                format!("{} {}", it.role, it.id),
                quoted(it.address.as_bytes()),
                it.encryption.to_owned(),
                it.path
                    .as_ref()
                    .map_or("(no report)".to_owned(), |it| quoted(it.as_bytes())),
            ]);
        }
        table.print(out, "  ")?;
        let state = if self.required {
            "required"
        } else {
            "not required"
        };
        writeln!(out, "\nEncryption is {state}, and {verdict}.")?;
        for it in &self.unchecked_mounts {
            writeln!(
                out,
                "The mount of client {} at {} {}.",
                it.client, it.address, it.reason
            )?;
        }
        writeln!(out, "{COVERAGE}")
    }
}

fn directories_of(node: &NodeEncryption) -> Vec<Directory> {
    let directory = |path, kind: EncryptionKind| Directory {
        role: node.role(),
        id: node.id,
        address: node.address.clone(),
        path,
        encryption: kind.name(),
        kind,
    };
    match &node.report.directories[..] {
        [] => vec![directory(None, EncryptionKind::Unknown)],
        all => Vec::from_iter(
            all.iter()
                .map(|it| directory(Some(it.path.clone()), it.kind())),
        ),
    }
}

fn unchecked_mount(client: ClientStatus) -> Option<UncheckedMount> {
    let reason = match client.description {
        None if client.name.starts_with("dfs mount") => {
            "has not reported a version from 0.5.0 on; older mounts ignore the requirement"
        }
        Some(it) if it.declares_encryption => "only declares its disk encrypted",
        _ => return None,
    };
    Some(UncheckedMount {
        client: client.id,
        address: client.address,
        reason,
    })
}
