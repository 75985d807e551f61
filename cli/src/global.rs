//! The options that every command has, and their environment variables.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use cairn_client::discovery::Overrides;
use cairn_protocol::config;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{ArgAction, Args};

use crate::session::Usage;
use crate::{quantity, uri};

/// Options of every command that talks to a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct Global {
    /// Namenode addresses; one reachable namenode is enough. Defaults to `namenodes` in
    /// ~/.config/cairn/cluster.toml or /etc/cairn/cluster.toml, then to 127.0.0.1:9000, where
    /// `dfs up` listens. `cairn://NAME` takes the addresses and the credentials from
    /// clusters/NAME.toml in those directories. [env: CAIRN_CLUSTER]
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
    /// An option or a variable names a token, so no certificate is presented.
    #[arg(skip)]
    pub(crate) is_token_typed: bool,
    /// The operands have selected a cluster other than the configured one.
    #[arg(skip)]
    pub(crate) is_selected_by_path: bool,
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
        if name_in(&all.namenodes).is_some() {
            // The credentials in the environment belong to another cluster.
            return Ok(Self {
                cluster: all.namenodes,
                user: self.user.or(user),
                ..self
            });
        }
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

    /// The options for the cluster that holds all of `paths`.
    pub(crate) fn for_paths(self, paths: &[&OsStr]) -> anyhow::Result<Self> {
        let names = paths.iter().map(|it| uri::cluster_name(it.as_bytes()));
        let Some(name) = names.flatten().find(|&it| Some(it) != self.cluster_name()) else {
            return Ok(self);
        };
        for path in paths {
            uri::check_cluster(path.as_bytes(), name).map_err(Usage)?;
        }
        Ok(Self {
            cluster: vec![uri::of_cluster(name)],
            ca: None,
            token_file: None,
            certificate: None,
            key: None,
            is_token_typed: false,
            is_selected_by_path: true,
            ..self
        })
    }

    /// The name of the cluster, if it is given as `cairn://NAME`.
    pub(crate) fn cluster_name(&self) -> Option<&str> {
        name_in(&self.cluster)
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

/// The name in a lone `cairn://NAME` or `cairn://NAME/`.
fn name_in(addresses: &[String]) -> Option<&str> {
    let [only] = addresses else { return None };
    let only = only.trim().trim_end_matches('/');
    uri::cluster_name(only.as_bytes())
        .filter(|name| only.eq_ignore_ascii_case(&uri::of_cluster(name)))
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
