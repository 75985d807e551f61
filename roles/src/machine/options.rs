//! The options of the commands that make a machine part of a cluster.

use std::path::PathBuf;
use std::time::Duration;

use cairn_daemon::config::duration;
use cairn_protocol::net::{Role, Roles};
use clap::Args;

/// Where a machine's nodes are reached, and where they keep data.
#[derive(Clone, Debug, Default, Args)]
pub struct NodeOptions {
    /// Run a datanode that keeps its replicas in DIR/cairn. Repeat it for each disk.
    #[arg(long = "volume", value_name = "DIR")]
    pub volumes: Vec<PathBuf>,
    /// A name or address under which other machines reach this one. The first is advertised, and
    /// the certificate has all. [default: the host name]
    #[arg(long = "host", value_name = "NAME")]
    pub hosts: Vec<String>,
}

/// What a machine may be.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct RoleOptions {
    /// A namenode. It has the CA's key, so this includes --superuser and --s3.
    #[arg(long)]
    pub(super) namenode: bool,
    /// A datanode.
    #[arg(long)]
    pub(super) datanode: bool,
    /// A machine without a node.
    #[arg(long, conflicts_with_all = ["namenode", "datanode", "s3"])]
    pub(super) client: bool,
    /// The machine's root is the cluster's superuser. A mount for all its users needs this.
    #[arg(long)]
    pub(super) superuser: bool,
    /// Its datanode may serve S3, and so act as every user who has an S3 key.
    #[arg(long)]
    pub(super) s3: bool,
}

impl RoleOptions {
    /// Whether a kind of machine was named.
    pub fn has_kind(self) -> bool {
        self.namenode || self.datanode || self.client
    }

    /// The roles of a join token. That of a namenode gives all rights anyway.
    pub fn permitted(mut self) -> Roles {
        self.datanode |= self.namenode;
        self.roles()
    }

    /// The roles of its certificate.
    pub(super) fn roles(self) -> Roles {
        let all = [
            (Role::Machine, true),
            (Role::Namenode, self.namenode),
            (Role::Datanode, self.datanode),
            (Role::Superuser, self.superuser || self.namenode),
            (Role::S3, self.s3 || self.namenode),
        ];
        all.into_iter().filter(|it| it.1).map(|it| it.0).collect()
    }
}

/// Create a secured cluster, with this machine as its first namenode.
///
/// It creates the cluster's certificate authority (CA), writes the settings in /etc/cairn, and
/// prints a token with which other machines can `dfs join` for a day. The cluster comes into being
/// when you first start the services. Needs root.
#[derive(Debug, Args)]
pub struct SetupOptions {
    #[command(flatten)]
    pub(super) node: NodeOptions,
    /// Also run a datanode, in /var/lib/cairn unless --volume is given.
    #[arg(long)]
    pub(super) datanode: bool,
    /// How long the certificate of a machine is valid, 6s to 8760h. Machines renew it themselves.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = certificate_lifetime)]
    pub(super) certificate_lifetime: Duration,
    /// Use the CA in the metadata that `dfs namenode recover` has restored on this machine.
    #[arg(long, conflicts_with = "certificate_lifetime")]
    pub(super) recovered: bool,
}

/// Make this machine part of a cluster, as a node or as a client.
///
/// It reads a join token from the terminal or from standard input, obtains a certificate, and
/// writes the settings in /etc/cairn. The machine's users then need no credentials of their own.
/// A machine that has a node's data keeps that role. Needs root.
#[derive(Debug, Args)]
pub struct JoinOptions {
    /// Any namenode of the cluster.
    #[arg(value_name = "HOST[:PORT]")]
    pub(super) address: String,
    #[command(flatten)]
    pub(super) roles: RoleOptions,
    #[command(flatten)]
    pub(super) node: NodeOptions,
}

/// Parses the lifetime of machines' certificates.
pub fn certificate_lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = duration::parse(text).map_err(|error| error.to_string())?;
    match lifetime.as_secs() {
        6..=31_536_000 => Ok(lifetime),
        _ => Err("must be 6s to 8760h".to_owned()),
    }
}
