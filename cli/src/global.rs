//! The options that every command has, and their environment variables.

use std::any::TypeId;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use cairn_client::discovery::Overrides;
use cairn_protocol::config;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{ArgAction, Args};

use crate::quantity;
use crate::session::Usage;

/// Options of every command that talks to a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Global {
    /// Namenode addresses; one reachable namenode is enough. Defaults to `namenodes` in
    /// ~/.config/cairn/cluster.toml or /etc/cairn/cluster.toml, then to 127.0.0.1:9000, where
    /// `dfs up` listens. [env: CAIRN_CLUSTER]
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        help_heading = "Cluster"
    )]
    pub(crate) cluster: Vec<String>,
    /// Act as this user, given by name or ID. On a cluster that trusts its clients, root (0) is the
    /// superuser. [env: CAIRN_USER]
    #[arg(long, global = true, value_name = "USER", help_heading = "Cluster")]
    pub(crate) user: Option<String>,
    /// The cluster's CA certificate; setting it enables TLS. Defaults to `ca` in the `security`
    /// section of cluster.toml, if the namenode addresses also come from that file. [env: CAIRN_CA]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub(crate) ca: Option<PathBuf>,
    /// File containing a token from `dfs token issue`; it must not be readable by other users.
    /// Defaults to the token in CAIRN_TOKEN, then to `token_file` in cluster.toml, then to that
    /// of `dfs login`.
    /// [env: CAIRN_TOKEN_FILE]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub(crate) token_file: Option<PathBuf>,
    /// Authenticate with this operator certificate and --key instead of a token. Defaults to
    /// `certificate` and `key` in the `security` section of cluster.toml. [env: CAIRN_CERTIFICATE]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub(crate) certificate: Option<PathBuf>,
    /// Private key for --certificate. [env: CAIRN_KEY]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub(crate) key: Option<PathBuf>,
    /// How long to retry an operation while the cluster does not respond. If no namenode is
    /// reachable when the command starts, it waits at most 6 seconds.
    #[arg(
        long, global = true, default_value = "60s", value_name = "TIME", value_parser = quantity::time,
        help_heading = "Cluster"
    )]
    pub(crate) timeout: Duration,
    /// The URI given with Hadoop's `-fs`, which must be of this cluster.
    #[arg(long, global = true, hide = true)]
    pub(crate) default_fs: Option<String>,
    /// Print help.
    #[arg(long, global = true, action = ArgAction::Help, help_heading = "Cluster")]
    help: Option<bool>,
    /// `--token-file` was typed for this very command.
    #[arg(skip)]
    pub(crate) is_token_typed: bool,
}

impl Global {
    /// With what variables say where no option does. An empty variable is one that is not set. They are no defaults of the grammar,
    /// because every usage line would show them then.
    pub(crate) fn or_variables(self) -> anyhow::Result<Self> {
        self.or(|name| std::env::var_os(name).filter(|value| !value.is_empty()))
    }

    pub(crate) fn or(self, variable: impl Fn(&str) -> Option<OsString>) -> anyhow::Result<Self> {
        let user = variable("CAIRN_USER").map(|user| user.to_string_lossy().into_owned());
        let all = self.overrides().or_variables(variable);
        match (&all.certificate, &all.key) {
            (Some(_), None) => Usage::error("--certificate needs --key (or CAIRN_KEY)"),
            (None, Some(_)) if !all.token_only => {
                Usage::error("--key needs --certificate (or CAIRN_CERTIFICATE)")
            }
            _ => Ok(Self {
                cluster: all.namenodes,
                user: self.user.or(user),
                ca: all.ca,
                token_file: all.token_file,
                certificate: all.certificate,
                key: all.key,
                is_token_typed: all.token_only,
                ..self
            }),
        }
    }

    /// What these options say about the cluster.
    pub(crate) fn overrides(&self) -> Overrides {
        Overrides {
            namenodes: self.cluster.clone(),
            ca: self.ca.clone(),
            token_file: self.token_file.clone(),
            certificate: self.certificate.clone(),
            key: self.key.clone(),
            token_only: self.is_token_typed,
        }
    }
}

/// Makes every `PathBuf` argument follow the rules for paths in settings. Shells do not expand
/// `--dir=~/x`, and systemd units expand even less.
pub(crate) fn with_resolved_paths(command: clap::Command) -> clap::Command {
    // Examining the mount point of a mount that hangs would block.
    if command.get_name() == "umount" {
        return command;
    }
    let command = command.mut_subcommands(with_resolved_paths);
    command.mut_args(|argument| {
        if argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            argument.value_parser(PathBufValueParser::new().try_map(config::path::resolve))
        } else {
            argument
        }
    })
}
