//! `dfs admin ca`: the cluster's certificate authority.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, bail};
use cairn_daemon::Clock;
use cairn_daemon::authority::describe;
use cairn_protocol::net::Role;
use cairn_roles::authority::{self, Request};
use clap::Subcommand;

use crate::session::Ending;

#[derive(Debug, Subcommand)]
pub(super) enum CaCommand {
    /// Create the cluster's CA. Copy `ca.pem` to every node and client; keep `ca.key` on this
    /// machine.
    Init {
        /// Directory for the CA; created if it does not exist.
        #[arg(long, value_name = "DIR", default_value = "/etc/cairn/ca")]
        dir: PathBuf,
        /// Name of the CA, which must differ from that of a CA that it replaces. Defaults to
        /// "Cairn cluster CA" and a random suffix.
        #[arg(long)]
        name: Option<String>,
        /// Validity period in days.
        #[arg(long, value_name = "N", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
        /// Succeed without a change if the directory already has a CA.
        #[arg(long)]
        if_missing: bool,
    },
    /// Issue a certificate for a node or an operator, as NAME.pem and NAME.key.
    ///
    /// To renew a certificate, issue it again. Nodes reload changed files automatically.
    Issue {
        /// Name of the certificate's holder, such as a host name.
        name: String,
        /// Role that the holder may take; repeat for a machine with several roles. An operator acts
        /// as the superuser. A node that serves S3 also needs `s3`.
        #[arg(long = "role", value_name = "ROLE", required = true, value_parser = role)]
        roles: Vec<Role>,
        /// Host name or address at which the node is reached; may be repeated. Required for
        /// namenodes and datanodes.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        /// CA directory created by `dfs admin ca init`.
        #[arg(long, value_name = "DIR", default_value = "/etc/cairn/ca")]
        dir: PathBuf,
        /// Output directory; defaults to the CA directory.
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
        /// Also copy `ca.pem` to the output directory, which then has all that the holder needs.
        #[arg(long, requires = "out")]
        copy_ca: bool,
        /// Validity period in days.
        #[arg(long, value_name = "N", default_value_t = 397, value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Revoke certificates before they expire, for example those of a compromised machine.
    ///
    /// Revoked certificates are listed in `ca.pem`, so copy that file to every node again. Revoke
    /// the old certificate before you issue a new one with the same name.
    Revoke {
        /// Certificate files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// CA directory created by `dfs admin ca init`.
        #[arg(long, value_name = "DIR", default_value = "/etc/cairn/ca")]
        dir: PathBuf,
    },
    /// Print the contents of certificates.
    Show {
        /// Certificate files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

fn role(text: &str) -> Result<Role, String> {
    let role = Role::from_name(text)
        .filter(|it| !matches!(it, Role::Machine | Role::Superuser | Role::Scoped));
    role.ok_or_else(|| "namenode, datanode, operator or s3".to_owned())
}

impl CaCommand {
    pub(super) fn run(self) -> anyhow::Result<Ending> {
        match self {
            CaCommand::Init {
                dir,
                if_missing: true,
                ..
            } if authority::exists(&dir) => {
                writeln!(io::stdout(), "{} already has a CA", dir.display())?;
            }
            CaCommand::Init {
                dir, name, days, ..
            } => {
                // Revocation lists are matched to their CA by name.
                let name = name
                    .unwrap_or_else(|| format!("Cairn cluster CA {:08x}", rand::random::<u32>()));
                let certificate = authority::init(&dir, &name, days)?;
                writeln!(
                    io::stdout(),
                    "created {} and its key; copy {} to every node and client, and keep ca.key private",
                    certificate.display(),
                    certificate.display()
                )?;
            }
            CaCommand::Issue {
                name,
                roles,
                hosts,
                dir,
                out,
                copy_ca,
                days,
            } => {
                if hosts.is_empty() && roles.iter().any(|role| *role != Role::Operator) {
                    bail!("{name}: --host is required: give the node's host names or addresses");
                }
                let request = Request {
                    name: &name,
                    roles: &roles,
                    hosts: &hosts,
                    days,
                };
                let out = out.as_deref().unwrap_or(&dir);
                let (certificate, key) = authority::issue(&dir, out, &request)?;
                if copy_ca {
                    authority::copy_certificate(&dir, out)?;
                }
                writeln!(
                    io::stdout(),
                    "made {} and {}",
                    certificate.display(),
                    key.display()
                )?;
            }
            CaCommand::Revoke { files, dir } => {
                let list = authority::revoke(&dir, &files)?.display().to_string();
                writeln!(
                    io::stdout(),
                    "revoked in {list}; copy this file to every node, which then refuses the certificate on new connections within a minute"
                )?;
            }
            CaCommand::Show { files } => {
                for file in files {
                    show(&file)?;
                }
            }
        }
        Ok(Ending::Done)
    }
}

fn show(file: &std::path::Path) -> anyhow::Result<()> {
    let text = cairn_protocol::config::text::read(file);
    let text = text.with_context(|| format!("read {}", file.display()))?;
    let said = describe(&text).with_context(|| file.display().to_string())?;
    let is_role = |name: &String| Role::ALL.iter().any(|role| role.dns_name() == name);
    let roles = Role::ALL
        .into_iter()
        .filter(|role| said.names.iter().any(|name| name == role.dns_name()));
    let roles: Vec<_> = roles.map(Role::name).collect();
    let hosts: Vec<_> = said.names.iter().filter(|name| !is_role(name)).collect();
    let hosts: Vec<_> = hosts.into_iter().map(String::as_str).collect();
    let date = |secs: i64| {
        jiff::Timestamp::from_second(secs).map_or_else(|_| secs.to_string(), |at| at.to_string())
    };
    let now_secs = i64::try_from(Clock::system().now_ns() / 1_000_000_000).unwrap_or(i64::MAX);
    let state = match said.good_until_secs - now_secs {
        left if left <= 0 => "expired".to_owned(),
        left => format!("{} days left", left / 86_400),
    };
    let mut out = io::stdout().lock();
    writeln!(out, "{}", file.display())?;
    writeln!(out, "  subject  {}", said.subject)?;
    writeln!(out, "  issuer   {}", said.issuer)?;
    if said.is_authority {
        writeln!(out, "  kind     certificate authority")?;
    }
    writeln!(out, "  roles    {}", roles.join(", "))?;
    writeln!(out, "  hosts    {}", hosts.join(", "))?;
    writeln!(
        out,
        "  valid    {} to {} ({state})",
        date(said.good_from_secs),
        date(said.good_until_secs)
    )?;
    Ok(())
}
